# refused: auth.jwt.issuer is missing
auth: {jwt: {algorithms: [ES256]}}
