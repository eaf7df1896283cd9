# error: trust.crl requires trust.mode to be csi
trust: {crl: {secretName: a}}
