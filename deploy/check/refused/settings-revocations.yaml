# refused: set trust.crl of the chart
settings: {trust: {crl: /a}}
