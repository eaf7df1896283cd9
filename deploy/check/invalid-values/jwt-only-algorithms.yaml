# error: auth.jwt.issuer is required
auth: {jwt: {algorithms: [ES256]}}
