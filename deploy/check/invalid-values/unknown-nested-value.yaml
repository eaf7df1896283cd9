# error: additional properties 'secretname' not allowed
store: {secretname: shop-store}
