//! A simulated node across restarts, including its machine, its data directory and its current process.

use std::{
    cell::RefCell,
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    rc::Rc,
    time::Duration,
};

use outpost::{App, ConfigSources, NodeFailure, simulation::NodeInspector};
use outpost_proto::admin::v1::{
    AbortMoveRequest, ApplyRequest, Document, MoveRequest, SplitRequest, admin_client::AdminClient,
};
use tokio::sync::Notify;

use crate::{
    app, book,
    chaos::OperatorRequest,
    clients,
    machine::{Machine, Names},
    network::{MS, NetworkHandle},
    shards,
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
    /// Current Raft term, if the node is the leader.
    pub leads_in: Option<u64>,
    /// Largest number of calls queued for a single module.
    pub waiting: usize,
    /// Longest wait among ordinary queued calls, and among calls waiting for a local module to start.
    pub waited: [Duration; 2],
    /// Number of reports in the placement log that the store has lost commits.
    pub store_losses: u64,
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
    /// Whether the data directory will be wiped on restart.
    pub loses_data: bool,
    /// Whether the node has no data directory.
    pub is_diskless: bool,
    /// Builds the application from the path of the data directory.
    pub app: fn(&Path) -> App,
    /// End time and kind of the current pause, if any.
    pub pause: Option<(u64, PauseKind)>,
    running: Rc<Running>,
    data_dir: PathBuf,
    address_changes: u8,
    settings: Vec<(String, String)>,
    /// Index of the latest log entry that has been recorded.
    seen: u64,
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
    pub fn new(
        index: usize,
        network: &NetworkHandle,
        names: &Names,
        data: &Path,
        settings: &[(String, String)],
    ) -> Self {
        let name = format!("n{}", index + 1);
        // Give each machine a different uptime.
        let clock = (1 + rand::random_range(0..1_000_000_u64)) * MS;
        Self {
            machine: Machine::new(&name, address(index, 0), network, names, clock),
            data_dir: data.join(&name),
            name,
            index,
            restart_at: Some(0),
            stops: false,
            changes_address: false,
            loses_data: false,
            is_diskless: false,
            app: app::app,
            pause: None,
            running: Rc::default(),
            address_changes: 0,
            settings: settings.to_vec(),
            seen: 0,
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
        if std::mem::take(&mut self.loses_data)
            && let Err(error) = std::fs::remove_dir_all(&self.data_dir)
        {
            tracing::warn!("failed to wipe the data directory of {}: {error}", self.name);
        }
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
        book::begins(&self.name);
        let running = Rc::clone(&self.running);
        let sources = self.sources();
        let app = (self.app)(&self.data_dir);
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
                None | Some(NodeFailure::Takeover) => {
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
        let mut sources = ConfigSources::default()
            .set("node.name", &self.name)
            .set("ingress.listen", &format!("{ip}:{INGRESS}"))
            .set("ingress.allow_plaintext", "true")
            .set("admin.listen", &format!("127.0.0.1:{ADMIN}"))
            .set("cluster.listen", &format!("{ip}:{CLUSTER}"))
            .set("cluster.allow_plaintext", "true");
        if !self.is_diskless {
            sources = sources.set("node.data_dir", &self.data_dir.display().to_string());
        } else if self.index.is_multiple_of(2) {
            // Some platforms give each process a new name, and others reuse the name of a restarted container.
            sources = sources.set("node.name", &format!("{}-{:04x}", self.name, rand::random::<u16>()));
        }
        self.settings.iter().fold(sources, |sources, (key, value)| sources.set(key, value))
    }

    /// Returns the `cluster.seeds` value for a cluster of the given size.
    #[must_use]
    pub fn seeds(nodes: usize) -> String {
        let seeds: Vec<String> = (1..=nodes).map(|index| format!("\"n{index}:{CLUSTER}\"")).collect();
        format!("[{}]", seeds.join(", "))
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
        // The inspector keeps the process's files open, so it must be dropped too.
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

    /// Samples the node's state and records any placement changes it has applied since the last sample.
    pub fn see(&mut self) -> Option<NodeSample> {
        let before = self.seen;
        let (seen, news) = self.look(|observer| {
            let news = (observer.index() != before).then(|| observer.placement());
            let admits = app::SERVICES.map(|service| observer.admits(service));
            let leads_in = observer.is_leader().then(|| observer.term());
            let hashes = shards::SERVICES.map(|service| observer.admitted_hashes(service));
            let store_losses = observer.store_losses();
            let mut seen =
                NodeSample { hashes, admits, leads_in, waiting: 0, waited: [Duration::ZERO; 2], store_losses };
            for waits in app::SERVICES.map(|service| observer.waits(service)) {
                seen.waiting = seen.waiting.max(waits.len());
                for (waited, starts) in waits {
                    let longest = &mut seen.waited[usize::from(starts)];
                    *longest = waited.max(*longest);
                }
            }
            (seen, news)
        })?;
        if let Some(placement) = news {
            if placement.index < before {
                let text = format!("{} went from index {before} back to {}", self.name, placement.index);
                book::violation("one log", text);
            }
            self.seen = placement.index;
            book::applied(&self.name, &placement);
        }
        Some(seen)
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
