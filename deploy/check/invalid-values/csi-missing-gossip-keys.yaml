# error: trust.gossipKeys.secretName is required
trust: {mode: csi, csi: {trustDomain: example.org, issuer: {name: outpost}}}
