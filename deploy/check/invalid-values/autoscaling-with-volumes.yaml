# error: autoscaling cannot be combined with persistence
{autoscaling: {enabled: true}, persistence: {enabled: true}, store: {secretName: "", ca: {secretName: ""}}}
