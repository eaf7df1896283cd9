# error: persistence.mode=none only supports a single replica
persistence: {mode: none}
