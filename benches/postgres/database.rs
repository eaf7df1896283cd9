//! A dedicated PostgreSQL server behind a delay proxy.

use std::sync::Arc;

use outpost_tests::{measure::median, postgres::Postgres};
use tokio::{task::JoinSet, time::Instant};
use tokio_postgres::{Client, NoTls};

use crate::proxy::DelayProxy;

pub(crate) struct Database {
    pub(crate) server: Postgres,
    pub(crate) proxy: Arc<DelayProxy>,
    connections: JoinSet<Result<(), tokio_postgres::Error>>,
}

impl Database {
    pub(crate) async fn start() -> Self {
        let server = Postgres::with("").await;
        Self { proxy: DelayProxy::start(server.port), server, connections: JoinSet::new() }
    }

    /// Returns the URL for connecting through the proxy.
    pub(crate) fn url(&self) -> String {
        self.server.url_at(self.proxy.port)
    }

    /// Opens a connection that bypasses the proxy.
    pub(crate) async fn connect(&mut self) -> Client {
        self.connect_to(self.server.port).await
    }

    async fn connect_to(&mut self, port: u16) -> Client {
        let url = self.server.session_url_at(port);
        let (client, connection) = tokio_postgres::connect(&url, NoTls).await.expect("failed to connect to PostgreSQL");
        self.connections.spawn(connection);
        client
    }

    /// Sets the proxy's delay and returns the measured round-trip time of `SELECT 1`, both in milliseconds.
    pub(crate) async fn set_delay(&mut self, milliseconds: u64) -> f64 {
        self.proxy.set_delay(milliseconds);
        // Measure through a second proxy, so that this connection is not included in the connection count.
        let probe = DelayProxy::start(self.server.port);
        let client = self.connect_to(probe.port).await;
        probe.set_delay(milliseconds);
        let mut samples = Vec::new();
        for _ in 0..15 {
            let started_at = Instant::now();
            client.batch_execute("SELECT 1").await.expect("query failed");
            samples.push(started_at.elapsed().as_secs_f64() * 1000.0);
        }
        median(samples)
    }
}
