# error: route.parentRefs is required
route: {kind: HTTPRoute}
