# error: allows `scope:refunds` for module `orders`, but JWT validation is not configured
auth: {policy: {orders: {methods: {shop.v1.Orders/Refund: {clients: ["scope:refunds"]}}}}}
