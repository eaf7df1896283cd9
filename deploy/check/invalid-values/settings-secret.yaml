# error: settings.cluster.secret is managed by the chart
settings: {cluster: {secret: abc}}
