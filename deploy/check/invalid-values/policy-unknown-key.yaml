# error: additional properties 'client' not allowed
auth: {policy: {orders: {client: []}}}
