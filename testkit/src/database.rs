//! Gives a test cluster a PostgreSQL database of its own.

use std::{env, path::PathBuf, thread, time::Duration};

use outpost_migrate::{
    local::DevServer,
    project::{ProjectFileError, database_url, sqlx_config},
    text::{describe, run},
};
use sqlx::{Connection as _, PgConnection, PgPool};
use tokio::time::timeout;
use url::Url;

use crate::{Setup, TestCluster};

/// Maximum time for creating or dropping a database.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// A database that is dropped with this value.
pub(crate) struct TestDatabase {
    name: String,
    pool: PgPool,
    server: DevServer,
}

impl Setup {
    /// Runs the cluster on a new PostgreSQL database, which the nodes migrate and which is dropped with the cluster.
    ///
    /// The database is created on the server in `DATABASE_URL`, which may be set in a `.env` file. Without one, the tests
    /// share an installed server that they start in the target directory. Modules are kept out of each other's schemas.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn test(app: fn() -> outpost::App) -> Result<(), sqlx::Error> {
    /// let cluster = outpost_testkit::nodes(1).postgres().start(app).await;
    /// let orders: i64 = sqlx::query_scalar("SELECT count(*) FROM orders").fetch_one(cluster.db()).await?;
    /// # Ok(()) }
    /// ```
    pub fn postgres(mut self) -> Self {
        self.needs_database = true;
        self.set("sql.enforce_schemas", "true")
    }
}

impl TestCluster {
    /// Returns a pool for the test's own queries, which can use the tables of all modules.
    ///
    /// # Panics
    /// Panics unless the cluster was set up with [`Setup::postgres`].
    #[must_use]
    pub fn db(&self) -> &PgPool {
        &self.database.as_ref().expect("the cluster has no database; start it with `nodes(..).postgres()`").pool
    }

    pub(crate) async fn create_database(&mut self) {
        if !self.setup.needs_database {
            return;
        }
        let url = configured_url().unwrap_or_else(|error| panic!("{error}"));
        let server = DevServer::find_or_start(url, &server_dir()).unwrap_or_else(|error| panic!("{error}"));
        // Simultaneous runs of one test must not collide.
        let name = format!("outpost_test_{:016x}", rand::random::<u64>());
        if let Err(error) = execute(&server.url, &format!("CREATE DATABASE {name} TEMPLATE template0")).await {
            panic!("failed to create a database on the server in `DATABASE_URL`: {}", describe(&error));
        }
        let mut url = Url::parse(&server.url).expect("sqlx has connected to this URL");
        url.set_path(&name);
        self.set("store.url", url.as_str());
        let pool = PgPool::connect_lazy(url.as_str()).expect("only the URL's database has changed");
        self.database = Some(TestDatabase { name, pool, server });
    }
}

impl Drop for TestDatabase {
    fn drop(&mut self) {
        let statement = format!("DROP DATABASE {} WITH (FORCE)", self.name);
        let drop_database = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(execute(&self.server.url, &statement))
        };
        // A runtime cannot be started from within the test's. If this fails, the database is merely left behind.
        let _ = thread::scope(|scope| scope.spawn(drop_database).join());
    }
}

async fn execute(url: &str, statement: &str) -> Result<(), sqlx::Error> {
    let executed = timeout(STATEMENT_TIMEOUT, async {
        let mut connection = PgConnection::connect(url).await?;
        run(&mut connection, statement).await?;
        connection.close().await
    });
    executed.await.map_err(|elapsed| sqlx::Error::Io(elapsed.into()))?
}

/// Returns the database URL of the package under test, in whose directory Cargo runs its tests.
fn configured_url() -> Result<Option<String>, ProjectFileError> {
    let package = env::current_dir().unwrap_or_default();
    let workspace = package.ancestors().find(|dir| dir.join("Cargo.lock").exists()).unwrap_or(&package);
    database_url(sqlx_config(&package)?.common.database_url_var(), &package, workspace)
}

/// Returns a directory in cargo's target directory, which contains the test's executable.
fn server_dir() -> PathBuf {
    let executable = env::current_exe().unwrap_or_default();
    let target = executable.ancestors().find(|dir| dir.join("CACHEDIR.TAG").exists());
    target.map_or_else(env::temp_dir, PathBuf::from).join("outpost-postgres")
}
