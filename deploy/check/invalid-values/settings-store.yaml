# error: settings.store.url is managed by the chart
settings: {store: {url: "postgres://shop@db/shop"}}
