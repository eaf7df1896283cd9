# error: at '/auth/policy/orders/clients/0': 'everyone' does not match pattern
auth: {policy: {orders: {clients: [everyone]}}}
