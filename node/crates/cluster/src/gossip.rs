//! Runs the chitchat gossip protocol and derives the member list from its state.
//!
//! ```text
//! setters ─▶ local Member ─────┬─▶ chitchat ─▶ SyncTask ─▶ members
//! addresses ─▶ contact_peers ──┘       └─▶ other nodes, over UDP
//! ```
//!
//! Updates from other nodes are applied in [batches](refresh_interval). Liveness is refreshed every gossip round, and
//! load is refreshed every four rounds. A node normally gossips with [up to three others](crate::fanout) per round.
//! Lifecycle changes are more urgent, so they are pushed to up to 64 nodes.
//!
//! **Invariant:** there is exactly one member per node name. chitchat treats every process as a separate node and
//! considers a dead process alive until its failure detector fires, so this module hides older processes as soon as a
//! newer generation is seen.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

#[cfg(not(outpost_simulation))]
use chitchat::transport::UdpTransport;
use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, ListenerHandle, ProtocolVersion,
    spawn_chitchat, transport::Transport,
};
use futures_util::FutureExt as _;
use indexmap::IndexMap;
use outpost_core::{debug_fields, machine::NetworkSwitch};
use outpost_proto::{
    id::{ModuleName, NodeId},
    keys::gossip as keys,
};
use outpost_security::GossipKeys;
use rand::seq::{IteratorRandom, SliceRandom};
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, warn};

use crate::switched_transport::SwitchedTransport;
use crate::{
    InstanceReport, Lifecycle, Member, Members, NodeLoad,
    core::{self, MalformedValue, SizeError},
    fanout::{FanoutLimiter, LimitedTransport},
};
#[cfg(outpost_simulation)]
use outpost_core::machine::net::UdpTransport;

/// How long a dead node is remembered. This is limited so that dead nodes do not fill up the datagrams in a large
/// cluster.
const DEAD_NODE_GRACE_PERIOD: Duration = Duration::from_secs(15 * 60);
/// Number of gossip rounds for which a process is considered new.
const NEW_ROUNDS: u32 = 6;
/// Number of heartbeat intervals in the failure detector's sampling window.
const WINDOW: usize = 200;
/// Number of gossip rounds between load updates. Load changes too often to publish every change.
const LOAD_ROUNDS: u32 = 4;
/// Minimum interval between reads of chitchat's state.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
/// A cluster of this size rebuilds its member lists at most once per gossip round, and a larger one less often.
const NODES_PER_REFRESH_ROUND: u32 = 50;
/// Maximum number of nodes that a change is pushed to directly. The rest receive it through regular gossip.
const PUSH_MAX: usize = 64;
/// Like [`PUSH_MAX`], but for a node becoming ready. That is less urgent, and many nodes may be starting at once.
const READY_PUSH_MAX: usize = 16;
/// Maximum number of addresses contacted per round while the node has no live peers.
const MAX_CONTACTS_PER_ROUND: usize = 8;
/// Number of times a leave announcement is pushed, since datagrams are unacknowledged and can be lost.
const LEAVE_ROUNDS: usize = 3;
/// How long to wait for peers to respond to a push. The update itself is only sent in the third message of the
/// handshake.
const LEAVE_ROUND: Duration = Duration::from_millis(120);
/// Timeout for chitchat to shut down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum interval between warnings about malformed gossip.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// Configuration for [`Membership::start`].
#[derive(Debug, Clone)]
pub struct GossipOptions {
    pub node: NodeId,
    /// The cluster name. Nodes with a different cluster name are ignored.
    pub cluster: String,
    /// UDP address to listen on. The port must be nonzero, because other nodes connect to the same port over TCP.
    pub listen: SocketAddr,
    /// Addresses of the nodes that are running according to the store.
    pub peers: watch::Receiver<Vec<SocketAddr>>,
    /// Keys used to encrypt gossip, or `None` to gossip in plaintext.
    pub gossip_keys: Option<GossipKeys>,
    pub switch: Option<Arc<dyn NetworkSwitch>>,
    /// Duration of a gossip round.
    pub interval: Duration,
    /// Failure detector threshold. A node is declared dead after this many average heartbeat intervals without a
    /// heartbeat.
    pub phi: f64,
    /// Initial state of the local node. The `generation` and `address` must never change, and `alive` is ignored.
    pub own: Member,
}

/// Error returned by [`Membership::start`].
#[derive(Debug, thiserror::Error)]
pub enum GossipError {
    #[error("failed to bind gossip UDP socket to {listen}: {problem}; set `cluster.listen` to an unused local address")]
    Listen { listen: SocketAddr, problem: String },
    #[error(
        "cannot advertise {advertise} for gossip; set `cluster.advertise` to an address that other nodes can reach"
    )]
    Advertise { advertise: SocketAddr },
    #[error("cluster name is {bytes} bytes, which exceeds the limit of 255; set a shorter `cluster.name`")]
    ClusterName { bytes: usize },
    #[error(transparent)]
    SizeError(#[from] SizeError),
}

/// A handle to the local node's gossip tasks.
///
/// This type is cheap to clone. If the last clone is dropped without calling [`leave`](Self::leave), the node stops
/// gossiping and appears to its peers to have crashed.
#[derive(Clone)]
pub struct Membership {
    inner: Arc<Inner>,
}

struct Inner {
    /// Stops the background tasks. [`Membership::ended`] never completes once this token is cancelled.
    stop: CancellationToken,
    _stopped: DropGuard,
    /// Cancelled when the [`SyncTask`] exits for any reason.
    gone: CancellationToken,
    chitchat: Arc<ChitchatHandle>,
    limiter: FanoutLimiter,
    node: NodeId,
    own: Arc<watch::Sender<Member>>,
    members: watch::Receiver<Arc<Members>>,
    _tasks: JoinSet<()>,
}

#[cfg(not(outpost_simulation))]
fn encrypted_transport(gossip_keys: GossipKeys, config: &ChitchatConfig) -> Box<dyn Transport> {
    let own = config.chitchat_id.gossip_advertise_addr;
    Box::new(crate::transport::EncryptedTransport { gossip_keys, cluster: config.cluster_id.clone(), own })
}

/// Returns a plaintext transport, because gossip is not encrypted in the simulation.
#[cfg(outpost_simulation)]
fn encrypted_transport(_: GossipKeys, _: &ChitchatConfig) -> Box<dyn Transport> {
    Box::new(UdpTransport)
}

/// Binds the socket and starts gossiping the local node's initial state.
async fn start_chitchat(options: &GossipOptions, limiter: FanoutLimiter) -> Result<ChitchatHandle, GossipError> {
    let GossipOptions { node, cluster, own, .. } = options;
    let GossipOptions { listen, interval, phi, .. } = *options;
    if own.address.port() == 0 || own.address.ip().is_unspecified() {
        return Err(GossipError::Advertise { advertise: own.address });
    }
    if cluster.len() > 255 {
        return Err(GossipError::ClusterName { bytes: cluster.len() });
    }
    let pairs = core::encode(own)?;
    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new(node.as_str(), own.generation, own.address),
        cluster_id: cluster.clone(),
        gossip_interval: interval,
        listen_addr: listen,
        seed_nodes: Vec::new(), // `contact_peers` does this, with a list that can change
        failure_detector_config: FailureDetectorConfig {
            phi_threshold: phi,
            sampling_window_size: WINDOW,
            max_interval: interval * 10,
            initial_interval: interval,
            dead_node_grace_period: DEAD_NODE_GRACE_PERIOD,
        },
        marked_for_deletion_grace_period: DEAD_NODE_GRACE_PERIOD,
        catchup_callback: None,
        // In chitchat 0.13.0, the predicate filters `live_nodes_watcher`, which we only use as a change signal, but not
        // `live_nodes`. Without it, chitchat clones the state of every node in each round in which any value changes.
        extra_liveness_predicate: Some(Box::new(|_| false)),
        protocol_version: ProtocolVersion::V1,
    };
    let transport: Box<dyn Transport> = match options.gossip_keys.clone() {
        Some(gossip_keys) => encrypted_transport(gossip_keys, &config),
        None => Box::new(UdpTransport),
    };
    let transport = match options.switch.clone() {
        Some(switch) => Box::new(SwitchedTransport(transport, switch)),
        None => transport,
    };
    spawn_chitchat(config, pairs, &LimitedTransport { inner: transport, limiter })
        .await
        .map_err(|error| GossipError::Listen { listen, problem: error.root_cause().to_string() })
}

debug_fields!(Membership {});

impl Membership {
    /// Starts gossiping. The local node is in the member list by the time this returns.
    ///
    /// # Errors
    /// Returns an error if the listen or advertise address is unusable, or if the cluster name or the node's state is
    /// too large to gossip.
    pub async fn start(options: GossipOptions) -> Result<Self, GossipError> {
        let limiter = FanoutLimiter::default();
        let chitchat = Arc::new(start_chitchat(&options, limiter.clone()).await?);
        let GossipOptions { node, listen, peers, interval, own, .. } = options;

        let updates = Arc::new(Notify::new());
        // The callback runs under chitchat's lock, so all it does is wake the sync task. Load changes are skipped
        // because the task polls for them periodically.
        let listener = chitchat
            .with_chitchat(|chitchat| {
                let notify = updates.clone();
                chitchat.subscribe_event("", move |event| {
                    if event.key != keys::LOAD {
                        notify.notify_one();
                    }
                })
            })
            .await;

        let stop = CancellationToken::new();
        let gone = CancellationToken::new();
        let lifecycle = own.lifecycle;
        let own = Arc::new(watch::channel(own).0);
        let (members_tx, members) = watch::channel(Arc::new(Members::new()));
        let live = chitchat.with_chitchat(|chitchat| chitchat.live_nodes_watcher()).await;
        let mut run = SyncTask {
            chitchat: chitchat.clone(),
            limiter: limiter.clone(),
            node: node.clone(),
            own: own.clone(),
            pushed_lifecycle: lifecycle,
            members: members_tx,
            known: BTreeMap::new(),
            first_seen: IndexMap::new(),
            warnings: MalformedWarnings::default(),
            foreign: BTreeSet::new(),
            interval,
            _listener: listener,
            _gone: gone.clone().drop_guard(),
        };
        // Refresh once before returning, so that callers always find the local node in the member list.
        run.refresh_members(true).await;

        let mut tasks = JoinSet::new();
        tasks.spawn(stop.clone().run_until_cancelled_owned(run.run(updates, live)).map(drop));
        let contacting =
            contact_peers(chitchat.clone(), limiter.clone(), node.clone(), peers, members.clone(), interval);
        tasks.spawn(stop.clone().run_until_cancelled_owned(contacting).map(drop));
        debug!(node_id = %node, %listen, "gossip started");
        let inner = Inner {
            _stopped: stop.clone().drop_guard(),
            stop,
            gone,
            chitchat,
            limiter,
            node,
            own,
            members,
            _tasks: tasks,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Subscribes to the member list, which includes the local node.
    ///
    /// Dead members remain in the list for about 15 minutes, with `alive` set to `false`.
    pub fn members(&self) -> watch::Receiver<Arc<Members>> {
        self.inner.members.clone()
    }

    /// Publishes the node's lifecycle stage. Has no effect once the stage is `Leaving`.
    pub fn set_lifecycle(&self, lifecycle: Lifecycle) {
        self.inner.own.send_if_modified(|own| {
            let new = own.lifecycle != lifecycle && own.lifecycle != Lifecycle::Leaving;
            if new {
                own.lifecycle = lifecycle;
            }
            new
        });
    }

    /// Announces that this node is shutting down, so that its modules are moved to other nodes.
    pub fn set_shutting_down(&self) {
        self.inner.own.send_modify(|own| own.shutting_down = true);
        self.set_lifecycle(Lifecycle::Draining);
    }

    /// Updates the node's load. This is cheap, because the value is only published every few gossip rounds.
    pub fn set_load(&self, load: NodeLoad) {
        // Returning `false` avoids waking the sync task, which picks up the load on its next tick.
        self.inner.own.send_if_modified(|own| {
            own.load = load;
            false
        });
    }

    /// Publishes the health of the modules that are failing or stalled on this node.
    pub fn set_module_health(&self, module_health: BTreeMap<ModuleName, outpost_core::health::ModuleHealth>) {
        self.inner
            .own
            .send_if_modified(|own| std::mem::replace(&mut own.module_health, module_health) != own.module_health);
    }

    /// Publishes the health of this node's lease.
    pub fn set_lease(&self, lease: outpost_core::health::LeaseHealth) {
        self.inner.own.send_if_modified(|own| std::mem::replace(&mut own.lease, lease) != lease);
    }

    /// Publishes the call rate (per second) and size (in KiB) of each shard on this node.
    pub fn set_shard_loads(&self, loads: BTreeMap<ModuleName, (u32, u32)>) {
        self.inner.own.send_if_modified(|own| std::mem::replace(&mut own.shard_loads, loads) != own.shard_loads);
    }

    /// Publishes the module instances hosted on this node. Long instance errors are truncated.
    ///
    /// # Errors
    /// Returns a `SizeError` if the list is too large. As many instances as fit are still published.
    pub fn set_hosting(&self, mut hosting: BTreeMap<ModuleName, InstanceReport>) -> Result<(), SizeError> {
        let fitted = core::truncate_hosting(&mut hosting);
        self.update(|own| own.hosting = hosting).and(fitted)
    }

    /// Applies `change` to the local node's state and publishes the result.
    ///
    /// # Errors
    /// Returns a `SizeError` if the new state is too large, in which case the change is discarded.
    pub fn update(&self, change: impl FnOnce(&mut Member)) -> Result<(), SizeError> {
        let mut outcome = Ok(());
        self.inner.own.send_if_modified(|own| {
            let mut changed = own.clone();
            change(&mut changed);
            if changed == *own {
                return false;
            }
            outcome = core::encode(&changed).map(drop);
            if outcome.is_ok() {
                *own = changed;
            }
            outcome.is_ok()
        });
        outcome
    }

    /// Announces that this node is leaving and shuts down gossip.
    ///
    /// This normally takes less than half a second, and returns almost immediately if there are no peers. It can take
    /// up to 2 seconds longer if chitchat has to be aborted.
    ///
    /// Because datagrams are unacknowledged, the announcement is pushed three times, each time to up to 64 nodes. In
    /// larger clusters, the remaining nodes receive it through regular gossip. A node that misses it entirely falls
    /// back on the failure detector.
    ///
    /// # Cancel safety
    /// If the future is dropped, the node remains marked as leaving but continues to gossip.
    pub async fn leave(&self) {
        let Inner { chitchat, limiter, own, stop, node, members, .. } = &*self.inner;
        if stop.is_cancelled() {
            return;
        }
        // Update our own copy first, or the sync task could overwrite chitchat's value with the old lifecycle.
        own.send_modify(|own| own.lifecycle = Lifecycle::Leaving);
        chitchat
            .with_chitchat(|chitchat| {
                chitchat.self_node_state().set(keys::LIFECYCLE, core::lifecycle(Lifecycle::Leaving));
            })
            .await;
        let peers = peers(node, &members.borrow().clone());
        if !peers.is_empty() {
            let each = peers.len().min(PUSH_MAX);
            // Each round continues where the previous one stopped, which reaches more nodes in a large cluster.
            let mut turn = peers.iter().cycle();
            for _ in 0..LEAVE_ROUNDS {
                gossip_with(chitchat, limiter, turn.by_ref().take(each).copied());
                sleep(LEAVE_ROUND).await;
            }
        }
        stop.cancel();
        // This only fails if chitchat has already shut down.
        let _ = chitchat.initiate_shutdown();
        if timeout(SHUTDOWN_TIMEOUT, chitchat.termination_watcher()).await.is_err() {
            warn!(node_id = %node, "timed out waiting for gossip to shut down; aborting");
            chitchat.abort();
        }
        debug!(node_id = %node, notified_peers = peers.len(), "gossip stopped");
    }

    /// Waits for gossip to stop unexpectedly and returns the reason. Never completes after [`leave`](Self::leave).
    ///
    /// The process should exit when this happens, because its peers will consider it dead and it can no longer see
    /// them.
    pub fn ended(&self) -> impl Future<Output = String> + Send + use<> {
        let watcher = self.inner.chitchat.termination_watcher();
        let gone = self.inner.gone.clone();
        let stop = self.inner.stop.clone();
        async move {
            let reason = tokio::select! {
                result = watcher => match result {
                    Ok(()) => "the gossip server was shut down".to_owned(),
                    Err(error) => error.to_string(),
                },
                () = gone.cancelled() => "the membership task exited".to_owned(),
            };
            // Both tasks also stop during `leave`, which is not a failure.
            if stop.is_cancelled() {
                std::future::pending::<()>().await;
            }
            reason
        }
    }
}

/// Returns the addresses of all other nodes in random order, with live nodes first.
fn peers(node: &NodeId, members: &Members) -> Vec<SocketAddr> {
    let mut others: Vec<_> = members.iter().filter(|(name, _)| *name != node).collect();
    others.shuffle(&mut rand::rng());
    // Sort rather than filter, because a node that just joined is not considered alive yet but still needs the update.
    others.sort_by_key(|(_, member)| !member.alive);
    others.into_iter().map(|(_, member)| member.address).collect()
}

/// Starts a gossip handshake with each address, which exchanges updates in both directions.
fn gossip_with(chitchat: &ChitchatHandle, limiter: &FanoutLimiter, addresses: impl Iterator<Item = SocketAddr>) {
    for address in addresses {
        limiter.exempt(address);
        // This only fails if chitchat has stopped, which is reported by `ended`.
        let _ = chitchat.gossip(address);
    }
}

/// Periodically contacts the nodes that are running according to the store, but are not live members.
///
/// While the node has no live peers, several addresses are contacted every round. After that, a single address is
/// contacted every few rounds, which is enough to heal a partition.
async fn contact_peers(
    chitchat: Arc<ChitchatHandle>,
    limiter: FanoutLimiter,
    node: NodeId,
    mut addresses: watch::Receiver<Vec<SocketAddr>>,
    members: watch::Receiver<Arc<Members>>,
    interval: Duration,
) {
    loop {
        let known = Arc::clone(&members.borrow());
        let own = known.get(&node).map(|own| own.address);
        let others = known.iter().filter(|(name, member)| **name != node && member.alive);
        let live_peers: BTreeSet<SocketAddr> = others.map(|(_, member)| member.address).collect();
        let alone = live_peers.is_empty();
        let targets = {
            let all = addresses.borrow_and_update();
            let candidates =
                all.iter().copied().filter(|address| Some(*address) != own && !live_peers.contains(address));
            candidates.sample(&mut rand::rng(), if alone { MAX_CONTACTS_PER_ROUND } else { 1 })
        };
        gossip_with(&chitchat, &limiter, targets.into_iter());
        let pause = if alone { interval } else { interval * LOAD_ROUNDS };
        tokio::select! {
            () = sleep(pause) => {}
            Ok(()) = addresses.changed() => {}
        }
    }
}

/// Returns the minimum interval between rebuilds of the member list.
///
/// A rebuild takes time in proportion to the size of the cluster, and a larger cluster also has more updates. At a fixed
/// interval, an overloaded cluster would stay overloaded just from gossiping about its lost leases.
fn refresh_interval(round: Duration, nodes: usize) -> Duration {
    let scaled = round * nodes as u32 / NODES_PER_REFRESH_ROUND;
    scaled.clamp(MIN_INTERVAL.min(round / 4), round * LOAD_ROUNDS)
}

/// Cached state of a process, as last read from chitchat.
struct KnownProcess {
    /// chitchat's version of the state, which changes whenever a value does.
    version: (u64, u64),
    /// The decoded member, or `None` if its values are incomplete or invalid.
    member: Option<(NodeId, Arc<Member>)>,
}

/// Background task that publishes the local node's state to chitchat and rebuilds the member list from chitchat's
/// state.
struct SyncTask {
    chitchat: Arc<ChitchatHandle>,
    limiter: FanoutLimiter,
    node: NodeId,
    own: Arc<watch::Sender<Member>>,
    /// The lifecycle stage that was most recently pushed to peers.
    pushed_lifecycle: Lifecycle,
    members: watch::Sender<Arc<Members>>,
    /// All processes known to chitchat, cached so that each is only decoded when it changes.
    known: BTreeMap<ChitchatId, KnownProcess>,
    /// Time at which each known process was first seen.
    first_seen: IndexMap<ChitchatId, Instant>,
    warnings: MalformedWarnings,
    /// IDs of other clusters that have already been reported in a log message.
    foreign: BTreeSet<String>,
    interval: Duration,
    _listener: ListenerHandle,
    _gone: DropGuard,
}

impl SyncTask {
    async fn run(mut self, updates: Arc<Notify>, mut live: watch::Receiver<BTreeMap<ChitchatId, chitchat::NodeState>>) {
        let mut own = self.own.subscribe();
        let mut tick = interval(self.interval * LOAD_ROUNDS);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let (publish_local, with_load) = tokio::select! {
                _ = tick.tick() => (true, true),
                () = updates.notified() => (false, false),
                changed = live.changed() => match changed {
                    Ok(()) => (false, false),
                    Err(_) => return,
                },
                changed = own.changed() => match changed {
                    Ok(()) => (true, false),
                    Err(_) => return,
                },
            };
            // The refresh below covers any liveness change that has happened so far.
            live.mark_unchanged();
            if publish_local {
                self.publish_local(with_load).await;
            }
            self.refresh_members(with_load).await;
            sleep(refresh_interval(self.interval, self.known.len())).await;
        }
    }

    /// Writes the local node's current values to chitchat.
    async fn publish_local(&mut self, with_load: bool) {
        let own = &self.own;
        let outcome = self
            .chitchat
            .with_chitchat(|chitchat| {
                // Read the values under chitchat's lock, so that a stale snapshot cannot overwrite a newer value.
                let own = own.borrow().clone();
                core::encode(&own).map(|pairs| {
                    let state = chitchat.self_node_state();
                    let mut former: Vec<String> = state.key_values().map(|(key, _)| key.to_owned()).collect();
                    former.retain(|key| pairs.iter().all(|(current, _)| current != key));
                    for (key, value) in &pairs {
                        if with_load || key != keys::LOAD {
                            state.set(key, value);
                        }
                    }
                    // A split object may now need fewer keys. Empty the unused keys instead of deleting them, because a
                    // tombstone would force nodes that have been offline to resync from scratch.
                    for key in former {
                        state.set(key, core::EMPTY);
                    }
                    own.lifecycle
                })
            })
            .await;
        match outcome {
            Ok(lifecycle) if lifecycle != self.pushed_lifecycle => {
                self.pushed_lifecycle = lifecycle;
                let peers = peers(&self.node, &self.members.borrow().clone());
                let limit = if lifecycle == Lifecycle::Ready { READY_PUSH_MAX } else { PUSH_MAX };
                gossip_with(&self.chitchat, &self.limiter, peers.into_iter().take(limit));
            }
            Ok(_) => {}
            Err(error) => warn!(node_id = %self.node, %error, "failed to publish node state to gossip"),
        }
    }

    /// Rebuilds the member list from chitchat's current state and publishes it.
    ///
    /// If only load has changed, the list is not published unless `with_load` is set.
    async fn refresh_members(&mut self, with_load: bool) {
        let now = Instant::now();
        let known = &mut self.known;
        let warnings = &mut self.warnings;
        let alive: IndexMap<ChitchatId, u64> = self
            .chitchat
            .with_chitchat(|chitchat| {
                refresh(known, chitchat, |id, problem| warnings.add(now, id, &problem));
                let live = chitchat.live_nodes();
                live.filter_map(|id| Some((id.clone(), chitchat.node_state(id)?.heartbeat().into()))).collect()
            })
            .await;
        self.limiter.set_live_nodes(alive.len());
        let cluster = self.own.borrow().cluster.clone();
        self.first_seen.retain(|id, _| self.known.contains_key(id));
        for (id, known) in &mut self.known {
            let is_alive = alive.contains_key(id);
            let is_new = now - *self.first_seen.entry(id.clone()).or_insert(now) < self.interval * NEW_ROUNDS;
            if let Some((_, member)) = &mut known.member
                && (member.alive != is_alive || member.is_new != is_new)
            {
                let member = Arc::make_mut(member);
                member.alive = is_alive;
                member.is_new = is_new;
            }
        }
        let all = self.known.values().filter_map(|known| known.member.clone());
        let (members, foreign) = core::members(all, &cluster);
        for (node, member) in foreign {
            if member.alive && self.foreign.insert(member.cluster.clone()) {
                warn!(
                    node_id = %self.node, peer_node_id = %node, address = %member.address, cluster = member.cluster,
                    "ignoring gossip from a node in another cluster"
                );
            }
        }
        self.members.send_if_modified(|shown| {
            let same = if with_load { **shown == members } else { core::eq_ignoring_load(shown, &members) };
            if !same {
                debug!(members = members.len(), "members changed");
                *shown = Arc::new(members);
            }
            !same
        });
    }
}

/// Updates `known` from chitchat, decoding the processes that changed and removing the ones that expired.
fn refresh(
    known: &mut BTreeMap<ChitchatId, KnownProcess>,
    chitchat: &Chitchat,
    mut on_error: impl FnMut(&ChitchatId, MalformedValue),
) {
    let states = chitchat.node_states();
    known.retain(|id, _| states.contains_key(id));
    for (id, state) in states {
        let version = (state.max_version(), state.last_gc_version());
        if known.get(id).is_some_and(|known| known.version == version) {
            continue;
        }
        let parsed = core::name(&id.node_id, id.gossip_advertise_addr).and_then(|node| {
            let member = core::decode(id.generation_id, id.gossip_advertise_addr, state.key_values())?;
            Ok(member.map(|member| (node, Arc::new(member))))
        });
        let member = parsed.unwrap_or_else(|problem| {
            on_error(id, problem);
            None
        });
        known.insert(id.clone(), KnownProcess { version, member });
    }
}

/// Rate limiter for warnings about malformed gossip. Logs at most one warning per [`WARN_INTERVAL`].
#[derive(Default)]
struct MalformedWarnings {
    last: Option<Instant>,
    suppressed: u64,
}

impl MalformedWarnings {
    fn add(&mut self, now: Instant, id: &ChitchatId, problem: &MalformedValue) {
        if self.last.is_some_and(|last| now.duration_since(last) < WARN_INTERVAL) {
            self.suppressed += 1;
            return;
        }
        let suppressed = std::mem::take(&mut self.suppressed);
        self.last = Some(now);
        warn!(peer_node_id = ?id, error = %problem, suppressed, "ignoring node with malformed gossip state");
    }
}

#[cfg(test)]
mod tests;
