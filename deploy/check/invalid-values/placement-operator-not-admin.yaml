# error: operator `deploy` is not allowed to apply placements
{placement: {enabled: true}, operators: {deploy: {scope: operate}}}
