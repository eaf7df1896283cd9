# error: at '/podSecurityContext/runAsUser': minimum: got -5, want 0
podSecurityContext: {runAsUser: -5}
