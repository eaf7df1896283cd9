//! A regular axum router that serves a page with a button.

use axum::extract::State;
use axum::response::{Html, Redirect, Response};
use axum::{Router, routing::get};
use outpost::prelude::*;

use crate::v1::{Count, CounterHandle, Name};

const NAME: &str = "clicks";

#[derive(Clone)]
struct Site {
    ctx: Context,
    counter: CounterHandle,
    counts: Queries<Count>,
}

/// Creates the module's router. The handle can call the counter on whichever node hosts it.
pub async fn new(
    ctx: Context,
    counter: CounterHandle,
    counts: Queries<Count>,
) -> Result<Router, BoxError> {
    let router = Router::new()
        .route("/", get(page).post(click))
        .route("/live", get(live));
    Ok(router.with_state(Site {
        ctx,
        counter,
        counts,
    }))
}

async fn page(site: State<Site>) -> web::Result<Html<String>> {
    let count = site.counter.get(Name { name: NAME.into() }).await?;
    let page = include_str!("page.html")
        .replace("$CLICKS", &count.get_ref().value.to_string())
        .replace("$NODE", site.ctx.node());
    Ok(Html(page))
}

async fn click(site: State<Site>) -> web::Result<Redirect> {
    site.counter.add(Name { name: NAME.into() }).await?;
    Ok(Redirect::to("/"))
}

/// Sends the count as a server-sent event whenever it changes.
async fn live(site: State<Site>) -> Response {
    web::sse(site.counts.watch(NAME))
}
