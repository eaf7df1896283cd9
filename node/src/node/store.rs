//! Opens a node's store, and tells the cluster what the node knows of it.

use std::{sync::Arc, time::Duration};

use outpost_placement::{Command, KnownStore, StateClass, StoreReach};
use outpost_proto::id::Incarnation;
use tokio::time::{sleep, timeout};

use super::app::App;
use crate::{
    config::Settings,
    consensus::Log,
    migration::CheckpointStore,
    module::StartError,
    server::Facts,
    store::{condition::Condition, database::Database, engine::StoreError, location::Location, node_store::NodeStore},
};

const NO_STORE: &str = "it has no store; give all nodes the same `store.url`";
/// The pause before the log is asked again.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The shortest interval between two errors of a store in the log. An error may change with each attempt.
const ERROR_INTERVAL: Duration = Duration::from_secs(10);

/// The places where the modules of a node keep their state.
pub(super) struct Storage {
    /// `None` if no module is durable in the store, or if the node has none.
    pub(super) store: Option<Arc<NodeStore>>,
    /// Whether some module is durable in the store.
    is_needed: bool,
    pub(super) checkpoints: CheckpointStore,
}

impl Storage {
    /// Chooses the places that the program needs. Asks no database.
    ///
    /// # Errors
    /// A URL that can't be used, or a node that founds its cluster alone and has no store for its durable modules.
    pub(super) fn new(app: &App, settings: &Settings) -> Result<Self, StartError> {
        let durable = app.modules.iter().find(|module| module.uses_store());
        let is_checkpointed = app.modules.iter().any(|module| module.class() == StateClass::Checkpointed);
        let object_url = &settings.checkpoints.url;
        let is_used = durable.is_some() || is_checkpointed && object_url.is_empty();
        let location =
            if is_used { Location::of(settings).map_err(|error| StartError::Store(error.to_string()))? } else { None };
        if let Some(module) = durable
            && location.is_none()
            && !settings.cluster.has_seeds()
        {
            return Err(StartError::Store(format!(
                "it is empty, and so is `node.data_dir`, but module `{}` is durable; set one of them, in a test to \
                 `store.url = \"sqlite::memory:\"`",
                module.name
            )));
        }
        if is_checkpointed && let Some(risk) = risk_of_checkpoints(settings) {
            tracing::warn!("{risk}");
        }
        let timeout = settings.store.timeout.get();
        let database =
            location.map(|location| Arc::new(Database::new(location, timeout, Arc::clone(&app.store_faults))));
        let checkpoints = match &database {
            // A durable module reads the checkpoints of its earlier version.
            _ if (is_checkpointed || durable.is_some()) && !object_url.is_empty() => CheckpointStore::at(object_url)?,
            Some(database) => CheckpointStore::in_store(Arc::clone(database)),
            None => CheckpointStore::in_memory(),
        };
        let store = match database {
            Some(database) if durable.is_some() => Some(Arc::new(NodeStore::new(database, settings))),
            _ => None,
        };
        Ok(Self { store, is_needed: durable.is_some(), checkpoints })
    }

    /// Asks the store which one it is, for the node's registration. Returns `None` if no module needs it.
    pub(super) async fn reach(&self) -> Option<StoreReach> {
        let Some(store) = &self.store else { return self.is_needed.then(|| Err(NO_STORE.to_owned())) };
        store.reach().await;
        let reach = reach(store, &store.condition().borrow());
        match &reach {
            Ok(KnownStore { id, place }) => {
                tracing::info!(id, location = place, "the durable modules have their state in this store")
            }
            Err(problem) => tracing::error!("the node hosts no durable module for now: {problem}"),
        }
        Some(reach)
    }
}

fn reach(store: &NodeStore, condition: &Condition) -> StoreReach {
    let place = store.database.place.clone();
    match &condition.id {
        Some(id) => Ok(KnownStore { id: id.clone(), place }),
        None => {
            let error = condition.outage.as_deref().unwrap_or_default();
            Err(format!("it can't reach its store at {place}: {error}; check `store.url` and the database"))
        }
    }
}

/// Serves the store, and reports to the cluster whenever it is another one, has another error, or has lost changes.
/// Never returns.
pub(super) async fn run(store: Arc<NodeStore>, log: Log, me: Incarnation, facts: Arc<Facts>) {
    let cluster = log.cluster().borrow().clone();
    let recorded = log.state().borrow().store.as_ref().map(|store| store.id.clone());
    if let Err(StoreError::Refused(problem)) = store.era_of(recorded.as_deref()) {
        tracing::error!("the node hosts no durable module: {problem}");
    }
    tokio::join!(
        store.run(&cluster, &me, log.clock().clone()),
        announce_id(&store, &log, &me),
        announce_losses(&store, &facts)
    );
}

async fn announce_id(store: &NodeStore, log: &Log, me: &Incarnation) {
    let mut conditions = store.condition();
    loop {
        let reach = reach(store, &conditions.borrow_and_update());
        let told = log.state().borrow().nodes.get(&me.node).and_then(|record| record.store.clone());
        if told.as_ref() != Some(&reach) {
            let is_error = reach.is_err();
            let command = Command::ReachStore { by: me.clone(), store: reach };
            // The next look at the log shows whether this has worked.
            let _ = log.propose_own(command).await;
            if is_error {
                let _ = timeout(ERROR_INTERVAL, conditions.wait_for(|condition| condition.id.is_some())).await;
            } else {
                sleep(RETRY_AFTER).await;
            }
        } else {
            // `store` keeps the channel open.
            let _ = conditions.changed().await;
        }
    }
}

/// INV-11.
async fn announce_losses(store: &NodeStore, facts: &Facts) {
    let mut conditions = store.condition();
    let mut told = 0;
    while let Ok(losses) = conditions.wait_for(|condition| condition.losses > told).await.map(|it| it.losses) {
        told = losses;
        let text = format!(
            "the store at {} has lost commits that it had confirmed, by a restore or a failover; the module goes on with \
             what the store has",
            store.database.place
        );
        for module in facts.modules.iter().filter(|module| module.catalog.is_some()) {
            module.supervisor.state_lost(module.supervisor.module(), &text);
        }
    }
}

/// Returns a warning for settings under which a later start may not find the checkpoints that this node writes.
fn risk_of_checkpoints(settings: &Settings) -> Option<&'static str> {
    let url = if settings.checkpoints.url.is_empty() { settings.store.url.expose() } else { &settings.checkpoints.url };
    let has_disk = settings.node.data_dir.is_some();
    if url.starts_with("memory:") || url == "sqlite::memory:" || (url.is_empty() && !has_disk) {
        Some(
            "checkpoints are kept in memory, and end with this process; set `node.data_dir`, and `store.url` in a cluster",
        )
    } else if url.is_empty() && settings.cluster.has_seeds() {
        Some(
            "checkpoints are kept where only this node finds them; set `store.url` to a place that every node reaches, or a \
             crash of this node loses the state of its checkpointed modules",
        )
    } else if !has_disk && !settings.cluster.has_seeds() {
        Some(
            "the next start of this node founds another cluster, which does not read these checkpoints; set `node.data_dir`",
        )
    } else {
        None
    }
}
