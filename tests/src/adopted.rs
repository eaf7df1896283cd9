//! An axum application that keeps its own runtime, command line and, optionally, listener.

use std::{net::SocketAddr, process::ExitCode};

use axum::{
    Router,
    extract::{ConnectInfo, State},
    routing::get,
};
use outpost::prelude::*;
use tokio::net::TcpListener;

use crate::orders::{self, EffectsHandle};

#[derive(Clone, Dependencies)]
struct Site {
    db: Db,
    effects: EffectsHandle,
}

fn router(site: Site) -> Router {
    let peer = async |ConnectInfo(peer): ConnectInfo<SocketAddr>| peer.ip().to_string();
    Router::new().route("/peer", get(peer)).route("/nested", get(nested)).with_state(site)
}

/// Calls one method while it holds a transaction, and another one afterwards.
async fn nested(State(Site { db, effects }): State<Site>) -> web::Result<()> {
    let tx = db.begin().await?;
    effects.record("nested".to_owned(), 1).await?;
    tx.commit().await?;
    Ok(effects.held(1).await?)
}

/// Runs the application in the way that the program's first argument selects.
///
/// # Errors
/// Returns an error if the node or the listener fails.
#[tokio::main]
pub async fn main() -> Result<ExitCode, BoxError> {
    let site = Module::web("site", async |site| Ok::<_, BoxError>(router(site)));
    match std::env::args().nth(1).as_deref() {
        Some("--serve") => orders::app().add(site).serve().await?,
        Some("--embed") => {
            let (node, site) = orders::app().embed("site").await?;
            let listener = TcpListener::bind(std::env::args().nth(2).unwrap_or_default()).await?;
            let service = router(site).into_make_service_with_connect_info::<SocketAddr>();
            axum::serve(listener, service)
                .with_graceful_shutdown(async { drop(tokio::signal::ctrl_c().await) })
                .await?;
            node.stop().await;
        }
        _ => return Ok(orders::app().add(site).main()),
    }
    Ok(ExitCode::SUCCESS)
}
