//! Starts and replaces diskless clusters, using the cluster record in the store.
//!
//! ```text
//!                   ┌─ missing or released ─────────────────────────▶ swap in a successor, and found it
//! read the record ──┼─ changes ─────────────────────────────────────▶ join the cluster that it names
//!                   └─ unchanged for a lease, and no leader responds ▶ swap in a successor, and found it
//! ```
//!
//! A running node writes heartbeats (see `heartbeat`). If it has no lease, it watches the record by the same rules, and
//! restarts once its cluster is gone. `tests/model/README.md` lists the rules and explains why each of them is needed.
//!
//! A node restarts instead of joining the successor in place, because its modules, routes and connections all assume
//! that the cluster ID never changes and that the log never goes back.
//!
//! **Invariant (INV-28):** a successor only starts once its predecessor can no longer serve durable modules or run jobs.

mod heartbeat;
mod silence;
mod takeover;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use outpost_cluster::Members;
use outpost_core::{
    config::Settings,
    machine::{StoreLease, Threads, clock},
};
use outpost_identity::secret::ClusterSecret;
use outpost_module::StartError;
use outpost_placement::State;
use outpost_proto::id::NodeId;
use outpost_raft::{
    Log,
    log::{Bootstrap, probe::LeaderProbe, timing::Timing},
};
use outpost_security::NodeTls;
use outpost_store::{
    cluster_record::{ClusterRecord, ClusterTable, Heartbeat, RecordVersion},
    database::StoreDatabase,
    engine::StoreError,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use heartbeat::HeartbeatWriter;
use silence::SilenceTimer;

/// Interval between reads of the record while the node has no lease.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Delay before retrying a request to the store during startup.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Timeout for releasing the record at shutdown.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason why a diskless node has to start over as a new member.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Eviction {
    #[error("the cluster has shut down or has been replaced by a successor")]
    Replaced,
    #[error("the cluster has lost a majority of its voters")]
    MajorityLost,
    #[error("the cluster has removed this node because it was unresponsive")]
    Removed,
    #[error(
        "the cluster is running, but this node cannot reach it at {0}; allow TCP and UDP between the nodes on that \
         port, and check that every node accepts the first entry of the other nodes' `cluster.secret`"
    )]
    Unreachable(String),
}

impl From<Eviction> for StartError {
    fn from(eviction: Eviction) -> Self {
        match eviction {
            // Another attempt would fail in the same way, so make the problem visible to whatever runs the node.
            Eviction::Unreachable(_) => Self::Cluster(eviction.to_string()),
            _ => Self::Evicted(eviction.to_string()),
        }
    }
}

/// The conclusion from one look at the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClusterStatus {
    /// Some node has written to the record since the last look.
    Running,
    /// The record has not changed, but the cluster has a leader that is granting leases.
    CutOff,
    /// The record has not changed for less than a lease.
    Unknown,
    Gone,
}

/// A diskless node's access to the cluster record.
#[derive(Debug)]
pub(crate) struct Succession {
    table: ClusterTable,
    probe: LeaderProbe,
    secret: ClusterSecret,
    name: String,
    node: NodeId,
    lease: Duration,
    start_timeout: Duration,
    /// Cancelled when a new node asks this one to make way for it.
    pub(super) takeover: CancellationToken,
    /// Whether this node has been ready to take over, and may therefore be holding requests.
    has_stood_by: AtomicBool,
}

impl Succession {
    /// Connects to the store, checks that it belongs to this node's cluster, and then migrates its schema.
    ///
    /// Returns `None` if the node is not diskless.
    ///
    /// # Errors
    /// Returns an error if the store belongs to another cluster, in which case nothing has been written to it, or if it
    /// is unreachable for `node.start_timeout`.
    pub(super) async fn open(
        settings: &Settings,
        name: &str,
        database: Option<&Arc<StoreDatabase>>,
        trust: &NodeTls,
        workers: &Threads,
    ) -> Result<Option<Self>, StartError> {
        if !settings.is_diskless() {
            return Ok(None);
        }
        let secret = settings.cluster.secret().expect("a diskless node has a valid secret");
        let database = database.expect("a diskless node always opens its database");
        let succession = Self {
            table: ClusterTable(Arc::clone(database)),
            probe: LeaderProbe::new(trust.clone(), name, &settings.node.name),
            secret,
            name: name.to_owned(),
            node: settings.node.name.clone(),
            lease: settings.cluster.lease_duration.get(),
            start_timeout: settings.node.start_timeout.get(),
            takeover: CancellationToken::new(),
            has_stood_by: AtomicBool::new(false),
        };
        let table = &succession.table;
        // Schema statements share a connection with the modules, so it should be driven by their threads.
        if succession.retry(|| workers.around(table.exists())).await?
            && let Some(record) = succession.retry(|| table.read()).await?
        {
            succession.check_owner(&record)?;
        }
        succession.retry(|| workers.around(table.create())).await?;
        Ok(Some(succession))
    }

    /// Sends a request until it succeeds, for up to `node.start_timeout`.
    async fn retry<T, F>(&self, request: impl Fn() -> F) -> Result<T, StartError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let deadline = Instant::now() + self.start_timeout;
        let mut reported = None;
        loop {
            let error = match request().await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let location = &self.table.0.display_url;
            if error == StoreError::Obsolete {
                return Err(StartError::Store(format!("{location}: {error}")));
            }
            if matches!(error, StoreError::Rejected(_)) || Instant::now() >= deadline {
                return Err(StartError::Cluster(format!(
                    "failed to access the cluster record in the store at {location}: {error}; check `store.url`, the \
                     credentials and that the database is running"
                )));
            }
            if reported.as_ref() != Some(&error) {
                tracing::warn!(location, %error, "waiting for the store");
                reported = Some(error);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    fn check_owner(&self, record: &ClusterRecord) -> Result<(), StartError> {
        let ClusterRecord { name, secret_id, .. } = record;
        let location = &self.table.0.display_url;
        if !secret_id.is_empty() && !self.secret.accepts(secret_id) {
            return Err(StartError::Store(format!(
                "the store at {location} belongs to a cluster with a different `cluster.secret` (secret ID {secret_id}, \
                 but this node has {}); use that cluster's secret, or another database or `store.schema`. If the \
                 secret is lost or the database is a copy, see \"Taking over a database\" in docs/deployment.md",
                self.secret.id()
            )));
        }
        if !secret_id.is_empty() && *name != self.name {
            return Err(StartError::Store(format!(
                "the store at {location} belongs to cluster `{name}`, but this node is configured for `{}`; set \
                 `cluster.name = \"{name}\"` if the application was renamed, or use another database or `store.schema`",
                self.name
            )));
        }
        Ok(())
    }

    /// Waits until there is a cluster to join, or until this node has founded one.
    ///
    /// Returns the outcome along with the addresses of the cluster's nodes. `address` is this node's own.
    ///
    /// # Cancel safety
    /// If the future is dropped, the node may have founded a cluster that never starts. It is replaced after a lease.
    pub(super) async fn find_cluster(&self, address: SocketAddr) -> Result<(Bootstrap, Vec<SocketAddr>), StartError> {
        let mut timer = SilenceTimer::default();
        let mut cut_off_since = None;
        let mut is_reported = false;
        loop {
            // If the store was unreachable, the timer sees the gap between two reads and starts over.
            let record = self.retry(|| self.table.read()).await?;
            let mut version = RecordVersion::default();
            if let Some(record) = record {
                self.check_owner(&record)?;
                match self.assess(&record, &mut timer).await {
                    ClusterStatus::Gone => version = record.version,
                    ClusterStatus::Running => {
                        self.check_peers(&record, address).await?;
                        let bootstrap = Bootstrap::Join { cluster: record.version.cluster, copied: record.state_index };
                        return Ok((bootstrap, record.addresses));
                    }
                    ClusterStatus::CutOff
                        if cut_off_since.get_or_insert_with(Instant::now).elapsed() >= self.start_timeout =>
                    {
                        return Err(self.cut_off_error(&record));
                    }
                    ClusterStatus::CutOff | ClusterStatus::Unknown => {
                        if !std::mem::replace(&mut is_reported, true) {
                            tracing::info!(timeout = ?self.lease.max(record.lease), "waiting for a heartbeat from the cluster");
                        }
                        sleep(POLL_INTERVAL).await;
                        continue;
                    }
                }
            }
            if let Some(state) = self.found(&version, address).await? {
                return Ok((Bootstrap::Found(state), Vec::new()));
            }
        }
    }

    /// Checks that joining the record's cluster can succeed, and won't disrupt it.
    async fn check_peers(&self, record: &ClusterRecord, own: SocketAddr) -> Result<(), StartError> {
        let others: Vec<SocketAddr> = record.addresses.iter().copied().filter(|address| *address != own).collect();
        let deadline = Instant::now() + self.lease;
        loop {
            let names = self.probe.responders(&others).await;
            if names.is_empty() && self.has_stood_by.load(Relaxed) {
                return Err(StartError::Evicted("another node has taken over first".to_owned()));
            }
            // Peers would stop talking to the other process as soon as they heard of this one, even if it is the leader.
            if !names.iter().any(|name| name == self.node.as_str()) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(StartError::Cluster(format!(
                    "a node named `{}` is already running in this cluster; give each node a unique `node.name`, or \
                     remove that setting to have one generated",
                    self.node
                )));
            }
            sleep(RETRY_DELAY).await;
        }
    }

    fn cut_off_error(&self, record: &ClusterRecord) -> StartError {
        StartError::Cluster(format!(
            "the cluster is running at {}, but is not writing to the store at {}; check that its nodes can reach the \
             database, and that `store.url` doesn't point to a copy",
            list(&record.addresses),
            self.table.0.display_url
        ))
    }

    /// Founds the successor of the record's cluster. Returns `None` if the record is no longer at `version`.
    async fn found(&self, version: &RecordVersion, address: SocketAddr) -> Result<Option<Arc<State>>, StartError> {
        let predecessor = if version.cluster.is_empty() {
            Some(State::default())
        } else {
            self.retry(|| self.table.read_state(version)).await?
        };
        let Some(predecessor) = predecessor else { return Ok(None) };
        let cluster = format!("{:032x}", rand::random::<u128>());
        let state = Arc::new(predecessor.successor(&cluster, &self.node, clock::wall()));
        let heartbeat = self.heartbeat(self.lease, vec![address]);
        if !self.retry(|| self.table.swap(version, &heartbeat, Arc::clone(&state))).await? {
            // If a response was lost, the record may contain the result of an earlier attempt.
            let record = self.retry(|| self.table.read()).await?;
            if !record.is_some_and(|record| record.version.cluster == cluster && !record.is_released) {
                return Ok(None);
            }
        }
        tracing::info!(cluster, era = state.era, "founded cluster");
        Ok(Some(state))
    }

    fn heartbeat(&self, lease: Duration, addresses: Vec<SocketAddr>) -> Heartbeat {
        Heartbeat { name: self.name.clone(), secret_id: self.secret.id().to_owned(), lease, addresses }
    }

    /// Determines the status of the record's cluster. `record` must have just been read.
    async fn assess(&self, record: &ClusterRecord, timer: &mut SilenceTimer) -> ClusterStatus {
        if record.is_released {
            return ClusterStatus::Gone;
        }
        let lease = self.lease.max(record.lease);
        let Some(silence) = timer.observe(&record.version, lease, Instant::now()) else {
            return ClusterStatus::Running;
        };
        // A cluster that has lost the store keeps serving the modules that don't need it, so it must not be replaced.
        if silence >= lease / 4 && self.probe.has_leader(&record.version.cluster, &record.addresses).await {
            timer.restart(Instant::now());
            return ClusterStatus::CutOff;
        }
        if silence >= lease { ClusterStatus::Gone } else { ClusterStatus::Unknown }
    }

    /// Writes heartbeats until this node is evicted from its cluster.
    ///
    /// `is_isolated` is set for as long as the cluster is running without this node.
    pub(super) async fn run(
        &self,
        log: &Log,
        members: watch::Receiver<Arc<Members>>,
        store_lease: Arc<StoreLease>,
        is_isolated: &AtomicBool,
    ) -> Eviction {
        let heartbeat = self.heartbeat(self.lease, Vec::new());
        let writer = HeartbeatWriter { table: &self.table, log, members, store_lease, heartbeat };
        tokio::select! {
            () = writer.run() => Eviction::Replaced,
            eviction = self.watch_record(log, is_isolated) => eviction,
            never = self.watch_for_takeover(log) => match never {},
        }
    }

    /// Watches the record whenever this node's lease is not being renewed.
    async fn watch_record(&self, log: &Log, is_isolated: &AtomicBool) -> Eviction {
        let cluster = log.cluster().borrow().clone();
        let grants = log.grants();
        let mut timer = SilenceTimer::default();
        let mut running_since = None;
        loop {
            sleep(POLL_INTERVAL).await;
            let last_grant = *grants.borrow();
            if last_grant.is_some_and(|at| at.elapsed() < self.lease / 4) {
                timer = SilenceTimer::default();
                running_since = None;
                is_isolated.store(false, Relaxed);
                continue;
            }
            if last_grant.is_some() && !log.current_state().nodes.contains_key(&self.node) {
                return Eviction::Removed;
            }
            let Ok(Some(record)) = self.table.read().await else {
                running_since = None;
                sleep(RETRY_DELAY).await;
                continue;
            };
            if record.version.cluster != cluster || record.is_released {
                return Eviction::Replaced;
            }
            match self.assess(&record, &mut timer).await {
                // Release the record before restarting, so that the next process doesn't have to wait for another lease.
                ClusterStatus::Gone if self.table.release(&record.version).await == Ok(true) => {
                    tracing::warn!(
                        status = log.status(),
                        "no node has written a heartbeat to the store for a whole lease"
                    );
                    return Eviction::MajorityLost;
                }
                ClusterStatus::Running => {
                    let isolated_for = running_since.get_or_insert_with(Instant::now).elapsed();
                    // The first heartbeats may be this node's own, or may fall into an election.
                    is_isolated.store(isolated_for >= self.lease / 2, Relaxed);
                    if isolated_for >= Timing::evict_after(self.lease) {
                        return Eviction::Unreachable(list(&record.addresses));
                    }
                }
                ClusterStatus::Gone | ClusterStatus::CutOff | ClusterStatus::Unknown => {}
            }
        }
    }

    /// Releases the record if every node has left, so that the next node to start doesn't have to wait.
    pub(super) async fn release_if_closed(&self, state: Arc<State>) {
        if !state.is_closed {
            return;
        }
        let heartbeat = self.heartbeat(self.lease, Vec::new());
        if !matches!(timeout(RELEASE_TIMEOUT, self.table.copy(&heartbeat, state)).await, Ok(Ok(_))) {
            tracing::warn!(
                "failed to release the cluster record; the next start may wait for `cluster.lease_duration`"
            );
        }
    }
}

/// Keeps a node that is not diskless, such as one whose secret is missing, away from a diskless cluster's data.
///
/// Store errors are ignored, since such a node must be able to start during an outage. The fence still protects the data.
pub(super) async fn check_unclaimed(database: &Arc<StoreDatabase>) -> Result<(), StartError> {
    let Ok(Some(name)) = ClusterTable(Arc::clone(database)).owner().await else { return Ok(()) };
    Err(StartError::Store(format!(
        "the store at {} belongs to the diskless cluster `{name}`; set `cluster.secret` and remove `node.data_dir` to \
         join it, or use another database. See also \"Taking over a database\" in docs/deployment.md",
        database.display_url
    )))
}

fn list(addresses: &[SocketAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
