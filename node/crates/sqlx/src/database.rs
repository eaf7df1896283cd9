//! Sets up the application's database when a node starts, and watches it afterwards.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use outpost_core::config::{SchemaName, Settings};
use outpost_jobs::delivery::permits::TxPermits;
use outpost_migrate::{
    MigrationEvent, MigrationRun, MigrationSet, find_broken,
    releases::{self, CheckedQuery, ReleaseProcess},
    text::{code, connect, run},
};
use outpost_module::supervision::{Problem, Supervisor};
use outpost_postgres::PrimaryFollower;
use outpost_proto::id::{Incarnation, ModuleName};
use outpost_store::{database::StoreDatabase, schema::qualify};
use sqlx::{Connection as _, PgConnection, PgPool, Row as _, postgres::PgConnectOptions};
use tokio::{
    runtime::Handle,
    time::{sleep, timeout},
};

use crate::{
    Db, Migrations, SqlModule,
    error::DatabaseError,
    pool::{self, PoolTarget},
    pooler, schemas,
    tx::TxEnvironment,
};

/// Interval at which the pool is pointed at the primary. This involves the database only if that has changed.
const UPDATE_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between health checks, which are skipped while the pool has an idle connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The pool, migrations and schemas that a program declares.
#[derive(Debug, Default)]
pub struct SqlProgram<'a> {
    pub version: &'a str,
    /// The application's own pool, if it has one.
    pub pool: Option<&'a PgPool>,
    pub migrations: Option<&'a Migrations>,
    pub modules: Vec<SqlModule<'a>>,
}

impl SqlProgram<'_> {
    /// Returns all migrations, each with the schema that they belong to.
    fn all_migrations(&self) -> Vec<(&Migrations, Option<&str>)> {
        let mut all = Vec::from_iter(self.migrations.map(|migrations| (migrations, None)));
        for schema in self.modules.iter().filter_map(|module| module.schema) {
            all.push((&schema.migrations, Some(schema.name.as_str())));
        }
        all
    }
}

/// The checked queries of this process, which the migrations of the next release must not break.
#[derive(Debug)]
struct OwnQueries {
    store: SchemaName,
    me: Incarnation,
    version: String,
    queries: BTreeSet<CheckedQuery>,
}

impl OwnQueries {
    async fn record(&self, connection: &mut PgConnection) -> sqlx::Result<()> {
        let Self { store, me, version, queries } = self;
        let process = ReleaseProcess { node: me.node.as_str(), generation: me.generation, version };
        releases::record(connection, &store.to_string(), process, queries).await
    }
}

/// A node's connections to the application's database.
#[derive(Debug)]
pub struct NodeDatabase {
    db: Db,
    follower: PrimaryFollower,
    /// Only `None` once it is being watched.
    target: Option<PoolTarget>,
    /// Whether the pool is the application's own.
    is_adopted: bool,
    /// The role and the pool of each module, if schemas are enforced.
    isolated: BTreeMap<String, (String, Db)>,
    /// Set if the database was read-only when the node started.
    unrecorded: Option<OwnQueries>,
}

impl NodeDatabase {
    /// Opens the pool. This must run on the runtime that is to drive its connections. `control` cancels queries.
    pub async fn connect(
        program: &SqlProgram<'_>,
        follower: PrimaryFollower,
        settings: &Settings,
        control: &Handle,
    ) -> Result<Self, DatabaseError> {
        let mut target = PoolTarget::locate(follower.clone(), control).await?;
        let pool = match program.pool {
            Some(pool) => pool.clone(),
            None => target.open_pool(settings.sql.max_connections).await?,
        };
        if let Some(problem) = pool::diagnose(&pool).await {
            return Err(DatabaseError::Connect(problem));
        }
        if !program.modules.is_empty() {
            pooler::check(&pool.connect_options()).await?;
        }
        let is_adopted = program.pool.is_some();
        let mut environment = TxEnvironment::new(settings.store.schema.clone(), Some(follower.clone()));
        environment.cancels_queries = !is_adopted;
        let db = Db::new(pool, Arc::new(environment));
        Ok(Self { db, follower, target: Some(target), is_adopted, isolated: BTreeMap::new(), unrecorded: None })
    }

    /// Applies the pending migrations, and protects this process's queries from those of the next release.
    pub async fn prepare(
        &mut self,
        program: &SqlProgram<'_>,
        store: &StoreDatabase,
        me: &Incarnation,
        settings: &Settings,
    ) -> Result<(), DatabaseError> {
        let schema = &settings.store.schema;
        if self.is_adopted {
            let mut connection = connect(&self.db.connect_options()).await?;
            self.check_is_store(&mut connection, store, settings).await?;
            let _ = connection.close().await;
        }
        self.migrate(program, settings).await?;

        let mut connection = connect(&self.db.connect_options()).await?;
        let queries = program.all_migrations().iter().flat_map(|(migrations, _)| migrations.queries()).collect();
        let own = OwnQueries { store: schema.clone(), me: me.clone(), version: program.version.to_owned(), queries };
        let is_read_only = store.engine.is_read_only();
        if !is_read_only {
            own.record(&mut connection).await?;
        }
        if settings.sql.enforce_schemas {
            for (module, role) in schemas::enforce(&mut connection, schema, &program.modules).await? {
                let options = schemas::with_role(&self.db.connect_options(), &role);
                let db = self.db.with_pool(self.db.options().clone().connect_lazy_with(options));
                self.isolated.insert(module, (role, db));
            }
        }
        // This is no reason to refuse, since `.sqlx` may be out of date, or have the queries of tests and other programs.
        match find_broken(&mut connection, &own.queries).await.as_deref() {
            Ok([]) => {}
            Ok(broken @ [first, ..]) => {
                tracing::warn!(
                    count = broken.len(),
                    first,
                    "checked queries of this release don't work on the database"
                );
            }
            Err(error) => tracing::warn!(%error, "failed to try the checked queries of this release"),
        }
        let _ = connection.close().await;
        if is_read_only {
            self.unrecorded = Some(own);
        }
        Ok(())
    }

    async fn check_is_store(
        &self,
        connection: &mut PgConnection,
        store: &StoreDatabase,
        settings: &Settings,
    ) -> Result<(), DatabaseError> {
        /// The SQLSTATEs `invalid_schema_name` and `undefined_function`.
        const NO_STORE: [&str; 2] = ["3F000", "42883"];
        let instance = match run(connection, &qualify("SELECT outpost_instance()", &settings.store.schema)).await {
            Ok(rows) => rows[0].try_get(0)?,
            Err(error) if code(&error).is_some_and(|code| NO_STORE.contains(&code)) => String::new(),
            Err(error) => return Err(error.into()),
        };
        if instance == store.engine.identity().await?.instance {
            return Ok(());
        }
        Err(DatabaseError::OtherDatabase { pool: pool::display(&self.db), store: store.display_url.clone() })
    }

    async fn migrate(&self, program: &SqlProgram<'_>, settings: &Settings) -> Result<(), DatabaseError> {
        let all = program.all_migrations();
        let sets: Vec<_> = all.iter().map(|&(it, schema)| MigrationSet { migrator: &it.migrator, schema }).collect();
        let migrations = MigrationRun {
            options: &self.db.connect_options(),
            sets: &sets,
            store: Some(&settings.store.schema.to_string()),
            allowed_to_break: &settings.sql.allow_breaking_migration,
            lock_wait: settings.node.start_timeout.get(),
            report: &|event| match event {
                MigrationEvent::Warning { .. } => tracing::warn!("{event}"),
                _ => tracing::info!("{event}"),
            },
        };
        migrations.run().await?;
        Ok(())
    }

    /// Returns the pool for code that belongs to no module.
    pub fn db(&self) -> Db {
        self.db.clone()
    }

    pub fn db_of(&self, module: &str) -> Db {
        self.isolated.get(module).map_or(&self.db, |(_, db)| db).clone()
    }

    /// Returns the permits that a module's deliveries need for a `Tx`.
    pub fn permits_of(&self, module: &str) -> Arc<TxPermits> {
        Arc::clone(self.db_of(module).permits())
    }

    /// Follows the primary, and reports the problems of each module's pool to its supervisor. Never returns.
    pub async fn watch(mut self, supervisors: Vec<Arc<Supervisor>>) {
        let target = self.target.take();
        tokio::join!(self.follow(target), self.check_health(&supervisors), self.record_late());
    }

    /// Records the queries of a node that has started on a read-only database, once that accepts writes.
    async fn record_late(&self) {
        let Some(own) = &self.unrecorded else { return };
        loop {
            sleep(UPDATE_INTERVAL).await;
            if self.follower.is_read_only() {
                continue;
            }
            let record = async { own.record(&mut *self.db.acquire().await?).await };
            match timeout(QUERY_TIMEOUT, record).await.unwrap_or(Err(sqlx::Error::PoolTimedOut)) {
                Ok(()) => return,
                Err(error) => tracing::warn!(%error, "failed to record the checked queries of this release; retrying"),
            }
        }
    }

    async fn follow(&self, target: Option<PoolTarget>) {
        let Some(mut target) = target else { return };
        let mut promotion = Box::pin(self.follower.promotion());
        loop {
            let is_promoted = timeout(UPDATE_INTERVAL, &mut promotion).await.is_ok();
            if is_promoted {
                promotion = Box::pin(self.follower.promotion());
            }
            let updated = if self.is_adopted {
                target.observe(is_promoted).await
            } else {
                target.update(is_promoted, |options| self.set_connect_options(options)).await
            };
            // The store reports that it cannot find the primary.
            if updated.is_ok() && target.take_failover() {
                self.replace_pools();
            }
        }
    }

    fn replace_pools(&self) {
        for (_, db) in self.isolated.values() {
            db.replace_pool(pool::empty_copy(db));
        }
        // The application keeps using its own pool, so a copy would double its connections. Jobs only get new permits.
        self.db.replace_pool(if self.is_adopted { self.db.pool().clone() } else { pool::empty_copy(&self.db) });
    }

    fn set_connect_options(&self, options: PgConnectOptions) {
        for (role, db) in self.isolated.values() {
            db.pools().set_connect_options(schemas::with_role(&options, role));
        }
        self.db.pools().set_connect_options(options);
    }

    async fn check_health(&self, supervisors: &[Arc<Supervisor>]) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let shared = if self.isolated.is_empty() { problem_of(&self.db).await } else { None };
            for supervisor in supervisors {
                let problem = match self.isolated.get(supervisor.module().as_str()) {
                    Some((_, db)) => problem_of(db).await,
                    None => shared.clone(),
                };
                match problem {
                    Some(text) => supervisor.report_problem(Problem::Pool, &ModuleName::node(), &text),
                    None => supervisor.resolve_problem(Problem::Pool, &ModuleName::node()),
                }
            }
        }
    }
}

async fn problem_of(pool: &PgPool) -> Option<String> {
    if pool.num_idle() > 0 { None } else { pool::diagnose(pool).await }
}
