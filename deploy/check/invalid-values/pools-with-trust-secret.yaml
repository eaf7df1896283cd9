# error: pools cannot be used with trust.mode=secret
pools: {embeddings: {}}
