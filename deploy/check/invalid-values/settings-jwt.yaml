# error: settings.auth.jwt.scopes_claim is managed by the chart; use auth.jwt.scopesClaim instead
settings: {auth: {jwt: {scopes_claim: scp}}}
