# error: invalid propertyName 'Refund'
auth: {policy: {orders: {methods: {Refund: {clients: []}}}}}
