# error: settings.metrics.listen is managed by the chart; use metrics.enabled instead
settings: {metrics: {listen: "0.0.0.0:9000"}}
