//! Declares the application's own database, and opens it.

use outpost_core::config::{ConfigSources, Configuration, Settings};
use outpost_module::StartError;
use outpost_postgres::PrimaryFollower;
use outpost_sqlx::{Db, Migrations, NodeDatabase, SqlModule, SqlProgram, sqlx::PgPool};

use super::{app::App, store_url};

/// The pool and migrations that an application has declared.
#[derive(Debug, Default)]
pub(crate) struct SqlOptions {
    migrations: Option<Migrations>,
    pool: Option<PgPool>,
}

impl SqlOptions {
    pub(super) fn is_set(&self) -> bool {
        self.migrations.is_some() || self.pool.is_some()
    }
}

impl App {
    /// Makes each node apply the pending migrations before it starts.
    ///
    /// They run once, however many nodes start together, and are recorded in sqlx's own history table. If one fails, or
    /// would break a checked query of the release that is running, the node exits and that release keeps serving.
    ///
    /// # Examples
    ///
    /// ```
    /// let app = outpost::App::new("shop", "1.0.0").migrations(outpost::migrate!("../tests/migrations"));
    /// ```
    #[must_use]
    pub fn migrations(mut self, migrations: impl Into<Migrations>) -> Self {
        self.sql.migrations = Some(migrations.into());
        self
    }

    /// Makes every [`Db`] use a pool of your own, for example because it has hooks.
    ///
    /// The pool must connect to the same database as the store, which defaults to that of the pool. It keeps its own
    /// options, so it only follows a failover if its host name does. When a job times out, its queries on `&db` and on its
    /// `Tx` are cancelled, but one that it runs directly on the pool continues, and can commit.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run() -> Result<(), outpost::BoxError> {
    /// let pool = sqlx::PgPool::connect("postgres://localhost/shop").await?;
    /// outpost::App::new("shop", "1.0.0").pool(pool).serve().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn pool(mut self, pool: PgPool) -> Self {
        self.sql.pool = Some(pool);
        self
    }

    /// Makes the application's database the default for the store, in place of any other.
    pub(super) fn with_default_database(&self, sources: &ConfigSources) -> ConfigSources {
        let mut sources = sources.clone();
        if !self.uses_db() {
            return sources;
        }
        sources.defaults.retain(|(key, _)| key != "store.url");
        let has_variable = sources.environment.iter().any(|(name, url)| name == "DATABASE_URL" && !url.is_empty());
        if !has_variable && let Some(pool) = &self.sql.pool {
            sources.environment.push(("DATABASE_URL".to_owned(), outpost_sqlx::store_url(pool)));
        }
        sources
    }

    pub(super) fn sql_program(&self) -> SqlProgram<'_> {
        let modules = self.modules.iter().filter(|module| module.uses_db()).map(|module| SqlModule {
            name: &module.name,
            schema: module.schema.as_ref(),
            readers: &module.view_readers,
        });
        let SqlOptions { migrations, pool } = &self.sql;
        SqlProgram {
            version: &self.version,
            pool: pool.as_ref(),
            migrations: migrations.as_ref(),
            modules: modules.collect(),
        }
    }

    /// Opens the database for a command, which doesn't migrate it.
    pub(crate) async fn connect_for_command(&self, configuration: &Configuration) -> Result<Db, StartError> {
        let settings = &configuration.settings;
        let located = store_url::locate(settings.store.url.expose(), configuration);
        let follower = self.require_postgres(located.ok().and_then(|located| located.follower), settings)?;
        let runtime = tokio::runtime::Handle::current();
        Ok(NodeDatabase::connect(&self.sql_program(), follower, settings, &runtime).await?.db())
    }

    pub(super) fn require_postgres(
        &self,
        follower: Option<PrimaryFollower>,
        settings: &Settings,
    ) -> Result<PrimaryFollower, StartError> {
        follower.ok_or_else(|| {
            let url = settings.store.url.expose();
            let problem = match &self.sql.pool {
                Some(pool) => format!("the application's pool connects to {}", outpost_sqlx::display(pool)),
                None => "the application uses SQL".to_owned(),
            };
            let store = if url.starts_with("sqlite:") { format!("is at {url}") } else { "is not PostgreSQL".to_owned() };
            StartError::Store(format!(
                "{problem}, but the store {store}; set `DATABASE_URL` to a PostgreSQL database, or run `outpost dev`; in \
                 a test, use `nodes(..).postgres()`"
            ))
        })
    }
}
