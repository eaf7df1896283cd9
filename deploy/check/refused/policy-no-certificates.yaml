# refused: module `orders` names `certificate`, and clients are asked for no certificate
auth: {policy: {catalog: {clients: [anyone]}, orders: {clients: [certificate]}}}
