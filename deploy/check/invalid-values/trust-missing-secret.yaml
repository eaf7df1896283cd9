# error: outpost ca init && outpost ca issue shop-0 shop-1 shop-2 --cluster shop
trust: {secret: {name: ""}}
