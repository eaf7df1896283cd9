# error: allows `token:alice` for module `orders`, but JWT validation is not configured
auth: {policy: {orders: {clients: ["token:alice"]}}}
