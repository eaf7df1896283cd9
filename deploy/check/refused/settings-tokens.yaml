# refused: settings.auth.jwt.scopes_claim is not to be set here: set auth.jwt.scopesClaim
settings: {auth: {jwt: {scopes_claim: scp}}}
