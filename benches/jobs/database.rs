//! A dedicated PostgreSQL server with default settings, which include synchronous commits.

use std::time::Duration;

use outpost_tests::postgres::Postgres;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_postgres::{Client, NoTls};

use crate::client::TIMEOUT;

/// Interval at which the benchmark checks whether a round's work has finished.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) struct Database {
    client: Client,
    _connection: JoinSet<Result<(), tokio_postgres::Error>>,
    pub(crate) server: Postgres,
}

impl Database {
    pub(crate) async fn start() -> Self {
        let server = Postgres::with("").await;
        let connected = tokio_postgres::connect(&server.session_url(), NoTls).await;
        let (client, connection) = connected.expect("failed to connect to PostgreSQL");
        Self { client, _connection: JoinSet::from_iter([connection]), server }
    }

    pub(crate) async fn count_rows(&self, table: &str) -> u32 {
        let row = self.client.query_one(&format!("SELECT count(*) FROM {table}"), &[]).await;
        row.expect("failed to count rows").get::<_, i64>(0) as u32
    }

    pub(crate) async fn wait_until_empty(&self, table: &str) {
        let deadline = Instant::now() + TIMEOUT;
        let query = format!("SELECT FROM {table} LIMIT 1");
        while !self.client.query(&query, &[]).await.expect("query failed").is_empty() {
            assert!(Instant::now() < deadline, "timed out waiting for `{table}` to become empty");
            sleep(POLL_INTERVAL).await;
        }
    }
}
