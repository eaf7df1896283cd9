# error: trust.crl requires trust.mode to be secret or csi
trust: {mode: none, crl: {secretName: a}}
