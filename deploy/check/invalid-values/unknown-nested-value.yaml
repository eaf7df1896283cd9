# error: additional properties 'storageclass' not allowed
persistence: {storageclass: fast}
