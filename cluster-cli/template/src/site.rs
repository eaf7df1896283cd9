//! A regular axum router that serves a page with a button.

use axum::extract::State;
use axum::http::Response;
use axum::response::{Html, Redirect};
use axum::{Router, routing::get};
use outpost::{BoxError, web::error};

use crate::v1::{CounterHandle, Name};

type HandlerResult<T> = Result<T, Response<String>>;

/// Creates the module's router. The handle can call the counter on whichever node hosts it.
pub async fn new(counter: CounterHandle) -> Result<Router, BoxError> {
    let router = Router::new().route("/", get(page).post(click));
    Ok(router.with_state(counter))
}

async fn page(State(counter): State<CounterHandle>) -> HandlerResult<Html<String>> {
    let count = counter.get(clicks()).await.map_err(error)?;
    let value = count.get_ref().value;
    Ok(Html(format!(
        "<!doctype html>
<title>Counter</title>
<h1>Clicks: {value}</h1>
<form method=post><button>Click</button></form>
"
    )))
}

async fn click(State(counter): State<CounterHandle>) -> HandlerResult<Redirect> {
    counter.add(clicks()).await.map_err(error)?;
    Ok(Redirect::to("/"))
}

fn clicks() -> Name {
    let name = "clicks".to_owned();
    Name { name }
}
