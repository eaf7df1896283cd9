//! A node process with its own database.

use std::{env, net::SocketAddr};

use outpost_tests::processes::{Fleet, START};

use crate::{
    client::TIMEOUT,
    database::{Database, Engine},
    fill,
    options::{Options, Scenario},
};

/// Environment variable that makes this executable run a node. Its value is `indexed` or `plain`.
pub(crate) const NODE_VARIABLE: &str = "BENCH_NODE";

pub(crate) struct Deployment {
    // Declared first, so that the node is killed before the database is stopped.
    fleet: Fleet,
    pub(crate) database: Database,
    pub(crate) engine: Engine,
}

impl Deployment {
    /// Starts a node, with or without the ticket index, whose store has the data for the selected scenarios.
    pub(crate) async fn start(engine: Engine, is_indexed: bool, options: &Options) -> Self {
        let executable = env::current_exe().expect("failed to locate current executable");
        let mut fleet = Fleet::of(&executable.display().to_string(), 1, &[]);
        let database = match engine {
            Engine::Sqlite => Database::sqlite(&fleet.dir().join("store.db")),
            Engine::Postgres => Database::postgres().await,
        };
        fleet.node_mut(0).settings.push(format!("store.url={}", database.url()));
        let mut deployment = Self { fleet, database, engine };

        // A node that starts with an empty store marks its indexes as complete. They stay that way after the restart,
        // because the program is the same.
        deployment.start_node(is_indexed).await;
        fill::create_samples(deployment.address()).await;
        deployment.stop_node().await;
        if !is_indexed || [Scenario::Page, Scenario::Writes, Scenario::Unique].iter().any(|it| options.selects(*it)) {
            fill::tickets(&deployment.database, is_indexed, options.entities).await;
        }
        if is_indexed && options.selects(Scenario::Collection) {
            fill::large_room(&deployment.database, options.entities).await;
        }
        deployment.database.checkpoint().await;
        deployment.start_node(is_indexed).await;
        deployment
    }

    /// Starts the node and waits until all of its modules are serving.
    pub(crate) async fn start_node(&mut self, is_indexed: bool) {
        let variant = if is_indexed { "indexed" } else { "plain" };
        self.fleet.node_mut(0).wrapper = vec!["env".to_owned(), format!("{NODE_VARIABLE}={variant}")];
        self.fleet.start(0);
        self.fleet.settled(0, 1, START).await;
    }

    pub(crate) async fn stop_node(&mut self) {
        self.fleet.terminate(0);
        self.fleet.ended(0, TIMEOUT).await;
    }

    /// Returns the node's ingress address.
    pub(crate) fn address(&self) -> SocketAddr {
        self.fleet.node(0).ingress
    }

    pub(crate) fn log(&self) -> String {
        self.fleet.node(0).log()
    }
}
