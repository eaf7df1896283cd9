# error: maxReplicas must be greater than or equal to minReplicas
autoscaling: {enabled: true, minReplicas: 5, maxReplicas: 2}
