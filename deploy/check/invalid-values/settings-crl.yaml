# error: use trust.crl instead
settings: {trust: {crl: /a}}
