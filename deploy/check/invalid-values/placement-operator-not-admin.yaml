# error: operator `deploy` is not allowed to apply placements
{placement: {enabled: true}, operator: {name: deploy, secretName: d}, operators: {deploy: {scope: operate}}}
