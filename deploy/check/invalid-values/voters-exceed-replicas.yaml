# error: cluster.initialVoters (3) exceeds replicas (2)
replicas: 2
