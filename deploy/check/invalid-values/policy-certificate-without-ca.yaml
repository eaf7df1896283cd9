# error: allows `certificate` for module `orders`, but no client CA is configured
auth: {policy: {catalog: {clients: [anyone]}, orders: {clients: [certificate]}}}
