# refused: route.parentRefs is missing
route: {kind: HTTPRoute}
