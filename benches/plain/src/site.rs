//! An axum router that serves a page with a button.

use axum::{
    Router,
    extract::State,
    http::StatusCode,
    response::{Html, IntoResponse, Redirect, Sse, sse::Event},
    routing::get,
};
use tokio_stream::{StreamExt as _, wrappers::BroadcastStream};

use crate::counter::Counter;

const NAME: &str = "clicks";

pub fn new(counter: Counter) -> Router {
    Router::new().route("/", get(page).post(click)).route("/live", get(live)).with_state(counter)
}

fn internal(error: sqlx::Error) -> StatusCode {
    tracing::error!(%error, "query failed");
    StatusCode::INTERNAL_SERVER_ERROR
}

async fn page(counter: State<Counter>) -> Result<Html<String>, StatusCode> {
    let count = counter.read(NAME).await.map_err(internal)?;
    Ok(Html(format!("<form method=post><button>{} clicks</button></form>", count.value)))
}

async fn click(counter: State<Counter>) -> Result<Redirect, StatusCode> {
    counter.increment(NAME).await.map_err(internal)?;
    Ok(Redirect::to("/"))
}

/// Sends the count as a server-sent event whenever it changes.
async fn live(counter: State<Counter>) -> impl IntoResponse {
    let counts = BroadcastStream::new(counter.changes.subscribe()).filter_map(Result::ok);
    Sse::new(counts.map(|count| Event::default().json_data(count)))
}
