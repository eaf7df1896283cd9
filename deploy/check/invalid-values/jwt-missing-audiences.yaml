# error: auth.jwt.audiences is required
auth: {jwt: {issuer: "https://id.example.org", keys: {configMapName: k}}}
