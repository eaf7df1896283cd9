# error: /cluster/discovery
cluster: {discovery: slices}
