//! Runs three nodes of the shop, each as a process of this program.

use std::{
    env,
    fs::File,
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::{
    process::{Child, Command},
    time::timeout,
};
use tonic::transport::{Channel, Endpoint};

use crate::DemoError;

/// The first argument of a process that is a node.
pub(crate) const NODE: &str = "run";

const COUNT: u16 = 3;
/// The `outpost` tool looks for a node beside this port by default.
const FIRST_PORT: u16 = 7000;
/// The distance between the first ports of two nodes. Multiples of ten are easy to read.
const APART: u16 = 10;
/// The time that a node gets to stop before it is killed.
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// A node: its name, its addresses, and its process while it runs.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) name: String,
    port: u16,
    process: Option<Child>,
}

impl Node {
    fn address(&self, offset: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port + offset).into()
    }

    /// Returns the address for clients.
    pub(crate) fn clients(&self) -> SocketAddr {
        self.address(0)
    }

    /// Returns the address for operators.
    pub(crate) fn operators(&self) -> SocketAddr {
        self.address(1)
    }

    /// Returns the address for the other nodes.
    fn cluster(&self) -> SocketAddr {
        self.address(2)
    }
}

/// The nodes, and the folder with their data and logs. Dropping this value ends the processes.
#[derive(Debug)]
pub(crate) struct Nodes {
    all: Vec<Node>,
    dir: TempDir,
}

impl Nodes {
    /// Starts the nodes, and does not wait until they serve.
    pub(crate) fn start() -> Result<Self, DemoError> {
        let dir = tempfile::Builder::new().prefix("outpost-demo-").tempdir().map_err(DemoError::TempDir)?;
        let ports = free_ports().ok_or(DemoError::NoPorts)?;
        let node = |(index, port)| Node { name: format!("node-{}", index + 1), port, process: None };
        let mut nodes = Self { all: ports.into_iter().enumerate().map(node).collect(), dir };
        for index in 0..nodes.all.len() {
            nodes.start_one(index)?;
        }
        Ok(nodes)
    }

    pub(crate) fn all(&self) -> &[Node] {
        &self.all
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn index(&self, name: &str) -> Option<usize> {
        self.all.iter().position(|node| node.name == name)
    }

    /// Starts a node that does not run.
    pub(crate) fn start_one(&mut self, index: usize) -> Result<(), DemoError> {
        let started = self.command(index).and_then(|mut command| command.spawn());
        let node = &mut self.all[index];
        node.process = Some(started.map_err(|error| DemoError::Start { node: node.name.clone(), error })?);
        Ok(())
    }

    fn command(&self, index: usize) -> io::Result<Command> {
        let node = &self.all[index];
        let log = File::options().create(true).append(true).open(self.log(&node.name))?;
        let quoted = |texts: Vec<String>| format!("[\"{}\"]", texts.join("\",\""));
        let mut command = Command::new(env::current_exe()?);
        command.arg(NODE).current_dir(self.dir());
        command.args(["--listen", &node.clients().to_string(), "--admin-listen", &node.operators().to_string()]);
        for setting in [
            format!("node.name={}", node.name),
            format!("node.data_dir={}", self.dir().join(&node.name).display()),
            format!("cluster.listen={}", node.cluster()),
            format!("cluster.seeds={}", quoted(self.all.iter().map(|node| node.cluster().to_string()).collect())),
            format!("cluster.initial_voters={}", quoted(self.all.iter().map(|node| node.name.clone()).collect())),
            // The default of 8 seconds is for networks that fail; here it would only make a crash longer to watch.
            "cluster.lease_duration=2s".to_owned(),
            // An order takes half a minute, so that there is time to press keys while its page is open.
            "modules.orders.step_ms=8000".to_owned(),
            // The shop's README signs with this secret. The nodes listen on loopback only.
            "modules.storefront.carrier_secret=whsec_ZGVtbw==".to_owned(),
            format!("store.url=sqlite:{}", self.dir().join("store.db").display()),
        ] {
            command.args(["--set", &setting]);
        }
        // In a group of its own, so that Ctrl-C reaches this program alone, which then stops the nodes in order.
        command.process_group(0).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        // The node would take an operator's variables for settings.
        for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("OUTPOST_")) {
            command.env_remove(name);
        }
        Ok(command)
    }

    fn log(&self, node: &str) -> PathBuf {
        self.dir().join(format!("{node}.log"))
    }

    /// Returns a pattern that matches the log files, as a shell reads it.
    pub(crate) fn logs(&self) -> String {
        self.log("node-*").display().to_string()
    }

    /// Returns the shop's address, the names of the logs, and the command that shows more than the demo's screen.
    pub(crate) fn hints(&self) -> Vec<String> {
        let first = &self.all[0];
        let node = match first.port {
            FIRST_PORT => String::new(),
            _ => format!(" --node {}", first.operators()),
        };
        vec![
            format!("in a browser: http://{}", first.clients()),
            format!("in another terminal: cargo outpost status{node}"),
            format!("logs: {}", self.logs()),
        ]
    }

    /// Ends all processes at once. Their state is not needed any more.
    pub(crate) async fn end(&mut self) {
        for index in 0..self.all.len() {
            self.kill(index).await;
        }
    }

    /// Ends a node's process without a warning, and returns once it is gone.
    pub(crate) async fn kill(&mut self, index: usize) {
        if let Some(mut process) = self.all[index].process.take() {
            // An error means that the process has ended by itself.
            let _ = process.kill().await;
        }
    }

    /// Asks a node to stop, and returns once its process has ended.
    pub(crate) async fn stop(&mut self, index: usize) {
        let Some(mut process) = self.all[index].process.take() else { return };
        terminate(&process);
        if timeout(STOP_LIMIT, process.wait()).await.is_err() {
            let _ = process.kill().await;
        }
    }

    /// Returns the name of a node whose process has ended without a request.
    pub(crate) fn crashed(&mut self) -> Option<String> {
        let ended = |node: &mut Node| matches!(node.process.as_mut().map(Child::try_wait), Some(Ok(Some(_))));
        self.all.iter_mut().find_map(|node| ended(node).then(|| node.name.clone()))
    }

    /// Keeps the folder after the end, and returns its path.
    pub(crate) fn keep(&mut self) -> PathBuf {
        self.dir.disable_cleanup(true);
        self.dir().to_owned()
    }
}

fn terminate(process: &Child) {
    let id = process.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
    if let Some(id) = id {
        // An error means that the process has ended by itself.
        let _ = kill_process(id, Signal::TERM);
    }
}

/// Returns a connection that opens at its first use, and again after it was lost.
pub(crate) fn connect(address: SocketAddr) -> Channel {
    let endpoint = Endpoint::try_from(format!("http://{address}")).expect("an address is a URI");
    endpoint.connect_timeout(Duration::from_secs(1)).connect_lazy()
}

/// Returns the first port of each node.
fn free_ports() -> Option<Vec<u16>> {
    let is_free = |port: &u16| {
        (0..3).all(|offset| TcpListener::bind((Ipv4Addr::LOCALHOST, port + offset)).is_ok())
            && UdpSocket::bind((Ipv4Addr::LOCALHOST, port + 2)).is_ok()
    };
    let ports: Vec<u16> = (FIRST_PORT..30_000).step_by(APART.into()).filter(is_free).take(COUNT.into()).collect();
    (ports.len() == usize::from(COUNT)).then_some(ports)
}
