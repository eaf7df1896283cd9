//! Opens the node's store and reports its status to the cluster.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use outpost_core::config::Settings;
use outpost_module::StartError;
use outpost_placement::{Command, KnownStore, State, StoreReachability};
use outpost_proto::id::Incarnation;
use outpost_raft::Log;
use outpost_server::NodeInfo;
use outpost_store::{
    condition::{StoreCondition, StoreIdentity},
    database::StoreDatabase,
    engine::StoreError,
    node_store::NodeStore,
};
use tokio::time::{sleep, timeout};

use super::app::App;
use super::store_url;

const NO_STORE: &str = "no store is configured; set the same `store.url` on all nodes";
/// Delay before retrying a proposal to the placement log.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Minimum interval between recording store errors in the placement log. A limit is needed because every attempt can
/// produce a different error.
const ERROR_INTERVAL: Duration = Duration::from_secs(5);

/// The node's database, and the durable store that is built on it.
pub(super) struct StorageBackends {
    /// The database, or `None` if the node has no use for it or none is configured.
    pub(super) database: Option<Arc<StoreDatabase>>,
    /// The durable store, or `None` if no module uses it or none is configured.
    pub(super) store: Option<Arc<NodeStore>>,
    /// Whether any module uses the durable store.
    is_needed: bool,
}

impl StorageBackends {
    /// Selects the backends that the program needs, without connecting to them.
    ///
    /// # Errors
    /// Returns an error if a URL is invalid, or if a standalone node has durable modules but no store.
    pub(super) fn new(app: &App, settings: &Settings) -> Result<Self, StartError> {
        let durable = app.modules.iter().find(|module| module.uses_store());
        let is_used = durable.is_some() || settings.is_diskless();
        let location = if is_used {
            store_url::locate(settings).map_err(|error| StartError::Store(error.to_string()))?
        } else {
            None
        };
        if let Some(module) = durable
            && location.is_none()
            && !settings.cluster.has_seeds()
        {
            return Err(StartError::Store(format!(
                "module `{}` is durable, but neither `store.url` nor `node.data_dir` is set; set one of them (in \
                 tests, use `store.url = \"sqlite::memory:\"`)",
                module.name
            )));
        }
        let timeout = settings.store.timeout.get();
        let database =
            location.map(|location| Arc::new(StoreDatabase::new(location, timeout, Arc::clone(&app.store_faults))));
        let store = match &database {
            Some(database) if durable.is_some() => Some(Arc::new(NodeStore::new(Arc::clone(database), settings))),
            _ => None,
        };
        Ok(Self { database, store, is_needed: durable.is_some() })
    }

    /// Connects to the store and returns its identity for the node's registration, or `None` if no module needs a
    /// store.
    ///
    /// # Errors
    /// Returns an error if the database was created by Outpost 0.2.
    pub(super) async fn reach(&self) -> Result<Option<StoreReachability>, StartError> {
        let Some(store) = &self.store else { return Ok(self.is_needed.then(|| Err(NO_STORE.to_owned()))) };
        store.connect().await.map_err(|error| StartError::Store(format!("{}: {error}", store.database.display_url)))?;
        let reach = reach(store, &store.condition().borrow());
        match &reach {
            Ok(KnownStore { id, place, .. }) => {
                tracing::info!(id, location = place, "connected to store")
            }
            Err(problem) => tracing::error!("cannot host durable modules until the store is available: {problem}"),
        }
        Ok(Some(reach))
    }
}

fn reach(store: &NodeStore, condition: &StoreCondition) -> StoreReachability {
    let place = store.database.display_url.clone();
    match (&condition.identity, &condition.outage) {
        (Some(StoreIdentity { id, instance }), None) => {
            Ok(KnownStore { id: id.clone(), instance: instance.clone(), place })
        }
        (Some(_), Some(error)) => Err(store.database.describe_outage(error)),
        (None, error) => Err(format!(
            "failed to connect to the store at {place}: {}; check `store.url`, the credentials (`store.password_file`) \
             and that the database is running",
            error.as_deref().unwrap_or_default()
        )),
    }
}

/// Runs the store, reporting identity changes, errors and lost commits to the cluster. Never returns.
///
/// `own_senders` must be the result of [`outbox_senders`].
pub(super) async fn run(
    store: Arc<NodeStore>,
    log: Log,
    me: Incarnation,
    info: Arc<NodeInfo>,
    own_senders: BTreeSet<String>,
) {
    let lineage = log.current_state().lineage().to_owned();
    let recorded = log.state().borrow().store.as_ref().map(|store| store.id.clone());
    if let Err(StoreError::Rejected(problem)) = store.check_identity(recorded.as_deref()) {
        tracing::error!("cannot host durable modules: {problem}");
    }
    // Polled first, so that the store knows the cluster's choice before it commits anything.
    tokio::join!(
        biased;
        follow_cluster(&store, &log),
        track_senders(&store, &log, &me, &own_senders),
        store.run(&lineage, &me, log.clock().clone()),
        announce_reach(&store, &log, &me),
        reject_copies(&store, &log, &me),
        announce_losses(&store, &log, &me, &info)
    );
}

/// Passes what the other nodes have reported on to the store. Never returns.
async fn follow_cluster(store: &NodeStore, log: &Log) {
    let mut states = log.state();
    let mut losses = states.borrow().store_losses;
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        store.set_agreed(state.store.clone().map(|KnownStore { id, instance, .. }| StoreIdentity { id, instance }));
        // If another node has lost the store, this one must not claim to have it without checking. It could be given
        // that node's modules, or keep the cluster from following a failover.
        store.set_probes_writes(state.next_store().is_some() || has_store_outage(&state));
        store.set_cluster_size(state.store_users().count() as u32);
        if state.store_losses != losses {
            losses = state.store_losses;
            store.record_foreign_loss();
        }
        if states.changed().await.is_err() {
            return;
        }
    }
}

fn has_store_outage(state: &State) -> bool {
    state.nodes.values().any(|record| !record.left && matches!(record.store, Some(Err(_))))
}

/// Returns the names of the program's modules that deliver outbox entries.
pub(super) fn outbox_senders(app: &App) -> BTreeSet<String> {
    let durable = app.modules.iter().filter(|module| module.uses_store());
    let senders = durable.filter(|module| module.has_outbox() || module.delivers_for.is_some());
    senders.map(|module| module.name.clone()).collect()
}

/// Keeps the store informed of the modules whose outbox entries some node may deliver. Never returns.
async fn track_senders(store: &NodeStore, log: &Log, me: &Incarnation, own_senders: &BTreeSet<String>) {
    let mut states = log.state();
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        let own = state.nodes.get(&me.node);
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
        store.set_senders(senders);
        if states.changed().await.is_err() {
            return;
        }
    }
}

/// Keeps this node's store status in the placement log up to date. Never returns.
async fn announce_reach(store: &NodeStore, log: &Log, me: &Incarnation) {
    let mut conditions = store.condition();
    let mut states = log.state();
    loop {
        let reach = reach(store, &conditions.borrow_and_update());
        let recorded = states.borrow_and_update().nodes.get(&me.node).and_then(|record| record.store.clone());
        if recorded.as_ref() == Some(&reach) {
            // The leader also changes the record, if it believes that this node has crashed.
            tokio::select! {
                _ = conditions.changed() => {}
                Ok(()) = states.changed() => {}
            }
            continue;
        }
        let is_error = reach.is_err();
        let Ok(Ok(index)) = log.propose_own(Command::ReportStore { reporter: me.clone(), store: reach }).await else {
            sleep(RETRY_AFTER).await;
            continue;
        };
        let _ = timeout(RETRY_AFTER, states.wait_for(|state| state.index >= index)).await;
        // Limit how often errors are recorded, but stop waiting as soon as the store is reachable again.
        if is_error {
            let _ = timeout(ERROR_INTERVAL, conditions.wait_for(|condition| condition.outage.is_none())).await;
        }
    }
}

/// Checks whether an instance of the store that another node has connected to is a separate copy. Never returns.
///
/// If it is the result of a failover instead, the check makes this node follow.
async fn reject_copies(store: &NodeStore, log: &Log, me: &Incarnation) {
    let mut states = log.state();
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        let is_witness = state.store_users().any(|user| user == *me);
        match state.next_store() {
            Some(KnownStore { instance, .. }) if is_witness => {
                if store.is_primary_intact().await {
                    // Ignore the result. The next iteration rereads the log, and retries if necessary.
                    let _ = log.propose_own(Command::RejectStoreCopy { witness: me.clone(), instance }).await;
                }
            }
            _ => {
                if states.changed().await.is_err() {
                    return;
                }
            }
        }
    }
}

/// Reports to the cluster whenever the store loses changes that this node has acknowledged (INV-11). Never returns.
async fn announce_losses(store: &NodeStore, log: &Log, me: &Incarnation, info: &NodeInfo) {
    let mut conditions = store.condition();
    let mut recorded = 0;
    while let Ok(losses) = conditions.wait_for(|condition| condition.losses > recorded).await.map(|it| it.losses) {
        recorded = losses;
        let text = format!(
            "the store at {} lost acknowledged commits because of a restore or failover; the module is continuing \
             from the data that remains",
            store.database.display_url
        );
        for module in info.modules.iter().filter(|module| module.catalog.is_some()) {
            module.supervisor.state_lost(module.supervisor.module(), &text);
        }
        // The supervisor's notices can be dropped, but the other nodes have to learn about every loss.
        let command = Command::ReportStoreLoss { reporter: me.node.clone(), text };
        while log.propose_own(command.clone()).await.is_err() {
            sleep(RETRY_AFTER).await;
        }
    }
}
