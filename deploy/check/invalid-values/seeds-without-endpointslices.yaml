# error: set cluster.discovery to endpointslices
cluster: {seeds: ["kubernetes://other-nodes.shop:7002"]}
