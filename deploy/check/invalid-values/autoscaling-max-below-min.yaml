# error: maxReplicas must be greater than or equal to minReplicas
{trust: {mode: none}, stateless: {enabled: true, autoscaling: {enabled: true, minReplicas: 5, maxReplicas: 2}}}
