//! Runs the conventional server that Outpost is compared with: axum with a PostgreSQL connection pool.

use std::net::Ipv4Addr;

use axum::{Router, serve::ListenerExt as _};
use deadpool_postgres::{Manager, ManagerConfig, Pool, RecyclingMethod};
use tokio::net::TcpListener;
use tokio_postgres::NoTls;

const POOL_SIZE: usize = 32;

/// Prints the listen address and runs the server until the process is killed.
pub(crate) async fn serve(config: tokio_postgres::Config, router: Router<Pool>) {
    // `Fast` skips the health check that would otherwise add a round trip to every request.
    let manager = Manager::from_config(config, NoTls, ManagerConfig { recycling_method: RecyclingMethod::Fast });
    let pool = Pool::builder(manager).max_size(POOL_SIZE).build().expect("failed to create pool");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("failed to bind listener");
    println!("{}", listener.local_addr().expect("listener is bound"));
    let listener = listener.tap_io(|stream| stream.set_nodelay(true).expect("failed to set `TCP_NODELAY`"));
    axum::serve(listener, router.with_state(pool)).await.expect("server exited with an error");
}
