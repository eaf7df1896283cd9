# error: additional properties 'replicaCount' not allowed
replicaCount: 3
