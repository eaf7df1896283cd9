# error: placement.enabled requires trust.mode to be secret or csi
{trust: {mode: none}, placement: {enabled: true}}
