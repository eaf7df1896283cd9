# refused: auth.jwt.issuer is missing
auth: {jwt: {audiences: [shop], keys: {configMapName: k}}}
