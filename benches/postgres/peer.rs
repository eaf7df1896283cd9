//! A conventional implementation of `Deposit`, using axum, a connection pool and one prepared statement per request.

use std::net::{Ipv4Addr, SocketAddr};

use axum::{Json, Router, extract::State, routing::post, serve::ListenerExt as _};
use deadpool_postgres::{Manager, ManagerConfig, Pool, RecyclingMethod};
use outpost_tests::measure::Process;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio_postgres::NoTls;

use crate::database::Database;

const POOL_SIZE: usize = 32;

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
    // `Fast` skips the health check that would otherwise add a round trip to every request.
    let manager = Manager::from_config(config, NoTls, ManagerConfig { recycling_method: RecyclingMethod::Fast });
    let pool = Pool::builder(manager).max_size(POOL_SIZE).build().expect("failed to create pool");
    let router = Router::new().route("/wallets.v1.Wallet/Deposit", post(deposit)).with_state(pool);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("failed to bind listener");
    println!("{}", listener.local_addr().expect("listener is bound"));
    let listener = listener.tap_io(|stream| stream.set_nodelay(true).expect("failed to set `TCP_NODELAY`"));
    axum::serve(listener, router).await.expect("server exited with an error");
}

async fn deposit(State(pool): State<Pool>, Json(request): Json<Deposit>) -> Json<Balance> {
    const UPSERT: &str =
        "INSERT INTO wallets VALUES ($1, $2) ON CONFLICT (owner) DO UPDATE SET free = wallets.free + $2 RETURNING free";
    let client = pool.get().await.expect("failed to acquire connection");
    let statement = client.prepare_cached(UPSERT).await.expect("failed to prepare statement");
    let row = client.query_one(&statement, &[&request.owner, &request.cents]).await.expect("upsert failed");
    Json(Balance { free: row.get(0) })
}
