# refused: settings.auth.policy is not to be set here: set auth.policy
settings: {auth: {policy: /a}}
