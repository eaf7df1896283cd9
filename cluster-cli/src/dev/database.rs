//! Provides and migrates the database of a project that uses SQL.
//!
//! The migrations run before each build, because sqlx's macros check queries against the database.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use outpost_database::{
    local::DevServer,
    migrate::{MigrationRun, MigrationSet},
};
use sqlx::{migrate::Migrator, postgres::PgConnectOptions};

use crate::error::dev::DevError;

/// How long a migration waits for the nodes to release its tables.
const LOCK_WAIT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct ProjectDatabase {
    pub(super) server: DevServer,
    options: PgConnectOptions,
}

impl ProjectDatabase {
    /// Uses `DATABASE_URL`, or else starts a server in the cluster's directory.
    pub(super) async fn open(work_dir: &str) -> Result<Self, DevError> {
        let dir = Path::new(work_dir).join("postgres");
        let found = tokio::task::spawn_blocking(move || DevServer::find_or_start(&dir)).await;
        let server = found.expect("starting the server doesn't panic")?;
        let options: PgConnectOptions = server.url.parse().map_err(DevError::DatabaseUrl)?;
        Ok(Self { server, options: options.extra_float_digits(None) })
    }

    /// Says which database is used. The URL of a local server is included, since other tools need it.
    pub(super) fn describe(&self) -> String {
        match self.server.dir() {
            Some(dir) => format!("running PostgreSQL in {}; DATABASE_URL={}", dir.display(), self.server.url),
            None => "using the database in `DATABASE_URL`".to_owned(),
        }
    }

    /// Applies the migrations in `root`, and those in each of its subdirectories to the schema of that name.
    pub(super) async fn migrate(&self, root: &Path) -> Result<(), DevError> {
        let mut migrators = Vec::new();
        for (dir, schema) in directories(root) {
            let migrator = Migrator::new(&*dir).await.map_err(|error| DevError::Migrations { dir, error })?;
            migrators.push((migrator, schema));
        }
        let sets: Vec<_> =
            migrators.iter().map(|(migrator, schema)| MigrationSet { migrator, schema: schema.as_deref() }).collect();
        let migrations = MigrationRun {
            options: &self.options,
            sets: &sets,
            running: &[],
            allowed_to_break: "",
            lock_wait: LOCK_WAIT,
        };
        migrations.run().await?;
        Ok(())
    }
}

fn directories(root: &Path) -> Vec<(PathBuf, Option<String>)> {
    let Ok(entries) = fs::read_dir(root) else { return Vec::new() };
    let mut found = vec![(root.to_owned(), None)];
    for entry in entries.flatten().filter(|entry| entry.path().is_dir()) {
        found.push((entry.path(), Some(entry.file_name().to_string_lossy().into_owned())));
    }
    found
}
