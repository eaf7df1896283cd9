# error: at '/auth/jwt/algorithms/0': value must be one of 'ES256'
auth: {jwt: {algorithms: [HS256]}}
