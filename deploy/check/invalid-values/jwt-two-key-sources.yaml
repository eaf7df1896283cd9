# error: auth.jwt.keys.url and auth.jwt.keys.configMapName cannot both be set
auth: {jwt: {issuer: "https://id.example.org", audiences: [shop], keys: {url: "https://id.example.org/keys", configMapName: k}}}
