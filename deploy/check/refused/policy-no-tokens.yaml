# refused: module `orders` names `token:alice`, and no token is believed
auth: {policy: {orders: {clients: ["token:alice"]}}}
