//! The orders application on a database of its own, and helpers that observe the database.

use outpost::{BoxError, Module, Parameter};
use outpost_testkit::{Setup, TestCluster, until, within};
use outpost_tests::{
    orders::{self, Senders},
    postgres::Postgres,
};
use sqlx::{Connection as _, PgConnection};
use tokio::sync::watch;

/// A server with this setting doesn't notice that a client has gone, like PostgreSQL 13, so the pool uses the tunnel.
pub(crate) const INATTENTIVE: &str = "client_connection_check_interval = 10min";

/// Adds a module on every node, and returns the factory parameter of the one that has started last.
pub(crate) fn probe<P: Parameter + Sync + 'static>(
    name: &'static str,
) -> (impl Fn() -> Module, watch::Receiver<Option<P>>) {
    let (sender, receiver) = watch::channel(None);
    let module = move || {
        let sender = sender.clone();
        let factory = move |parameter: P| {
            sender.send_replace(Some(parameter));
            std::future::ready(Ok::<_, BoxError>(()))
        };
        Module::worker(name, factory).on_every_node()
    };
    (module, receiver)
}

pub(crate) async fn taken<P: Clone>(mut probed: watch::Receiver<Option<P>>) -> P {
    within("the module to start", probed.wait_for(Option::is_some)).await.unwrap().clone().unwrap()
}

/// The orders application on a database of its own.
pub(crate) struct Shop {
    pub(crate) cluster: TestCluster,
    pub(crate) senders: Senders,
    pub(crate) database: Postgres,
}

impl Shop {
    pub(crate) async fn start(setup: Setup) -> Self {
        let database = Postgres::database().await;
        Self::on(setup.set("store.url", &database.url()), database).await
    }

    pub(crate) async fn on(setup: Setup, database: Postgres) -> Self {
        let (module, senders) = probe("probe");
        let cluster = setup.start(move || orders::app().add(module())).await;
        Self { cluster, senders: taken(senders).await, database }
    }

    /// Returns the effects as `KIND|ID`, in the order in which they were inserted, once nothing is pending.
    pub(crate) async fn effects(&self) -> Vec<String> {
        self.cluster.wait_idle().await;
        self.database.sql("SELECT kind, id FROM effects ORDER BY number").await
    }
}

/// Waits until a query returns the given rows.
pub(crate) async fn wait_for_rows(database: &Postgres, query: &str, expected: &[&str]) {
    until(query, async || match database.sql(query).await {
        rows if rows == expected => Ok(()),
        rows => Err(format!("{rows:?}")),
    })
    .await;
}

/// Waits until this many sessions of the database are waiting for a lock.
pub(crate) async fn wait_for_blocked(database: &Postgres, sessions: usize) {
    let count = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
    wait_for_rows(database, count, &[&sessions.to_string()]).await;
}

/// Opens a session that has run `statements`, and keeps its locks until it is dropped.
pub(crate) async fn session(database: &Postgres, statements: &'static str) -> PgConnection {
    let mut connection = PgConnection::connect(&database.url()).await.unwrap();
    sqlx::raw_sql(statements).execute(&mut connection).await.unwrap();
    connection
}

/// Waits until a node's status has a problem that contains `part`.
pub(crate) async fn wait_for_problem(cluster: &TestCluster, node: &str, part: &str) {
    cluster
        .wait_until_at(node, part, |view| {
            let is_reported = view.problems.iter().any(|problem| problem.contains(part));
            is_reported.then_some(()).ok_or_else(|| format!("{:?}", view.problems))
        })
        .await;
}
