# refused: module `orders` names `scope:refunds`, and no token is believed
auth: {policy: {orders: {methods: {shop.v1.Orders/Refund: {clients: ["scope:refunds"]}}}}}
