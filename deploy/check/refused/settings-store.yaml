# refused: settings.store.url is not to be set here
settings: {store: {url: "postgres://shop@db/shop"}}
