# error: trust.csi.issuer.name is required
trust: {mode: csi}
