# error: trust.csi.trustDomain is required
trust: {mode: csi, csi: {issuer: {name: outpost}}}
