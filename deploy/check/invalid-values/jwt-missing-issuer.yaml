# error: auth.jwt.issuer is required
auth: {jwt: {audiences: [shop], keys: {configMapName: k}}}
