use axum::extract::{Path, State};
use axum::http::Response;
use axum::{Router, routing::get};
use outpost::{BoxError, PrefixDeleter, Queries, web::error};

use crate::tickets::Ticket;

#[derive(Clone)]
struct Tenants {
    tickets: Queries<Ticket>,
    deleter: PrefixDeleter,
}

pub async fn new(tickets: Queries<Ticket>, deleter: PrefixDeleter) -> Result<Router, BoxError> {
    Ok(Router::new().route("/tenants/{name}", get(list).delete(delete)).with_state(Tenants { tickets, deleter }))
}

async fn list(State(tenants): State<Tenants>, Path(name): Path<String>) -> Result<String, Response<String>> {
    let page = tenants.tickets.keys(&format!("{name}/")).await.map_err(error)?;
    let keys: Vec<String> = page.items.iter().map(|(key, _ticket)| key.to_string()).collect();
    Ok(format!("{keys:?}\n"))
}

async fn delete(State(tenants): State<Tenants>, Path(name): Path<String>) -> Result<(), Response<String>> {
    let prefix = format!("{name}/");
    tenants.deleter.delete(&prefix).await.map_err(error)?;
    tenants.deleter.wait(&prefix).await.map_err(error)
}
