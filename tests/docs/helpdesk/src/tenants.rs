use axum::extract::{Path, State};
use axum::{Router, routing::get};
use outpost::{PrefixDeleter, prelude::*};

use crate::tickets::Ticket;

#[derive(Clone)]
struct Tenants {
    tickets: Queries<Ticket>,
    deleter: PrefixDeleter,
}

pub async fn new(tickets: Queries<Ticket>, deleter: PrefixDeleter) -> Result<Router, BoxError> {
    Ok(Router::new().route("/tenants/{name}", get(list).delete(delete)).with_state(Tenants { tickets, deleter }))
}

async fn list(State(tenants): State<Tenants>, Path(name): Path<String>) -> web::Result<String> {
    let page = tenants.tickets.keys(&format!("{name}/")).await?;
    let keys: Vec<String> = page.items.iter().map(|(key, _ticket)| key.to_string()).collect();
    Ok(format!("{keys:?}\n"))
}

async fn delete(State(tenants): State<Tenants>, Path(name): Path<String>) -> web::Result<()> {
    let prefix = format!("{name}/");
    tenants.deleter.delete(&prefix).await?;
    Ok(tenants.deleter.wait(&prefix).await?)
}
