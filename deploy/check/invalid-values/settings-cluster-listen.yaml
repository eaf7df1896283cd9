# error: settings.cluster.listen is managed by the chart
settings: {cluster: {listen: "0.0.0.0:1"}}
