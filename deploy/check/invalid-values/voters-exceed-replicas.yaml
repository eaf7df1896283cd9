# error: persistence.initialVoters (3) exceeds replicas (2)
{replicas: 2, persistence: {enabled: true}, store: {secretName: "", ca: {secretName: ""}}}
