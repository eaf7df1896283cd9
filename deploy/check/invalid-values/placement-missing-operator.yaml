# error: placement.enabled requires an operator identity
placement: {enabled: true}
