# error: autoscaling requires at least one metric
autoscaling: {enabled: true, targetCPUUtilizationPercentage: 0}
