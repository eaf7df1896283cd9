//! A conventional implementation of `Deposit`, using axum, a connection pool and one prepared statement per request.

use std::net::SocketAddr;

use axum::{Json, Router, extract::State, routing::post};
use deadpool_postgres::Pool;
use outpost_tests::measure::Process;
use serde::{Deserialize, Serialize};

use crate::{axum_server, database::Database};

/// An axum server process with its own database.
pub(crate) struct Peer {
    pub(crate) process: Process,
    pub(crate) address: SocketAddr,
    pub(crate) database: Database,
}

impl Peer {
    /// Starts a server whose database contains wallets with the keys 1 through `wallets`.
    pub(crate) async fn start(wallets: usize) -> Self {
        let mut database = Database::start().await;
        let schema = format!(
            "CREATE TABLE wallets (owner text COLLATE \"C\" PRIMARY KEY, free bigint NOT NULL) WITH (fillfactor = 80);
             INSERT INTO wallets SELECT generate_series(1, {wallets}), 0"
        );
        database.connect().await.batch_execute(&schema).await.expect("failed to create table");
        let (process, addresses) = Process::serving(&database.url(), None);
        Self { process, address: addresses[0], database }
    }
}

#[derive(Deserialize)]
struct Deposit {
    owner: String,
    cents: i64,
}

#[derive(Serialize)]
struct Balance {
    free: i64,
}

/// Prints the listen address and runs the server until the process is killed.
pub(crate) async fn serve(config: tokio_postgres::Config) {
    axum_server::serve(config, Router::new().route("/wallets.v1.Wallet/Deposit", post(deposit))).await;
}

async fn deposit(State(pool): State<Pool>, Json(request): Json<Deposit>) -> Json<Balance> {
    const UPSERT: &str =
        "INSERT INTO wallets VALUES ($1, $2) ON CONFLICT (owner) DO UPDATE SET free = wallets.free + $2 RETURNING free";
    let client = pool.get().await.expect("failed to acquire connection");
    let statement = client.prepare_cached(UPSERT).await.expect("failed to prepare statement");
    let row = client.query_one(&statement, &[&request.owner, &request.cents]).await.expect("upsert failed");
    Json(Balance { free: row.get(0) })
}
