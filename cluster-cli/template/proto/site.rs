//! A regular axum router that serves a page with a button.

use axum::extract::State;
use axum::response::{Html, Redirect};
use axum::{Router, routing::get};
use outpost::prelude::*;

use crate::v1::{CounterHandle, Name};

const NAME: &str = "clicks";

#[derive(Clone)]
struct Site {
    ctx: Context,
    counter: CounterHandle,
}

/// Creates the module's router. The handle can call the counter on whichever node hosts it.
pub async fn new(ctx: Context, counter: CounterHandle) -> Result<Router, BoxError> {
    let router = Router::new().route("/", get(page).post(click));
    Ok(router.with_state(Site { ctx, counter }))
}

/// `Live` makes this run again whenever the count changes, and updates the open pages.
async fn page(_: Live, site: State<Site>) -> web::Result<Html<String>> {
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
