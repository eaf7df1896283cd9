# error: /persistence/discovery
persistence: {discovery: slices}
