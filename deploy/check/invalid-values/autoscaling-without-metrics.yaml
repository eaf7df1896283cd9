# error: stateless.autoscaling requires at least one metric
{trust: {mode: none}, stateless: {enabled: true, autoscaling: {enabled: true, targetCPUUtilizationPercentage: 0}}}
