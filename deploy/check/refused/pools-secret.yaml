# refused: pools needs trust.mode csi
pools: {embeddings: {}}
