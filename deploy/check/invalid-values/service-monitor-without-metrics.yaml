# error: require metrics.enabled to be true
metrics: {serviceMonitor: {enabled: true}}
