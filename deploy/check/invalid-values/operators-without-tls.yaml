# error: operators requires trust.mode to be secret or csi
{trust: {mode: none}, operators: {alice: {scope: read}}}
