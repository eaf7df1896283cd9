use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{Html, IntoResponse};
use axum::{Router, routing::get};
use futures_util::TryStreamExt as _;
use outpost::prelude::*;

use crate::tickets::{MESSAGES, OPEN, Ticket};

const PAGE: &str = "<!doctype html><title>Queue</title><pre id=queue></pre>
<script>new EventSource(location.pathname + '/live').onmessage = (event) => queue.textContent = event.data</script>";

pub async fn new(tickets: Queries<Ticket>) -> Result<Router, BoxError> {
    let router = Router::new()
        .route("/queues/{assignee}", get(Html(PAGE)))
        .route("/queues/{assignee}/live", get(queue))
        .route("/tickets/{*id}", get(ticket))
        .route("/messages/{*id}", get(messages));
    Ok(router.with_state(tickets))
}

async fn ticket(State(tickets): State<Queries<Ticket>>, Path(id): Path<String>) -> impl IntoResponse {
    web::sse(tickets.watch(&id))
}

async fn queue(State(tickets): State<Queries<Ticket>>, Path(assignee): Path<String>) -> impl IntoResponse {
    let pages = tickets.index(OPEN).prefix(&assignee).descending().limit(20).watch();
    let events = pages.map_ok(|page| {
        let lines: Vec<String> = page.items.iter().map(|(key, ticket)| format!("{key} {}", ticket.subject)).collect();
        Event::default().data(format!("Newest tickets:\n{}", lines.join("\n")))
    });
    Sse::new(events).keep_alive(KeepAlive::new())
}

async fn messages(tickets: State<Queries<Ticket>>, Path(id): Path<String>, headers: HeaderMap) -> impl IntoResponse {
    let last_seen = headers.get("last-event-id").and_then(|number| number.to_str().ok()?.parse().ok());
    let messages = tickets.follow(MESSAGES, &id, last_seen);
    let events = messages.map_ok(|(number, text)| Event::default().id(number.to_string()).data(text));
    Sse::new(events).keep_alive(KeepAlive::new())
}
