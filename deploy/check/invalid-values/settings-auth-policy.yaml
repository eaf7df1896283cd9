# error: settings.auth.policy is managed by the chart; use auth.policy instead
settings: {auth: {policy: /a}}
