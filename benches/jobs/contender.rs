//! A running system under test, which is either Outpost or one of its peers.

use std::{any::Any, env, net::SocketAddr};

use outpost_tests::processes::Fleet;
use serde::Deserialize;
use tokio::time::timeout;

use crate::{
    client::{Connection, TIMEOUT},
    database::Database,
    options::Options,
};

/// Environment variable that makes this executable run a node. Its value is the number of shards.
pub(crate) const NODE_VARIABLE: &str = "BENCH_NODE";
/// The rows of Outpost's unfinished calls and jobs. The conditions match the indexes of the jobs table.
pub(crate) const UNFINISHED_ROWS: &str = "(SELECT FROM outpost_outbox \
    UNION ALL SELECT FROM outpost_jobs WHERE state = 'ready' \
    UNION ALL SELECT FROM outpost_jobs WHERE state = 'running') AS unfinished";

/// The way in which a contender's methods are addressed.
#[derive(Clone, Copy)]
pub(crate) enum Api {
    /// The `Driver` service.
    Driver,
    /// Restate's ingress, whose paths contain the object's name and key.
    Restate,
}

pub(crate) struct Contender {
    pub(crate) name: &'static str,
    pub(crate) address: SocketAddr,
    pub(crate) api: Api,
    /// The child processes. They are declared before the database, so that they are killed before it is stopped.
    pub(crate) _processes: Box<dyn Any>,
    pub(crate) database: Option<Database>,
    /// The table that holds unfinished work, if the contender can respond before its work is committed.
    pub(crate) queue_table: Option<&'static str>,
}

impl Contender {
    pub(crate) async fn outpost(options: &Options) -> Self {
        let database = Database::start().await;
        let executable = env::current_exe().expect("failed to locate current executable");
        let store = format!("store.url={}", database.server.url());
        let mut fleet = Fleet::of(&executable.display().to_string(), 1, &[&store]);
        fleet.node_mut(0).wrapper = vec!["env".to_owned(), format!("{NODE_VARIABLE}={}", options.shards)];
        fleet.start_all().await;
        Self {
            name: "Outpost",
            address: fleet.node(0).ingress,
            api: Api::Driver,
            _processes: Box::new(fleet),
            database: Some(database),
            queue_table: Some(UNFINISHED_ROWS),
        }
    }

    /// Calls a method of the `Driver` service, and returns the count in its response.
    pub(crate) async fn call(&self, method: &str, body: &str) -> u32 {
        let mut connection = Connection::open(self.address).await;
        match timeout(TIMEOUT, connection.post(&format!("/jobs.Driver/{method}"), "", body)).await {
            Ok(Ok(response)) => parse_count(response),
            Ok(Err(error)) => panic!("failed to call `{method}` on {}: {error}", self.name),
            Err(_) => panic!("timed out calling `{method}` on {}", self.name),
        }
    }

    /// Waits until the completion of all work has been committed.
    pub(crate) async fn wait_committed(&self) {
        if let Some(database) = &self.database
            && let Some(table) = self.queue_table
        {
            database.wait_until_empty(table).await;
        }
    }

    /// Runs a maintenance statement, if the contender uses PostgreSQL.
    pub(crate) async fn maintain(&self, statement: &str) {
        if let Some(database) = &self.database {
            database.server.sql(statement).await;
        }
    }
}

/// Parses the JSON form of a `Count` message.
pub(crate) fn parse_count(response: &str) -> u32 {
    #[derive(Deserialize)]
    struct Count {
        #[serde(default)]
        value: u32,
    }
    serde_json::from_str::<Count>(response).expect("invalid response").value
}
