//! Opens the placement log at startup, creating the cluster if the store has none.

use std::{collections::VecDeque, net::SocketAddr, sync::Arc, time::Duration};

use outpost_core::{
    machine::{ClusterClock, ReadLease, clock},
    util::Opaque,
};
use outpost_credentials::{
    owner::{OwnerError, check_name, check_secret},
    secret::ClusterSecret,
};
use outpost_placement::{Command, KnownStore, Proposal, State, StoreLineage};
use outpost_proto::id::{Incarnation, NodeId};
use outpost_security::NodeTls;
use outpost_store::{
    condition::StoreIdentity,
    engine::StoreError,
    placement_log::{LeaseRow, LogPosition, LogTables, StoreOwner},
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{Instant, sleep},
};

use super::{
    LocalLog, Log, Shared, append,
    follow::{self, unreadable},
    peers::PeerConnections,
    replica::{Replica, random_id},
};
use crate::lease::table::LeaseTable;

/// Delay before retrying a request to the store.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Time for which an earlier process with the same name gets to respond, including the time to connect.
const NAMESAKE_TIMEOUT: Duration = Duration::from_secs(1);

/// Options for [`Log::open`].
#[derive(Debug)]
pub struct LogOptions {
    pub tables: LogTables,
    pub node: NodeId,
    pub cluster_name: String,
    pub secret: Option<ClusterSecret>,
    pub trust: NodeTls,
    pub clock: ClusterClock,
    pub lease: Duration,
    /// How long to wait for the store.
    pub timeout: Duration,
}

/// Error returned by [`Log::open`].
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(
        "failed to open the placement log in the store at {location}: {error}; check `store.url`, the credentials \
         (`store.password_file`) and that the database is running"
    )]
    Unreachable { location: String, error: StoreError },
    #[error(transparent)]
    OtherOwner(#[from] OwnerError),
}

impl LogOptions {
    /// Returns the owner that this node records in a new store.
    pub fn owner(&self) -> StoreOwner {
        let secret_id = self.secret.as_ref().map(|secret| secret.id().to_owned()).unwrap_or_default();
        StoreOwner { name: self.cluster_name.clone(), secret_id }
    }

    /// Checks that this node may use a store that has the given owner.
    pub fn check_owner(&self, StoreOwner { name, secret_id }: StoreOwner) -> Result<(), OwnerError> {
        let location = &self.tables.0.display_url;
        check_secret(location, &secret_id, self.secret.as_ref())?;
        check_name(location, &name, &self.cluster_name)
    }

    /// Sends a request until it succeeds or the deadline passes.
    pub async fn retry<T, F>(&self, deadline: Instant, request: impl Fn() -> F) -> Result<T, OpenError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let location = self.tables.0.display_url.clone();
        let mut reported = None;
        loop {
            let error = match request().await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            if matches!(error, StoreError::Rejected(_)) || Instant::now() >= deadline {
                return Err(OpenError::Unreachable { location, error });
            }
            if reported.as_ref() != Some(&error) {
                tracing::warn!(location, %error, "waiting for the store");
                reported = Some(error);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Creates a cluster, unless another node gets there first.
    async fn create(&self, identity: StoreIdentity) -> Result<(), StoreError> {
        let timeline = self.tables.timeline(&identity.instance).await?;
        let cluster = format!("{:032x}", rand::random::<u128>());
        let (position, snapshot) = self.first_snapshot(State::default(), cluster, identity, timeline)?;
        self.tables.create(&self.owner(), position, &snapshot).await
    }

    /// Returns the snapshot with which the log of a new cluster begins. `state` must not have a cluster ID.
    pub fn first_snapshot(
        &self,
        mut state: State,
        cluster: String,
        StoreIdentity { id, instance }: StoreIdentity,
        timeline: String,
    ) -> Result<(LogPosition, Vec<u8>), StoreError> {
        let lineage = StoreLineage { instance, ..StoreLineage::default() };
        state.store = KnownStore { id, lineage, timeline, ..KnownStore::default() };
        let proposal = Proposal::new(clock::wall(), self.node.to_string(), Command::CreateCluster { cluster });
        state.apply(state.index + 1, &proposal).expect("the state has no cluster");
        let replica = Replica { state: Arc::new(state), id: random_id() };
        Ok((replica.position(), replica.encode().map_err(unreadable)?))
    }
}

impl Log {
    /// Checks that the store belongs to this node's cluster, migrates its schema and reads the log.
    ///
    /// This must be called on the control threads. The log does not change until [`Log::spawn`] has been called.
    ///
    /// # Errors
    /// Returns an error if the store is unreachable for the timeout, or if it belongs to another cluster. In that case,
    /// nothing has been written to it.
    pub async fn open(options: LogOptions) -> Result<Self, OpenError> {
        let deadline = Instant::now() + options.timeout;
        let tables = &options.tables;
        let (is_taken_over, first_instance) = loop {
            let owner = options.retry(deadline, || tables.owner()).await?;
            let is_released = owner.as_ref().map(|owner| owner.name.is_empty());
            options.check_owner(owner.unwrap_or_default())?;
            let identity = options.retry(deadline, || tables.0.identify()).await?;
            if let Some(is_released) = is_released {
                break (is_released, identity.instance);
            }
            options.retry(deadline, || options.create(identity.clone())).await?;
        };
        let was_read_only = tables.0.engine.is_read_only();
        let (replica, _) = options.retry(deadline, || follow::load(tables)).await?;

        // The clock makes generations increase even if the log has forgotten the previous process.
        let previous = replica.state.nodes.get(&options.node).map_or(0, |record| record.generation);
        let me = Incarnation { node: options.node.clone(), generation: clock::wall().0.max(previous + 1) };
        let (proposals, queue) = mpsc::channel(append::MAX_QUEUED);
        Ok(Self(Opaque::new(Shared {
            owner: options.owner(),
            read_lease: Arc::new(ReadLease::new(options.tables.0.timeout)),
            tables: options.tables,
            lease_duration: options.lease,
            expiry: Arc::default(),
            detector: Mutex::default(),
            on_heartbeat: Notify::new(),
            on_lost_contact: Notify::new(),
            leases: Mutex::new(LeaseTable::new(me.clone(), options.lease)),
            leadership: watch::Sender::default(),
            silent: watch::Sender::default(),
            is_taken_over,
            first_instance,
            was_read_only,
            head: watch::Sender::default(),
            renew_now: Notify::new(),
            peers: PeerConnections::new(options.trust),
            cluster: watch::Sender::new(replica.state.cluster.clone()),
            states: watch::Sender::new(Arc::clone(&replica.state)),
            local: Mutex::new(LocalLog { replica, recent: VecDeque::new(), before_changes: Vec::new() }),
            proposals,
            queue: Mutex::new(Some(queue)),
            appended: watch::Sender::default(),
            clock: options.clock,
            clock_problem: watch::Sender::default(),
            changes: Default::default(),
            me,
        })))
    }

    /// Reads the leases of the other nodes, without renewing that of this one.
    pub async fn other_leases(&self) -> Result<Vec<LeaseRow>, StoreError> {
        let mut rows = self.0.tables.leases().await?.leases;
        rows.retain(|row| row.process.node != self.0.me.node);
        Ok(rows)
    }

    /// Returns the address of an earlier process with this node's name, if there is one that still responds.
    ///
    /// `own` is the address of this process, at which no other can be listening.
    pub async fn running_namesake(&self, own: SocketAddr) -> Option<SocketAddr> {
        let process = self.current_state().incarnation(&self.0.me.node)?;
        let rows = self.0.tables.leases().await.ok()?.leases;
        let address = rows.into_iter().find(|row| row.process == process)?.address.filter(|address| *address != own)?;
        let response = self.hello(address, &process.node, NAMESAKE_TIMEOUT).await?;
        (response.generation == process.generation).then_some(address)
    }
}
