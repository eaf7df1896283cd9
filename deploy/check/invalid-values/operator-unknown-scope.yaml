# error: value must be one of 'read', 'operate', 'admin'
operators: {alice: {scope: root}}
