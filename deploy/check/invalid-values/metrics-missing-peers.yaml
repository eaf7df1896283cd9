# error: networkPolicy.metricsFrom is required
metrics: {enabled: true}
