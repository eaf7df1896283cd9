//! A simulated node across restarts, including its machine and its current process.

use std::{
    cell::RefCell,
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    rc::Rc,
    time::Duration,
};

use outpost::{
    App, ConfigSources,
    simulation::{self, NodeInspector},
};
use outpost_proto::admin::v1::{
    AbortMoveRequest, ApplyRequest, Document, MoveRequest, SplitRequest, admin_client::AdminClient,
};
use tokio::sync::Notify;

use crate::{
    app,
    availability::{Availability, ReplicaSample},
    book,
    chaos::OperatorRequest,
    clients,
    machine::{Machine, Names},
    network::{MS, NetworkHandle},
    replicas::REPLICATED,
    shards, store,
};

/// The ingress port.
pub const INGRESS: u16 = 7000;
const ADMIN: u16 = 7001;
const CLUSTER: u16 = 7002;

/// The reason a process is temporarily not being scheduled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PauseKind {
    /// The process is paused, as if by `SIGSTOP`.
    Stopped,
    /// The whole machine is suspended, and its monotonic clock is stopped.
    Suspended,
}

/// The reason a process exited without being killed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ended {
    /// The node shut down on request.
    Stopped,
    /// The node failed to start.
    NotStarted(String),
    /// The node reported a fatal error.
    Failed(String),
}

/// The node state that is sampled every millisecond.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSample {
    /// Hash ranges for which calls would be admitted, for each keyed service.
    pub hashes: [Vec<(u16, u16)>; 2],
    /// Whether each service would admit a call.
    pub admits: [bool; app::SERVICES.len()],
    /// Largest number of calls queued for a single module.
    pub waiting: usize,
    /// Longest wait among ordinary queued calls, and among calls waiting for a local module to start.
    pub waited: [Duration; 2],
}

#[derive(Debug, Default)]
struct Running {
    observer: RefCell<Option<NodeInspector>>,
    ended: RefCell<Option<Ended>>,
    stop: Notify,
}

/// A simulated node, which outlives the processes that run it.
pub struct SimNode {
    /// The node's name.
    pub name: String,
    /// Index of this node in the cluster.
    pub index: usize,
    /// Machine that the node is currently running on.
    pub machine: Machine,
    /// Time at which the process will be restarted.
    pub restart_at: Option<u64>,
    /// Whether a shutdown has been requested.
    pub stops: bool,
    /// Whether the node will restart with a different address.
    pub changes_address: bool,
    /// Builds the application.
    pub app: fn() -> App,
    /// End time and kind of the current pause, if any.
    pub pause: Option<(u64, PauseKind)>,
    running: Rc<Running>,
    address_changes: u8,
    settings: Vec<(String, String)>,
    /// Index of the latest log entry that has been recorded.
    seen: u64,
    /// Whether that entry leaves the node a host of each replicated module.
    is_host: [bool; REPLICATED.len()],
    availability: Availability,
}

impl fmt::Debug for SimNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Site").field("name", &self.name).field("machine", &self.machine).finish_non_exhaustive()
    }
}

fn address(index: usize, subnet: u8) -> IpAddr {
    let [high, low] = u16::try_from(index + 1).unwrap_or(u16::MAX).to_be_bytes();
    Ipv4Addr::new(10, high, subnet, low).into()
}

impl SimNode {
    /// Creates the node with the given `index`, using the settings shared by all nodes.
    #[must_use]
    pub fn new(index: usize, network: &NetworkHandle, names: &Names, settings: &[(String, String)]) -> Self {
        let name = format!("n{}", index + 1);
        // Give each machine a different uptime.
        let clock = (1 + rand::random_range(0..1_000_000_u64)) * MS;
        Self {
            machine: Machine::new(&name, address(index, 0), network, names, clock),
            name,
            index,
            restart_at: Some(0),
            stops: false,
            changes_address: false,
            app: app::app,
            pause: None,
            running: Rc::default(),
            address_changes: 0,
            settings: settings.to_vec(),
            seen: 0,
            is_host: Default::default(),
            availability: Availability::default(),
        }
    }

    /// Returns the node's IP address.
    #[must_use]
    pub fn ip(&self) -> IpAddr {
        self.machine.board.ip()
    }

    /// Returns the address that clients connect to.
    #[must_use]
    pub fn ingress(&self) -> SocketAddr {
        SocketAddr::new(self.ip(), INGRESS)
    }

    /// Starts the process if a restart is due, and returns whether it did.
    pub fn start_when_due(&mut self, now: u64, network: &NetworkHandle, names: &Names) -> bool {
        if self.machine.runs() || self.restart_at.is_none_or(|at| now < at) {
            return false;
        }
        self.restart_at = None;
        self.stops = false;
        if std::mem::take(&mut self.changes_address) {
            network.switch_off(self.ip());
            self.address_changes = self.address_changes.wrapping_add(1);
            let clock = (1 + rand::random_range(0..1_000_000_u64)) * MS;
            let rate = self.machine.rate();
            self.machine = Machine::new(&self.name, address(self.index, self.address_changes), network, names, clock);
            self.machine.set_rate(rate);
        }
        network.switch_on(self.ip());
        self.running = Rc::default();
        self.seen = 0;
        self.availability = Availability::default();
        book::begins(&self.name);
        let running = Rc::clone(&self.running);
        let sources = self.sources();
        let app = (self.app)();
        self.machine.start(move || async move {
            let node = match app.start(&sources).await {
                Ok(node) => node,
                Err(error) => {
                    running.ended.replace(Some(Ended::NotStarted(error.to_string())));
                    return;
                }
            };
            running.observer.replace(Some(node.observer()));
            let failure = tokio::select! {
                failure = node.failed() => Some(failure),
                () = running.stop.notified() => None,
            };
            match failure {
                None => {
                    node.stop().await;
                    running.observer.take();
                    running.ended.replace(Some(Ended::Stopped));
                }
                Some(failure) => {
                    running.observer.take();
                    running.ended.replace(Some(Ended::Failed(failure.to_string())));
                }
            }
        });
        true
    }

    fn sources(&self) -> ConfigSources {
        let ip = self.ip();
        let sources = ConfigSources::default()
            .set("node.name", &self.name)
            // A node that is cut off from the store would otherwise give up and exit.
            .set("node.start_timeout", "10m")
            .set("store.url", simulation::STORE)
            .set("ingress.listen", &format!("{ip}:{INGRESS}"))
            .set("ingress.allow_plaintext", "true")
            .set("admin.listen", &format!("127.0.0.1:{ADMIN}"))
            .set("cluster.listen", &format!("{ip}:{CLUSTER}"))
            .set("cluster.allow_plaintext", "true");
        self.settings.iter().fold(sources, |sources, (key, value)| sources.set(key, value))
    }

    /// Returns `true` if the process is running and has joined the cluster.
    #[must_use]
    pub fn serves(&self) -> bool {
        self.machine.runs() && self.running.observer.borrow().is_some()
    }

    /// Advances by one millisecond. If the process exited, returns the reason.
    pub fn tick(&mut self, now: u64) -> Option<Ended> {
        match self.pause {
            Some((until, pause)) if now < until => {
                match pause {
                    PauseKind::Stopped => self.machine.stand(),
                    PauseKind::Suspended => self.machine.sleep(),
                }
                return None;
            }
            Some((_, PauseKind::Stopped)) => {
                self.pause = None;
                self.machine.resume();
            }
            Some((_, PauseKind::Suspended)) => self.pause = None,
            None => {}
        }
        if !self.machine.tick() {
            return None;
        }
        let ended = self.running.ended.take();
        self.kill();
        Some(ended.unwrap_or_else(|| Ended::Failed("the main task panicked".to_owned())))
    }

    /// Kills the process immediately.
    pub fn kill(&mut self) {
        self.pause = None;
        // The inspector keeps parts of the process alive, so it must be dropped too.
        let observer = self.running.observer.take();
        self.machine.look(|| drop(observer));
        self.machine.end();
    }

    /// Requests a graceful shutdown.
    pub fn stop(&mut self) {
        self.stops = true;
        self.running.stop.notify_one();
    }

    /// Runs a closure with the node's inspector, or returns `None` if the node is not running.
    pub fn look<T>(&mut self, look: impl FnOnce(&NodeInspector) -> T) -> Option<T> {
        let running = Rc::clone(&self.running);
        let observer = running.observer.borrow();
        let observer = observer.as_ref()?;
        self.machine.look(|| look(observer))
    }

    /// Returns `true` if the node would admit a call to `module`.
    pub fn admits(&mut self, module: &str) -> bool {
        let service = app::MODULES.iter().zip(app::SERVICES).find(|(known, _)| **known == module);
        service.is_some_and(|(_, service)| self.look(|seen| seen.admits(service)) == Some(true))
    }

    /// Samples the node's state, records any placement changes it has applied since the last sample, and checks INV-33.
    pub fn see(&mut self) -> Option<NodeSample> {
        self.record_placement();
        self.check_replicas();
        self.look(|observer| {
            let admits = app::SERVICES.map(|service| observer.admits(service));
            let hashes = shards::SERVICES.map(|service| observer.admitted_hashes(service));
            let mut seen = NodeSample { hashes, admits, waiting: 0, waited: [Duration::ZERO; 2] };
            for waits in app::SERVICES.map(|service| observer.waits(service)) {
                seen.waiting = seen.waiting.max(waits.len());
                for (waited, starts) in waits {
                    let longest = &mut seen.waited[usize::from(starts)];
                    *longest = waited.max(*longest);
                }
            }
            seen
        })
    }

    fn record_placement(&mut self) {
        let before = self.seen;
        let news =
            self.look(|it| (it.index() != before).then(|| (it.placement(), it.incarnation(), it.store_losses())));
        let Some((placement, (_, generation), losses)) = news.flatten() else { return };
        if placement.index < before && !book::is_lost(before) {
            book::violation("one log", format!("{} went from index {before} back to {}", self.name, placement.index));
        }
        self.seen = placement.index;
        self.is_host =
            REPLICATED.map(|(module, _)| placement.records.get(module).is_some_and(|it| it.hosts.contains(&self.name)));
        book::started(&self.name, generation);
        book::applied(&self.name, &placement);
        if !book::is_lost(placement.index) {
            store::losses_reported(&self.name, losses);
        }
    }

    fn check_replicas(&mut self) {
        if self.pause.is_some() || !self.machine.reaches_store() || book::is_lost(self.seen) {
            self.availability.note_out_of_touch();
        }
        if self.pause.is_some() || self.stops {
            return;
        }
        let Some(admits) = self.look(|seen| REPLICATED.map(|(_, service)| seen.admits(service))) else { return };
        let samples = std::array::from_fn(|at| ReplicaSample { is_host: self.is_host[at], admits: admits[at] });
        self.availability.check(&self.name, samples);
    }

    /// Applies a placement document through this node's admin API.
    pub fn apply(&mut self, text: String) {
        let board = std::sync::Arc::clone(&self.machine.board);
        self.machine.spawn(async move {
            let address = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), ADMIN);
            let document = Some(Document { text, format: "toml".to_owned(), name: String::new() });
            let request = ApplyRequest { document, ..ApplyRequest::default() };
            if let Err(status) = AdminClient::new(clients::channel(&board, address)).apply(request).await {
                tracing::warn!("failed to apply placement: {}", status.message());
            }
        });
    }

    /// Sends an operator request to this node's admin API, and passes the resulting log index or error to `responded`.
    pub fn ask(&mut self, order: OperatorRequest, responded: impl FnOnce(Result<u64, String>) + 'static) {
        let board = std::sync::Arc::clone(&self.machine.board);
        self.machine.spawn(async move {
            let address = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), ADMIN);
            let mut client = AdminClient::new(clients::channel(&board, address));
            let module = order.module.to_owned();
            let asking = async {
                if order.splits {
                    return client.split(SplitRequest { module, into: 2, ..SplitRequest::default() }).await.map(|_| 0);
                }
                let changed = match order.to {
                    Some(node) => client.r#move(MoveRequest { module, node, ..MoveRequest::default() }).await,
                    None => client.abort_move(AbortMoveRequest { module, ..AbortMoveRequest::default() }).await,
                };
                Ok(changed?.into_inner().index)
            };
            responded(match tokio::time::timeout(Duration::from_secs(15), asking).await {
                Ok(Ok(index)) => Ok(index),
                Ok(Err(status)) => Err(status.message().to_owned()),
                Err(_) => Err("timed out waiting for a response".to_owned()),
            });
        });
    }
}
