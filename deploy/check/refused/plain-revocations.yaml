# refused: trust.crl needs trust.mode secret or csi
trust: {mode: none, crl: {secretName: a}}
