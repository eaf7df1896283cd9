# refused: auth.jwt.audiences is missing
auth: {jwt: {issuer: "https://id.example.org", keys: {configMapName: k}}}
