//! Opens the node's store, and keeps it in step with the cluster.

use std::{
    collections::BTreeSet,
    fs::{DirBuilder, File, TryLockError},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use outpost_cluster::Log;
use outpost_core::config::Configuration;
use outpost_module::StartError;
use outpost_placement::{Command, State, StateClass};
use outpost_proto::id::NodeId;
use outpost_server::NodeInfo;
use outpost_store::{condition::StoreIdentity, database::StoreDatabase, entity_views, node_store::NodeStore};
use tokio::time::sleep;

use super::{app::App, store_url};

/// Delay before retrying a proposal to the placement log.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The node's database, and the durable store that is built on it.
pub(super) struct StorageBackends {
    pub(super) database: Arc<StoreDatabase>,
    /// The durable store, or `None` if no module uses it.
    pub(super) store: Option<Arc<NodeStore>>,
    /// The same store, even if no module uses it. A module can register a cron job at any time.
    pub(super) job_store: Arc<NodeStore>,
    /// The absolute path of the database, if it is a file.
    pub(super) file: Option<PathBuf>,
    /// The lock on the node's name, if the database is a file.
    pub(super) name_lock: Option<File>,
    /// Set if the application has tables of its own.
    #[cfg(feature = "sqlx")]
    pub(super) follower: Option<outpost_postgres::PrimaryFollower>,
}

impl StorageBackends {
    /// Selects the backends that the program needs, without connecting to them.
    ///
    /// # Errors
    /// Returns an error if the URL is invalid, if a module is durable but no URL is set, or if another process on the
    /// same SQLite file has this node's name.
    pub(super) fn new(app: &App, configuration: &Configuration) -> Result<Self, StartError> {
        let settings = &configuration.settings;
        let durable = app.modules.iter().find(|module| module.uses_store() || module.uses_jobs());
        let mut url = settings.store.url.expose();
        // Replicas of an application that only has a database for itself should not turn into a cluster unasked.
        let is_implicit = configuration.origin("store.url").ends_with("DATABASE_URL");
        let is_needed = settings.cluster.secret().is_some()
            || app.uses_db()
            || app.modules.iter().any(|it| it.class() == StateClass::Durable || it.uses_jobs());
        if url.is_empty() || (is_implicit && !is_needed) {
            url = store_url::IN_MEMORY;
        }
        // Without this, a program that lacks the `sqlite` feature would be told to enable it.
        #[cfg(feature = "sqlx")]
        if app.uses_db() && url.starts_with("sqlite:") {
            app.require_postgres(None, settings)?;
        }
        let located = store_url::locate(url, configuration).map_err(|error| StartError::Store(error.to_string()))?;
        #[cfg(feature = "sqlx")]
        let follower = app.uses_db().then(|| app.require_postgres(located.follower, settings)).transpose()?;
        if let Some(module) = durable
            && settings.store.url.expose().is_empty()
        {
            return Err(StartError::Store(format!(
                "module `{}` {}, but `store.url` is not set (in tests, use `store.url = \"sqlite::memory:\"`)",
                module.name,
                if module.uses_store() { "is durable" } else { "uses jobs" }
            )));
        }
        let name_lock = located.file.as_ref().map(|file| lock_name(file, &settings.node.name)).transpose()?;
        let timeout = settings.store.timeout.get();
        let database = Arc::new(StoreDatabase::new(located.location, timeout, Arc::clone(&app.store_faults)));
        let job_store = Arc::new(NodeStore::new(Arc::clone(&database), settings));
        let store = (durable.is_some() || app.uses_db()).then(|| Arc::clone(&job_store));
        Ok(Self {
            database,
            store,
            job_store,
            file: located.file,
            name_lock,
            #[cfg(feature = "sqlx")]
            follower,
        })
    }

    /// Creates the views of the durable modules, if the store is PostgreSQL. The node works without them.
    pub(super) async fn create_entity_views(&self, app: &App) {
        let modules = app.durable_modules();
        if let Some(schema) = self.database.engine.schema()
            && !modules.is_empty()
            && let Err(error) = self.database.engine.migrate(entity_views::script(schema, &modules)).await
        {
            tracing::warn!(%error, "failed to create the SQL views of the entities");
        }
    }
}

/// Locks a node name among the processes that share a SQLite file.
///
/// The lock proves that the node's previous process has exited, so a restart after a crash doesn't wait for its lease.
fn lock_name(database: &Path, node: &NodeId) -> Result<File, StartError> {
    let mut path = database.as_os_str().to_owned();
    path.push(format!(".{node}.lock"));
    let failed = |error| StartError::Store(format!("failed to lock `{}`: {error}", path.display()));
    DirBuilder::new().recursive(true).mode(0o700).create(database.parent().unwrap_or(database)).map_err(failed)?;
    let file = File::create(&path).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::Error(error)) => Err(failed(error)),
        Err(TryLockError::WouldBlock) => Err(StartError::Cluster(format!(
            "a node named `{node}` is already running on the store at sqlite:{}; stop that process, or give each node a \
             unique `node.name`",
            database.display()
        ))),
    }
}

/// Runs the store, and reports lost commits to the cluster. Never returns.
///
/// `own_senders` must be the result of [`outbox_senders`].
pub(super) async fn run(store: Arc<NodeStore>, log: Log, info: Arc<NodeInfo>, own_senders: BTreeSet<String>) {
    let cluster = log.current_state().cluster.clone();
    // Polled first, so that the store knows the cluster's choice before it commits anything.
    tokio::join!(
        biased;
        follow_cluster(&store, &log, &own_senders),
        store.run(&cluster, log.me(), log.clock().clone()),
        follow_deletions(&store, &log),
        follow_outages(&store, &log),
        announce_losses(&store, &log, &info)
    );
}

/// Passes the relevant parts of the cluster's state on to the store. Never returns.
async fn follow_cluster(store: &NodeStore, log: &Log, own_senders: &BTreeSet<String>) {
    let mut states = log.state();
    let mut history = (states.borrow().store_losses, states.borrow().store.changed_at);
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        let identity = StoreIdentity { id: state.store.id.clone(), instance: state.store.lineage.instance.clone() };
        store.set_agreed(state.store.abandoned.is_none().then_some(identity));
        store.set_cluster_size(state.incarnations().count() as u32);
        store.set_senders(senders(&state, &log.me().node, own_senders));
        if history != (state.store_losses, state.store.changed_at) {
            history = (state.store_losses, state.store.changed_at);
            store.record_foreign_loss();
            store.probe();
        }
        if states.changed().await.is_err() {
            return;
        }
    }
}

/// Fetches the deletions that other nodes have requested, as soon as a lease renewal shows that there are any.
async fn follow_deletions(store: &NodeStore, log: &Log) {
    let mut heads = log.head();
    while heads.changed().await.is_ok() {
        let revision = heads.borrow_and_update().as_ref().map_or(0, |head| head.deletions);
        store.follow_deletions(revision).await;
    }
}

/// Makes an idle store check its own connections whenever lease renewals start or stop failing.
async fn follow_outages(store: &NodeStore, log: &Log) {
    let mut leadership = log.leadership();
    let mut is_down = false;
    while leadership.wait_for(|leadership| leadership.outage.is_some() != is_down).await.is_ok() {
        is_down = !is_down;
        store.probe();
    }
}

/// Returns the names of the program's modules that deliver outbox entries.
pub(super) fn outbox_senders(app: &App) -> BTreeSet<String> {
    let durable = app.modules.iter().filter(|module| module.uses_store());
    let senders = durable.filter(|module| module.has_outbox());
    senders.map(|module| module.name.clone()).collect()
}

/// Returns the modules whose outbox entries some node may deliver.
fn senders(state: &State, me: &NodeId, own_senders: &BTreeSet<String>) -> BTreeSet<String> {
    let own = state.nodes.get(me);
    let mut senders = own_senders.clone();
    for record in state.nodes.values().filter(|record| !record.left) {
        let is_same_program = own.is_some_and(|own| {
            own.version == record.version && own.build == record.build && own.modules == record.modules
        });
        // The log doesn't record which modules have an outbox, so assume that all of another program's do.
        if !is_same_program {
            let durable = record.modules.iter().filter(|(_, declared)| declared.uses_store);
            senders.extend(durable.map(|(module, _)| module.to_string()));
        }
    }
    senders
}

/// Reports to the cluster whenever the store loses changes that this node has acknowledged (INV-11). Never returns.
async fn announce_losses(store: &NodeStore, log: &Log, info: &NodeInfo) {
    let mut conditions = store.condition();
    let mut recorded = 0;
    while let Ok(losses) = conditions.wait_for(|condition| condition.losses > recorded).await.map(|it| it.losses) {
        recorded = losses;
        let text = format!(
            "the store at {} lost acknowledged commits because of a restore or failover; the module is continuing \
             from the data that remains",
            store.database.display_url
        );
        for module in info.modules.iter().filter(|module| module.uses_store) {
            module.supervisor.state_lost(module.supervisor.module(), &text);
        }
        // The supervisor's notices can be dropped, but the other nodes have to learn about every loss.
        let command = Command::ReportStoreLoss { reporter: log.me().node.clone(), text };
        while log.propose_own(command.clone()).await.is_err() {
            sleep(RETRY_AFTER).await;
        }
    }
}
