//! Runs chitchat, the gossip library, and turns what it knows into members.
//!
//! ```text
//! setters ─▶ own: this node's values ─┬─▶ chitchat ─▶ Run ─┬─▶ members
//! seeds ───▶ introduce: greets seeds ─┘     │              ├─▶ superseded
//!                                           │              └─▶ copied
//!                                           └─▶ other nodes, by UDP
//! ```
//!
//! Values of other nodes are seen when they arrive, deaths once a gossip round, and load once in four rounds. chitchat
//! sends a change to three nodes a round. A change of the lifecycle is pushed to up to 64 nodes at once.
//!
//! **Invariant:** there is one member for each name. chitchat takes each process of a name for a node of its own, and calls
//! a dead process alive until its silence is long enough. Here the newest generation hides the others as soon as it is
//! known.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, ListenerHandle, ProtocolVersion,
    spawn_chitchat, transport::Transport,
};
use futures_util::{FutureExt as _, future::join};
use outpost_proto::{
    id::{ModuleName, NodeId},
    keys::gossip as keys,
};
use rand::seq::{IteratorRandom, SliceRandom};
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, error, info, warn};

use super::{
    InstanceReport, Lifecycle, Load, Member, Members,
    core::{self, MalformedValue, SizeError},
    discovery::Seeds,
    rival::Rival,
};
use crate::{
    machine::{Switch, SwitchedTransport, UdpTransport},
    security::GossipKeys,
    util::first_value,
};

/// The time for which a dead node is remembered. If it were longer, dead nodes would fill the datagrams of large clusters.
const GRACE: Duration = Duration::from_secs(15 * 60);
/// The gossip rounds for which a process counts as new.
const NEW_ROUNDS: u32 = 6;
/// The most intervals that the failure detector considers.
const WINDOW: usize = 200;
/// The gossip rounds between two reports of the load, which changes all the time.
const LOAD_ROUNDS: u32 = 4;
/// The shortest time between two looks at what chitchat knows.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
/// The most nodes that a change is pushed to at once. Other nodes learn the change from these.
const PUSH_MAX: usize = 64;
/// The most seeds that a node greets at once while it is alone.
const GREET_MAX: usize = 8;
/// The number of times that a leave is pushed: datagrams get lost, and nobody confirms them.
const LEAVE_ROUNDS: usize = 3;
/// The time that a peer has to answer a push. The news itself goes out with the reply to that answer.
const LEAVE_ROUND: Duration = Duration::from_millis(120);
/// The time that chitchat has to end.
const END_LIMIT: Duration = Duration::from_secs(2);
/// The shortest time between two warnings of malformed gossip.
const COMPLAIN_EVERY: Duration = Duration::from_secs(10);

/// The options of gossip.
#[derive(Debug, Clone)]
pub(crate) struct Options {
    pub(crate) node: NodeId,
    /// The name of the cluster. Nodes with another one are ignored.
    pub(crate) cluster: String,
    /// The UDP address to listen on. Its port is not 0, since other nodes connect to the same port by TCP.
    pub(crate) listen: SocketAddr,
    pub(crate) seeds: Seeds,
    /// The addresses at which this node last saw other nodes.
    pub(crate) remembered: Vec<SocketAddr>,
    /// The keys that encrypt gossip; `None` for plain gossip.
    pub(crate) seal: Option<GossipKeys>,
    pub(crate) switch: Option<Arc<dyn Switch>>,
    /// The length of a gossip round.
    pub(crate) interval: Duration,
    /// The number of usual intervals without a sign of life after which a node is dead.
    pub(crate) phi: f64,
    /// The first description of this node. Its `generation` and its `address`, which other nodes see, never change. Its
    /// `alive` has no meaning.
    pub(crate) own: Member,
}

/// The reason why gossip can't start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GossipError {
    #[error(
        "can't listen for gossip on {listen} by UDP: {problem}; set `cluster.listen` to a free address of this machine"
    )]
    Listen { listen: SocketAddr, problem: String },
    #[error("{advertise} is no address that others can send gossip to; set `cluster.advertise`")]
    Advertise { advertise: SocketAddr },
    #[error("the cluster's name has {bytes} bytes, and 255 are the most; set a shorter `cluster.name`")]
    ClusterName { bytes: usize },
    #[error(transparent)]
    SizeError(#[from] SizeError),
}

/// A node's part in gossip. Cheap to clone. When the last clone is dropped without [`leave`](Self::leave), the node falls
/// silent, as if it had crashed.
#[derive(Clone)]
pub(crate) struct Membership {
    inner: Arc<Inner>,
}

struct Inner {
    /// Ends the tasks. [`Membership::ended`] reports nothing once this token is cancelled.
    stop: CancellationToken,
    _stopped: DropGuard,
    /// Cancelled when the task of [`Run`] is gone, for whatever reason.
    gone: CancellationToken,
    chitchat: Arc<ChitchatHandle>,
    node: NodeId,
    own: Arc<watch::Sender<Member>>,
    members: watch::Receiver<Arc<Members>>,
    /// The addresses of the seeds; `None` without seeds.
    seeds: Option<watch::Receiver<Vec<SocketAddr>>>,
    superseded: watch::Receiver<Option<u64>>,
    copied: watch::Receiver<Option<SocketAddr>>,
    _tasks: JoinSet<()>,
}

#[cfg(not(outpost_simulation))]
fn sealing(seal: GossipKeys, config: &ChitchatConfig) -> Box<dyn Transport> {
    let own = config.chitchat_id.gossip_advertise_addr;
    Box::new(super::transport::SealedTransport { seal, cluster: config.cluster_id.clone(), own })
}

/// A simulated machine sends gossip unencrypted.
#[cfg(outpost_simulation)]
fn sealing(_: GossipKeys, _: &ChitchatConfig) -> Box<dyn Transport> {
    Box::new(UdpTransport)
}

/// Opens the socket, and begins to gossip this node's first description.
async fn start_chitchat(options: &Options) -> Result<ChitchatHandle, GossipError> {
    let Options { node, cluster, own, .. } = options;
    let Options { listen, interval, phi, .. } = *options;
    if own.address.port() == 0 || own.address.ip().is_unspecified() {
        return Err(GossipError::Advertise { advertise: own.address });
    }
    if cluster.len() > 255 {
        return Err(GossipError::ClusterName { bytes: cluster.len() });
    }
    let words = core::encode(own)?;
    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new(node.as_str(), own.generation, own.address),
        cluster_id: cluster.clone(),
        gossip_interval: interval,
        listen_addr: listen,
        seed_nodes: Vec::new(), // `Seeds` finds them, and `introduce` greets them
        failure_detector_config: FailureDetectorConfig {
            phi_threshold: phi,
            sampling_window_size: WINDOW,
            max_interval: interval * 10,
            initial_interval: interval,
            dead_node_grace_period: GRACE,
        },
        marked_for_deletion_grace_period: GRACE,
        catchup_callback: None,
        extra_liveness_predicate: None,
        protocol_version: ProtocolVersion::V1,
    };
    let transport: Box<dyn Transport> = match options.seal.clone() {
        Some(seal) => sealing(seal, &config),
        None => Box::new(UdpTransport),
    };
    let transport = match options.switch.clone() {
        Some(switch) => Box::new(SwitchedTransport(transport, switch)),
        None => transport,
    };
    spawn_chitchat(config, words, &*transport)
        .await
        .map_err(|error| GossipError::Listen { listen, problem: error.root_cause().to_string() })
}

debug_fields!(Membership {});

impl Membership {
    /// Starts gossip. The members include this node at once.
    ///
    /// # Errors
    /// An address that can't be used, or a description that is larger than gossip can carry.
    pub(crate) async fn start(options: Options) -> Result<Self, GossipError> {
        let chitchat = Arc::new(start_chitchat(&options).await?);
        let Options { node, listen, seeds, remembered, interval, phi, own, .. } = options;

        let news = Arc::new(Notify::new());
        // This runs under chitchat's lock, so it only wakes the task. The task looks at the load in its own time.
        let listener = chitchat
            .with_chitchat(|chitchat| {
                let bell = news.clone();
                chitchat.subscribe_event("", move |event| {
                    if event.key != keys::LOAD {
                        bell.notify_one();
                    }
                })
            })
            .await;

        let stop = CancellationToken::new();
        let gone = CancellationToken::new();
        let lifecycle = own.lifecycle;
        let own = Arc::new(watch::channel(own).0);
        let (members_tx, members) = watch::channel(Arc::new(Members::new()));
        let (superseded_tx, superseded) = watch::channel(None);
        let (copied_tx, copied) = watch::channel(None);
        let live = chitchat.with_chitchat(|chitchat| chitchat.live_nodes_watcher()).await;
        let mut run = Run {
            chitchat: chitchat.clone(),
            node: node.clone(),
            own: own.clone(),
            told: lifecycle,
            members: members_tx,
            superseded: superseded_tx,
            copied: copied_tx,
            known: BTreeMap::new(),
            rivals: BTreeMap::new(),
            first_seen: BTreeMap::new(),
            rival_timeout: interval.mul_f64(phi) * 2,
            complaints: Complaints::default(),
            strangers: BTreeSet::new(),
            interval,
            _listener: listener,
            _gone: gone.clone().drop_guard(),
        };
        run.look(true).await;

        let mut tasks = JoinSet::new();
        tasks.spawn(stop.clone().run_until_cancelled_owned(run.run(news, live)).map(drop));
        let mut sought = None;
        if !seeds.is_empty() || !remembered.is_empty() {
            let (found, addresses) = watch::channel(Vec::new());
            sought = (!seeds.is_empty()).then(|| addresses.clone());
            let greeting = introduce(chitchat.clone(), node.clone(), addresses, remembered, members.clone(), interval);
            tasks.spawn(stop.clone().run_until_cancelled_owned(join(seeds.watch(found), greeting)).map(drop));
        }
        info!(node_id = %node, %listen, "gossip started");
        let inner = Inner {
            _stopped: stop.clone().drop_guard(),
            stop,
            gone,
            chitchat,
            node,
            own,
            members,
            seeds: sought,
            superseded,
            copied,
            _tasks: tasks,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the members, this node included. Dead members stay for about 15 minutes, with `alive` false.
    pub(crate) fn members(&self) -> watch::Receiver<Arc<Members>> {
        self.inner.members.clone()
    }

    /// Returns the addresses of this node's seeds as they are found, or `None` without seeds.
    pub(crate) fn seeds(&self) -> Option<watch::Receiver<Vec<SocketAddr>>> {
        self.inner.seeds.clone()
    }

    /// Reports the stage in this node's life. `Leaving` is final.
    pub(crate) fn set_lifecycle(&self, lifecycle: Lifecycle) {
        self.inner.own.send_if_modified(|own| {
            let new = own.lifecycle != lifecycle && own.lifecycle != Lifecycle::Leaving;
            if new {
                own.lifecycle = lifecycle;
            }
            new
        });
    }

    /// Reports that this node's process was told to end, so that other nodes take over its modules.
    pub(crate) fn set_ends(&self) {
        self.inner.own.send_modify(|own| own.ends = true);
        self.set_lifecycle(Lifecycle::Draining);
    }

    /// Reports the load of this node. Cheap: other nodes receive it every few rounds.
    pub(crate) fn set_load(&self, load: Load) {
        // The task is not woken either. It looks at the load in its own time.
        self.inner.own.send_if_modified(|own| {
            own.load = load;
            false
        });
    }

    /// Reports the modules that fail or stall on this node.
    pub(crate) fn set_troubles(&self, troubles: BTreeMap<ModuleName, super::Trouble>) {
        self.inner.own.send_if_modified(|own| std::mem::replace(&mut own.troubles, troubles) != own.troubles);
    }

    /// Reports the health of this node's lease.
    pub(crate) fn set_lease(&self, lease: super::LeaseHealth) {
        self.inner.own.send_if_modified(|own| std::mem::replace(&mut own.lease, lease) != lease);
    }

    /// Reports the calls a second and the KiB of this node's shards.
    pub(crate) fn set_shard_loads(&self, loads: BTreeMap<ModuleName, (u32, u32)>) {
        self.inner.own.send_if_modified(|own| std::mem::replace(&mut own.shard_loads, loads) != own.shard_loads);
    }

    /// Reports the modules that this node hosts. Errors of instances are shortened.
    ///
    /// # Errors
    /// [`SizeError`]. Other nodes hear of as many modules as fit then.
    pub(crate) fn set_hosting(&self, mut hosting: BTreeMap<ModuleName, InstanceReport>) -> Result<(), SizeError> {
        let fitted = core::fit(&mut hosting);
        self.update(|own| own.hosting = hosting).and(fitted)
    }

    /// Changes the description of this node.
    ///
    /// # Errors
    /// [`SizeError`]. Other nodes keep the old description then.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Member)) -> Result<(), SizeError> {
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

    /// Tells the other nodes that this node leaves, and ends gossip. Takes less than half a second, and next to no time
    /// without other nodes. If chitchat does not end by itself, this takes up to 2 seconds more.
    ///
    /// The news goes out in three rounds, each to up to 64 nodes, since datagrams get lost and nobody confirms them. In
    /// larger clusters the other nodes learn it from these. A node that the news never reaches notices the silence.
    ///
    /// # Cancel safety
    /// If the future is dropped, the node has reported that it leaves, and continues to gossip.
    pub(crate) async fn leave(&self) {
        let Inner { chitchat, own, stop, node, members, .. } = &*self.inner;
        if stop.is_cancelled() {
            return;
        }
        // The lifecycle is set here first, so that the task does not overwrite it later.
        own.send_modify(|own| own.lifecycle = Lifecycle::Leaving);
        chitchat
            .with_chitchat(|chitchat| {
                chitchat.self_node_state().set(keys::LIFECYCLE, core::lifecycle(Lifecycle::Leaving));
            })
            .await;
        let peers = peers(node, &members.borrow().clone());
        if !peers.is_empty() {
            let each = peers.len().min(PUSH_MAX);
            let mut turn = peers.iter().cycle();
            for _ in 0..LEAVE_ROUNDS {
                greet(chitchat, turn.by_ref().take(each).copied());
                sleep(LEAVE_ROUND).await;
            }
        }
        stop.cancel();
        // This fails only if chitchat has ended already.
        let _ = chitchat.initiate_shutdown();
        if timeout(END_LIMIT, chitchat.termination_watcher()).await.is_err() {
            warn!(node_id = %node, "gossip does not end; it is cut off");
            chitchat.abort();
        }
        info!(node_id = %node, notified_peers = peers.len(), "gossip ended");
    }

    /// Waits until gossip has ended without [`leave`](Self::leave), and returns the reason. The process should end then:
    /// other nodes take it for dead, and it sees none of them.
    pub(crate) fn ended(&self) -> impl Future<Output = String> + Send + use<> {
        let watcher = self.inner.chitchat.termination_watcher();
        let gone = self.inner.gone.clone();
        let stop = self.inner.stop.clone();
        async move {
            let reason = tokio::select! {
                result = watcher => match result {
                    Ok(()) => "it was shut down".to_owned(),
                    Err(error) => error.to_string(),
                },
                () = gone.cancelled() => "the view of the members is gone".to_owned(),
            };
            if stop.is_cancelled() {
                std::future::pending::<()>().await;
            }
            reason
        }
    }

    /// Waits until another live process of this node's name has a higher generation, and returns that generation. From then
    /// on this process is not the node. If both have one generation, the process with the higher address yields.
    pub(crate) fn superseded(&self) -> impl Future<Output = u64> + Send + use<> {
        first_value(self.inner.superseded.clone())
    }

    /// Waits until it is clear that this node runs on a copy of a data directory whose own process runs, too. Returns the
    /// address of that process.
    pub(crate) fn copied(&self) -> impl Future<Output = SocketAddr> + Send + use<> {
        first_value(self.inner.copied.clone())
    }
}

/// Returns the addresses of all other nodes in random order, those that seem alive first.
fn peers(node: &NodeId, members: &Members) -> Vec<SocketAddr> {
    let mut others: Vec<_> = members.iter().filter(|(name, _)| *name != node).collect();
    others.shuffle(&mut rand::rng());
    // A node that joined a moment ago does not count as alive yet, but needs the news, too.
    others.sort_by_key(|(_, member)| !member.alive);
    others.into_iter().map(|(_, member)| member.address).collect()
}

/// Begins an exchange with each of `addresses`. Both sides receive what is new to them.
fn greet(chitchat: &ChitchatHandle, addresses: impl Iterator<Item = SocketAddr>) {
    for address in addresses {
        // This fails only if chitchat has ended, which `ended` reports.
        let _ = chitchat.gossip(address);
    }
}

/// Greets seeds and former members. While this node is alone, it greets several at once. Later it greets one at a time that
/// is no live member.
async fn introduce(
    chitchat: Arc<ChitchatHandle>,
    node: NodeId,
    mut seeds: watch::Receiver<Vec<SocketAddr>>,
    remembered: Vec<SocketAddr>,
    members: watch::Receiver<Arc<Members>>,
    interval: Duration,
) {
    loop {
        let known = Arc::clone(&members.borrow());
        let own = known.get(&node).map(|own| own.address);
        let others = known.iter().filter(|(name, member)| **name != node && member.alive);
        let company: BTreeSet<SocketAddr> = others.map(|(_, member)| member.address).collect();
        let alone = company.is_empty();
        let strangers = {
            let seeds = seeds.borrow_and_update();
            let all: BTreeSet<SocketAddr> = seeds.iter().chain(&remembered).copied().collect();
            let strangers = all.into_iter().filter(|seed| Some(*seed) != own && !company.contains(seed));
            strangers.sample(&mut rand::rng(), if alone { GREET_MAX } else { 1 })
        };
        greet(&chitchat, strangers.into_iter());
        let pause = if alone { interval } else { interval * LOAD_ROUNDS };
        tokio::select! {
            () = sleep(pause) => {}
            changed = seeds.changed() => if changed.is_err() { return },
        }
    }
}

/// A process, as chitchat knew it at the last look.
struct KnownProcess {
    /// The version, which changes with each value.
    version: (u64, u64),
    /// The decoded member; `None` while values are missing or make no sense.
    member: Option<(NodeId, Arc<Member>)>,
}

/// The task that passes this node's values to chitchat, and chitchat's members to this node.
struct Run {
    chitchat: Arc<ChitchatHandle>,
    node: NodeId,
    own: Arc<watch::Sender<Member>>,
    /// The lifecycle that was pushed last.
    told: Lifecycle,
    members: watch::Sender<Arc<Members>>,
    superseded: watch::Sender<Option<u64>>,
    copied: watch::Sender<Option<SocketAddr>>,
    /// The processes that chitchat knows. Each is decoded only when it has changed.
    known: BTreeMap<ChitchatId, KnownProcess>,
    /// The time at which each of these was first seen.
    first_seen: BTreeMap<ChitchatId, Instant>,
    /// The other processes of this node's name, with the time at which each was first noticed.
    rivals: BTreeMap<core::Process, Rival>,
    /// The time after which a rival is logged. A restarted node sees its own former process for a while.
    rival_timeout: Duration,
    complaints: Complaints,
    /// The other clusters that took part in this one's gossip.
    strangers: BTreeSet<String>,
    interval: Duration,
    _listener: ListenerHandle,
    _gone: DropGuard,
}

impl Run {
    async fn run(mut self, news: Arc<Notify>, mut live: watch::Receiver<BTreeMap<ChitchatId, chitchat::NodeState>>) {
        let mut own = self.own.subscribe();
        let mut tick = interval(self.interval * LOAD_ROUNDS);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let (say, with_load) = tokio::select! {
                _ = tick.tick() => (true, true),
                () = news.notified() => (false, false),
                changed = live.changed() => match changed {
                    Ok(()) => (false, false),
                    Err(_) => return,
                },
                changed = own.changed() => match changed {
                    Ok(()) => (true, false),
                    Err(_) => return,
                },
            };
            live.mark_unchanged();
            if say {
                self.say(with_load).await;
            }
            self.look(with_load).await;
            sleep(MIN_INTERVAL.min(self.interval / 4)).await;
        }
    }

    /// Passes this node's new values to chitchat.
    async fn say(&mut self, with_load: bool) {
        let own = &self.own;
        let outcome = self
            .chitchat
            .with_chitchat(|chitchat| {
                // The values are read under the lock, so that the last one that was set is the last one sent.
                let own = own.borrow().clone();
                core::encode(&own).map(|words| {
                    let state = chitchat.self_node_state();
                    let mut former: Vec<String> = state.key_values().map(|(key, _)| key.to_owned()).collect();
                    former.retain(|key| words.iter().all(|(word, _)| word != key));
                    for (key, value) in &words {
                        if with_load || key != keys::LOAD {
                            state.set(key, value);
                        }
                    }
                    // An object needs fewer keys than before. The others are emptied, since a tombstone would make nodes
                    // that were away start anew.
                    for key in former {
                        state.set(key, core::EMPTY);
                    }
                    own.lifecycle
                })
            })
            .await;
        match outcome {
            Ok(lifecycle) if lifecycle != self.told => {
                self.told = lifecycle;
                let peers = peers(&self.node, &self.members.borrow().clone());
                greet(&self.chitchat, peers.into_iter().take(PUSH_MAX));
            }
            Ok(_) => {}
            Err(error) => warn!(node_id = %self.node, %error, "can't publish this node's changes by gossip"),
        }
    }

    /// Publishes the members that chitchat knows now. A change of nothing but load waits for a call `with_load`.
    async fn look(&mut self, with_load: bool) {
        let now = Instant::now();
        let known = &mut self.known;
        let complaints = &mut self.complaints;
        let alive: BTreeMap<ChitchatId, u64> = self
            .chitchat
            .with_chitchat(|chitchat| {
                refresh(known, chitchat, |id, problem| complaints.add(now, id, &problem));
                let live = chitchat.live_nodes();
                live.filter_map(|id| Some((id.clone(), chitchat.node_state(id)?.heartbeat().into()))).collect()
            })
            .await;
        let own = self.chitchat.chitchat_id().clone();
        let cluster = self.own.borrow().cluster.clone();
        self.judge_rivals(now, &own, &alive, &cluster);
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
        let all = self.known.iter().filter_map(|(id, known)| {
            // A copy must not hide the original from itself.
            let is_copy = id.node_id == own.node_id && *id != own && self.has_own_directory(known);
            if is_copy { None } else { known.member.clone() }
        });
        let (members, strangers) = core::members(all, &cluster);
        for (node, member) in strangers {
            if self.strangers.insert(member.cluster.clone()) {
                warn!(
                    node_id = %self.node, peer_node_id = %node, address = %member.address, cluster = member.cluster,
                    "a node of another cluster takes part in this one's gossip, and is ignored; check whether a seed \
                     leads to that cluster"
                );
            }
        }
        self.members.send_if_modified(|shown| {
            let same = if with_load { **shown == members } else { core::same_but_for_load(shown, &members) };
            if !same {
                debug!(members = members.len(), "members changed");
                *shown = Arc::new(members);
            }
            !same
        });
    }

    /// Returns whether a process runs on this node's data directory, or on a copy of it.
    fn has_own_directory(&self, process: &KnownProcess) -> bool {
        let own = self.own.borrow();
        process.member.as_ref().is_some_and(|(_, it)| it.persistent && own.persistent && it.raft_id == own.raft_id)
    }

    /// Looks for other processes of this node's name. `alive` has the heartbeat of each process that counts as alive.
    fn judge_rivals(&mut self, now: Instant, own: &ChitchatId, alive: &BTreeMap<ChitchatId, u64>, cluster: &str) {
        // A node of another cluster may have any name. A node that has yet to join may belong to any cluster.
        let mut namesakes = Vec::new();
        for (id, known) in &self.known {
            let is_of_cluster = known.member.as_ref().is_some_and(|(_, member)| member.cluster == cluster);
            if is_of_cluster && id.node_id == own.node_id && id != own {
                namesakes.push(id);
            }
        }
        self.rivals.retain(|rival, _| namesakes.iter().any(|id| process(id) == *rival));
        for id in namesakes {
            let newer = core::supersedes(process(id), process(own));
            let core::Process { generation, address } = process(id);
            // This process has the lock on its data directory, so another one with the same number runs on a copy. Or the
            // directory was taken to another machine, which the log notices.
            let copy = self.has_own_directory(&self.known[id]);
            if newer && copy {
                continue;
            }
            if newer && alive.contains_key(id) {
                // If there are several newer processes, the first is reason enough.
                if self.superseded.borrow().is_none() {
                    error!(node_id = %self.node, generation, %address, "a newer process has this node's name");
                    self.superseded.send_replace(Some(generation));
                }
                continue;
            }
            if !newer && !alive.contains_key(id) {
                self.rivals.remove(&process(id));
                continue;
            }
            let rival = self.rivals.entry(process(id)).or_insert(Rival::new(now, self.rival_timeout));
            rival.hear(now, alive.get(id).copied().unwrap_or_default());
            // A newer process hides this one even if it has ended.
            let matters = if newer { rival.has_lasted(now) } else { rival.runs() };
            if !matters || std::mem::replace(&mut rival.is_judged, true) {
                continue;
            }
            if copy {
                error!(node_id = %self.node, %address, "this node's data directory is a copy of one that is in use");
                self.copied.send_replace(Some(address));
            } else if newer {
                warn!(
                    node_id = %self.node, generation, %address,
                    "this node's name was last used with a higher generation, so others do not see this process until \
                     they forget that one; did the clock go back? with `node.data_dir` it does no harm"
                );
            } else {
                warn!(
                    node_id = %self.node, generation, %address,
                    "an older process with this node's name still runs; names must be unique: see `node.name`"
                );
            }
        }
    }
}

fn process(id: &ChitchatId) -> core::Process {
    core::Process { generation: id.generation_id, address: id.gossip_advertise_addr }
}

/// Decodes processes that have changed, and forgets those that chitchat has forgotten.
fn refresh(
    known: &mut BTreeMap<ChitchatId, KnownProcess>,
    chitchat: &Chitchat,
    mut complain: impl FnMut(&ChitchatId, MalformedValue),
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
            complain(id, problem);
            None
        });
        known.insert(id.clone(), KnownProcess { version, member });
    }
}

/// The warnings of malformed gossip. At most one is logged every [`COMPLAIN_EVERY`].
#[derive(Default)]
struct Complaints {
    last: Option<Instant>,
    suppressed: u64,
}

impl Complaints {
    fn add(&mut self, now: Instant, id: &ChitchatId, problem: &MalformedValue) {
        if self.last.is_some_and(|last| now.duration_since(last) < COMPLAIN_EVERY) {
            self.suppressed += 1;
            return;
        }
        let suppressed = std::mem::take(&mut self.suppressed);
        self.last = Some(now);
        warn!(peer_node_id = ?id, error = %problem, suppressed, "ignoring a node, because its gossip is invalid");
    }
}

#[cfg(test)]
mod tests;
