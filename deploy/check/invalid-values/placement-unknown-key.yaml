# error: additional properties 'modules' not allowed
placement: {document: {modules: {}}}
