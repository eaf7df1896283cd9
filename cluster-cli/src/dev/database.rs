//! Provides the database of a project that uses SQL, and gets it ready for each build.
//!
//! ```text
//! declarations ─▶ owner ─▶ the node's migration code ─▶ query_cache ─▶ cargo build
//! ```
//!
//! sqlx's macros check queries against the database, so the migrations cannot wait for the nodes.

mod declarations;
mod modules;
mod owner;
mod queries;
mod query_cache;
mod tokens;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use outpost_credentials::secret::ClusterSecret;
use outpost_migrate::{
    MigrationError, MigrationRun, MigrationSet,
    local::DevServer,
    project::{database_url, sqlx_config},
    text::connect,
};
use sqlx::{
    Connection as _,
    migrate::{Migration, Migrator, ResolveWith},
    postgres::PgConnectOptions,
};
use tokio::process::Command;

use super::{notes::Notes, settings::NodeSettings, workspace::ProgramPackage};
use crate::error::dev::DevError;
use declarations::{Declarations, DeclaredMigrations};
use owner::OwnerCheck;
use query_cache::{CacheInputs, QueryCache};

/// How long a migration waits for the nodes to release its tables.
const LOCK_WAIT: Duration = Duration::from_secs(30);

/// What the cluster's nodes will be started with.
pub(super) struct DevCluster<'a> {
    pub(super) dir: &'a str,
    pub(super) secret: Option<&'a str>,
    pub(super) settings: NodeSettings,
}

#[derive(Debug)]
pub(super) struct ProjectDatabase {
    pub(super) server: Arc<DevServer>,
    /// The directory of the program's package.
    package: PathBuf,
    /// The environment variable in which sqlx's macros look for the URL.
    variable: String,
    options: PgConnectOptions,
    owner: OwnerCheck,
    queries: QueryCache,
    /// The schema and version of each migration of the last build.
    known_files: Option<BTreeSet<(Option<String>, i64)>>,
}

impl ProjectDatabase {
    /// Uses the database that the program's package has configured, or else starts a server in the cluster's directory.
    pub(super) async fn open(workspace: &Path, package: &Path, cluster: &DevCluster<'_>) -> Result<Self, DevError> {
        let variable = sqlx_config(package)?.common.database_url_var().to_owned();
        let url = database_url(&variable, package, workspace)?;
        let dir = Path::new(cluster.dir).join("postgres");
        let found = tokio::task::spawn_blocking(move || DevServer::find_or_start(url, &dir)).await;
        let server = found.expect("starting the server doesn't panic")?;
        let options: PgConnectOptions =
            server.url.parse().map_err(|error| DevError::DatabaseUrl { variable: variable.clone(), error })?;
        let secret = cluster.secret.and_then(|secret| ClusterSecret::parse(secret).ok());
        Ok(Self {
            server: Arc::new(server),
            owner: OwnerCheck::new(&options, secret, cluster.settings.clone()),
            queries: QueryCache::new(workspace, &variable)?,
            options: options.extra_float_digits(None),
            known_files: None,
            package: package.to_owned(),
            variable,
        })
    }

    /// Says which database is used. The URL of a local server is included, since other tools need it.
    pub(super) fn describe(&self) -> String {
        match self.server.dir() {
            Some(dir) => format!("running PostgreSQL in {}; {}={}", dir.display(), self.variable, self.server.url),
            None => format!("using the database in `{}`, at {}", self.variable, self.owner.location),
        }
    }

    /// Applies the declared migrations, updates `.sqlx` from the `sources`, and points `build` at the result.
    pub(super) async fn before_build(
        &mut self,
        packages: &[ProgramPackage],
        sources: &[PathBuf],
        build: &mut Command,
        notes: &Notes,
    ) -> Result<(), DevError> {
        let declared = Declarations::find(packages);
        let mut connection = connect(&self.options).await?;
        let store = self.owner.check(&mut connection, declared.application.as_deref()).await?;
        for file in &declared.unresolved {
            notes.send(format!(
                "leaving the `migrate!` in {} to the nodes; to have it applied before the build, pass it directly and \
                 unconditionally to `.migrations(..)` or `.schema(..)`",
                file.display()
            ));
        }
        if self.migrate(&declared, store.as_deref(), notes).await? {
            self.queries.invalidate();
        }
        build.env(&self.variable, &self.server.url);
        let store = store.as_deref().unwrap_or("outpost");
        let inputs = CacheInputs { packages, sources, store, is_migrated: declared.unresolved.is_empty() };
        self.queries.update(&mut connection, &inputs, build, notes).await?;
        Ok(connection.close().await?)
    }

    pub(super) fn after_build(&mut self, has_succeeded: bool) -> Result<(), DevError> {
        self.owner.has_nodes |= has_succeeded;
        self.queries.add_generated(&self.package)
    }

    /// Waits for a file that was added while watching to be written. Once applied, it could no longer be edited.
    fn reject_blank(&mut self, sets: &[MigrationSet<'_>]) -> Result<(), DevError> {
        let mut files = BTreeSet::new();
        for set in sets {
            for migration in set.migrator.iter().filter(|migration| migration.migration_type.is_up_migration()) {
                let file = (set.schema.map(str::to_owned), migration.version);
                if is_blank(migration) && self.known_files.as_ref().is_some_and(|known| !known.contains(&file)) {
                    return Err(DevError::BlankMigration { version: migration.version });
                }
                files.insert(file);
            }
        }
        self.known_files = Some(files);
        Ok(())
    }

    /// Returns `true` if a migration was applied.
    async fn migrate(&mut self, declared: &Declarations, store: Option<&str>, notes: &Notes) -> Result<bool, DevError> {
        let mut migrators = Vec::new();
        for set in &declared.migrations {
            migrators.push((migrator(set).await?, set.schema.as_deref()));
        }
        let sets: Vec<_> =
            migrators.iter().map(|(migrator, schema)| MigrationSet { migrator, schema: *schema }).collect();
        self.reject_blank(&sets)?;
        let report = |event| notes.send(format!("{event}"));
        let mut allowed_to_break = String::new();
        loop {
            let migrations = MigrationRun {
                options: &self.options,
                sets: &sets,
                store,
                allowed_to_break: &allowed_to_break,
                lock_wait: LOCK_WAIT,
                report: &report,
            };
            match migrations.run().await {
                // Only this cluster's nodes can be running, and they are about to be replaced.
                Err(MigrationError::Breaking { name, id, breaks }) => {
                    notes.send(format!("a rollout would refuse migration `{name}`, which breaks the running build:"));
                    for line in breaks.lines() {
                        notes.send(line.to_owned());
                    }
                    allowed_to_break = id;
                }
                Err(error @ (MigrationError::Modified { .. } | MigrationError::Missing { .. })) => {
                    return Err(DevError::History(error));
                }
                result => return Ok(!result?.is_empty()),
            }
        }
    }
}

fn is_blank(migration: &Migration) -> bool {
    migration.sql.as_str().lines().map(str::trim).all(|line| line.is_empty() || line.starts_with("--"))
}

/// Returns what `sqlx::migrate!` expands to in a package.
async fn migrator(set: &DeclaredMigrations) -> Result<Migrator, DevError> {
    let config = sqlx_config(&set.source.package)?.migrate;
    let dir = set.source.package.join(set.source.directory.as_deref().unwrap_or(config.migrations_dir()));
    let found = Migrator::new(ResolveWith(dir.clone(), config.to_resolve_config())).await;
    let mut migrator = found.map_err(|error| DevError::Migrations { dir, error })?;
    migrator.set_ignore_missing(set.ignore_missing);
    migrator.dangerous_set_table_name(config.table_name().to_owned());
    for schema in &config.create_schemas {
        migrator.create_schema(schema.to_string());
    }
    Ok(migrator)
}
