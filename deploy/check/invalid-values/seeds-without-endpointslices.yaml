# error: set persistence.discovery to endpointslices
persistence: {seeds: ["kubernetes://other-nodes.shop:7002"]}
