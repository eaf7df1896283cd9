//! Runs the queues of a node's store, and watches the store while nobody uses it.

use std::{path::PathBuf, sync::Arc, time::Duration};

use outpost_proto::{
    id::{Incarnation, ModuleName},
    shard::Key,
};
use tokio::{
    sync::{OnceCell, watch},
    time::{Instant, sleep},
};

use super::{
    batch::{FencingToken, Mark, Position, Write},
    committer::Committer,
    condition::Condition,
    database::Database,
    engine::{Found, Lookup, StoreError},
    expiry, mark,
    queue::{Queue, Results},
};
use crate::{config::Settings, machine::ClusterClock};

/// The time between two looks at a store. An outage is told once it has lasted as long.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The store that all durable modules of a node share.
#[derive(Debug)]
pub(crate) struct NodeStore {
    pub(crate) database: Arc<Database>,
    condition: watch::Sender<Condition>,
    pub(super) commits: Queue<Write, bool>,
    pub(super) loads: Queue<Lookup, Found>,
    /// The statements that raise the fence of one shard each.
    pub(super) raises: Queue<String, ()>,
    committer: OnceCell<Committer>,
    data_dir: Option<PathBuf>,
    dedupe_ttl: Duration,
}

impl NodeStore {
    pub(crate) fn new(database: Arc<Database>, settings: &Settings) -> Self {
        Self {
            condition: watch::Sender::default(),
            commits: Queue::new(database.timeout),
            loads: Queue::new(database.timeout),
            raises: Queue::new(database.timeout),
            database,
            committer: OnceCell::new(),
            data_dir: settings.node.data_dir.clone(),
            dedupe_ttl: settings.store.dedupe_ttl.get(),
        }
    }

    pub(crate) fn condition(&self) -> watch::Receiver<Condition> {
        self.condition.subscribe()
    }

    /// Asks the store for its id, once. A store that is away is asked again by [`NodeStore::run`].
    pub(crate) async fn reach(&self) {
        let id = self.database.identify().await;
        self.condition.send_modify(|condition| match id {
            Ok(id) => condition.identified(&id),
            Err(error) => condition.outage = Some(error.to_string()),
        });
    }

    /// Returns the present era, if the node reaches the store that the cluster has recorded.
    ///
    /// # Errors
    /// It does not.
    pub(crate) fn era_of(&self, recorded: Option<&str>) -> Result<u64, StoreError> {
        let Condition { id, outage, era, .. } = &*self.condition.borrow();
        let place = &self.database.place;
        match (id, recorded) {
            (Some(id), Some(recorded)) if id == recorded => Ok(*era),
            (Some(id), Some(recorded)) => Err(StoreError::Refused(format!(
                "this node reaches store {id} at {place}, and the cluster's data is in store {recorded}; see `outpost module describe`"
            ))),
            _ => Err(StoreError::Away(format!(
                "this node has not reached its store at {place}: {}",
                outage.as_deref().unwrap_or("the cluster has not recorded it yet")
            ))),
        }
    }

    /// Returns whether commits have failed for so long that a new change should not even be made.
    pub(crate) fn is_given_up(&self) -> bool {
        self.commits.outage(self.database.timeout).is_some()
    }

    /// Serves the shards of a node that has joined its cluster. Never returns.
    pub(crate) async fn run(&self, cluster: &str, me: &Incarnation, clock: ClusterClock) {
        let confirmed = match &self.data_dir {
            Some(data_dir) => mark::read(data_dir).await,
            None => None,
        };
        let position = Position { generation: me.generation.cast_signed(), batch: 0 };
        let first = Mark { store: String::new(), writer: format!("{cluster}/{}", me.node), position };
        let new = Committer::new(Arc::clone(&self.database), self.condition.clone(), clock.clone(), first, confirmed);
        let committer = self.committer.get_or_init(async || new).await;
        tokio::join!(
            self.commits.serve(|writes| committer.attempt(writes)),
            self.loads.serve(|lookups| self.load(committer, lookups)),
            self.raises.serve(|raises| self.raise(raises)),
            self.probe_for_ever(committer),
            self.report_for_ever(),
            expiry::run(&self.database, cluster, self.dedupe_ttl, &clock),
        );
    }

    /// Notes the last confirmed batch for the node's next start.
    pub(crate) async fn write_mark(&self) {
        if let Some(data_dir) = &self.data_dir
            && let Some(mark) = self.confirmed()
        {
            mark::write(data_dir.clone(), mark).await;
        }
    }

    /// Returns whether the store has taken a batch of this process. The node sends an empty one when it starts.
    pub(crate) fn has_committed(&self) -> bool {
        self.confirmed().is_some()
    }

    fn confirmed(&self) -> Option<Mark> {
        self.committer.get()?.confirmed()
    }

    async fn raise(&self, raises: Vec<String>) -> Results<()> {
        self.database.bounded(self.database.engine.script(raises.join("; "))).await?;
        Ok(vec![Ok(()); raises.len()])
    }

    /// Answers lookups from a store that has each confirmed batch. An empty table proves nothing in any other.
    async fn load(&self, committer: &Committer, lookups: Vec<Lookup>) -> Results<Found> {
        let confirmed = committer.confirmed();
        let began = Instant::now();
        let loading = self.database.engine.load(committer.writer.clone(), lookups.clone());
        let loaded = self.database.bounded(loading).await?;
        self.database.stats.loads.count(began.elapsed());
        if confirmed.is_none_or(|confirmed| loaded.position < confirmed.position) {
            // A batch finds out whether the store has gone back, or whether the read came from a standby.
            self.commits.ask(Write::default(), 0).await?;
            return Err(StoreError::Away("a read lacks the node's last batch; do reads go to a standby?".to_owned()));
        }
        let mut results = Vec::with_capacity(lookups.len());
        for (lookup, found) in lookups.iter().zip(loaded.found) {
            results.push(committer.check(&lookup.fencing_token).and(Ok(found)));
        }
        Ok(results)
    }

    /// Uses the store even if no shard does. So the node notices an outage, its end, and a restore.
    async fn probe_for_ever(&self, committer: &Committer) {
        loop {
            if committer.confirmed().is_none() || self.commits.outage(Duration::ZERO).is_some() {
                // The queue keeps the error.
                let _ = self.commits.ask(Write::default(), 0).await;
            }
            let era = self.condition.borrow().era;
            let fencing_token = Arc::new(FencingToken { shard: ModuleName::node(), token: String::new(), era });
            let probe = Lookup { fencing_token, key: Key::new(""), call: None };
            if matches!(self.loads.ask(probe, 0).await, Err(StoreError::Refused(_))) {
                // The tables may be gone.
                committer.distrust();
            }
            sleep(WATCH_INTERVAL).await;
        }
    }

    async fn report_for_ever(&self) {
        let mut marked = None;
        loop {
            sleep(WATCH_INTERVAL).await;
            let outage = self.commits.outage(WATCH_INTERVAL).or_else(|| self.loads.outage(WATCH_INTERVAL));
            self.condition.send_if_modified(|condition| {
                // A store that was never reached keeps its last error.
                if outage.is_none() && condition.id.is_none() {
                    return false;
                }
                let is_modified = condition.outage != outage;
                condition.outage = outage;
                is_modified
            });
            let confirmed = self.confirmed();
            if confirmed != marked {
                marked = confirmed;
                self.write_mark().await;
            }
        }
    }
}
