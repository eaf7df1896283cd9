//! Runs three shop nodes as child processes of the demo.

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

/// First command-line argument that makes this binary run as a node instead of as the demo.
pub(crate) const NODE_ARG: &str = "run";

const NODE_COUNT: u16 = 3;
/// First port to try. If it is free, the first node's admin API ends up at the `outpost` CLI's default address.
const FIRST_PORT: u16 = 7000;
/// Spacing between the base ports of the nodes. Multiples of ten make the addresses easy to read.
const PORT_SPACING: u16 = 10;
/// How long to wait for a graceful shutdown before killing the node.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// A node's name and base port, along with its process if it is running.
#[derive(Debug)]
pub(crate) struct DemoNode {
    pub(crate) name: String,
    port: u16,
    process: Option<Child>,
}

impl DemoNode {
    fn address(&self, offset: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port + offset).into()
    }

    /// Returns the ingress address, which clients connect to.
    pub(crate) fn ingress_addr(&self) -> SocketAddr {
        self.address(0)
    }

    /// Returns the address of the admin API.
    pub(crate) fn admin_addr(&self) -> SocketAddr {
        self.address(1)
    }

    /// Returns the address used for node-to-node traffic.
    fn cluster(&self) -> SocketAddr {
        self.address(2)
    }
}

/// The node processes and the temporary directory for their store and logs. Dropping this value kills the processes.
#[derive(Debug)]
pub(crate) struct DemoNodes {
    all: Vec<DemoNode>,
    dir: TempDir,
}

impl DemoNodes {
    /// Starts all nodes without waiting for them to become ready.
    pub(crate) fn start() -> Result<Self, DemoError> {
        let dir = tempfile::Builder::new().prefix("outpost-demo-").tempdir().map_err(DemoError::TempDir)?;
        let ports = free_ports().ok_or(DemoError::NoPorts)?;
        let node = |(index, port)| DemoNode { name: format!("node-{}", index + 1), port, process: None };
        let mut nodes = Self { all: ports.into_iter().enumerate().map(node).collect(), dir };
        for index in 0..nodes.all.len() {
            nodes.start_one(index)?;
        }
        Ok(nodes)
    }

    pub(crate) fn all(&self) -> &[DemoNode] {
        &self.all
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn index(&self, name: &str) -> Option<usize> {
        self.all.iter().position(|node| node.name == name)
    }

    /// Starts the node at `index`, which must not already be running.
    pub(crate) fn start_one(&mut self, index: usize) -> Result<(), DemoError> {
        let started = self.command(index).and_then(|mut command| command.spawn());
        let node = &mut self.all[index];
        node.process = Some(started.map_err(|error| DemoError::Start { node: node.name.clone(), error })?);
        Ok(())
    }

    fn command(&self, index: usize) -> io::Result<Command> {
        let node = &self.all[index];
        let log = File::options().create(true).append(true).open(self.log(&node.name))?;
        let mut command = Command::new(env::current_exe()?);
        command.arg(NODE_ARG).current_dir(self.dir());
        command.args(["--listen", &node.ingress_addr().to_string(), "--admin-listen", &node.admin_addr().to_string()]);
        for setting in [
            format!("node.name={}", node.name),
            format!("cluster.listen={}", node.cluster()),
            // The default of 8 seconds is meant for unreliable networks. On loopback, it would only slow down failover.
            "cluster.lease_duration=2s".to_owned(),
            // Stretch each order to about 30 seconds, which leaves time to press keys while watching its page.
            "modules.orders.step_ms=8000".to_owned(),
            // The shop's README uses this secret to sign webhooks. Hardcoding it is safe because the nodes only listen
            // on loopback.
            "modules.storefront.carrier_secret=whsec_ZGVtbw==".to_owned(),
            // Sharing a store is what makes the nodes a cluster.
            format!("store.url=sqlite:{}", self.dir().join("store.db").display()),
        ] {
            command.args(["--set", &setting]);
        }
        // Use a separate process group so that Ctrl-C only reaches the demo, which then cleans up the nodes itself.
        command.process_group(0).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        // Remove any `OUTPOST_*` variables meant for the CLI, because the node would interpret them as settings.
        for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("OUTPOST_")) {
            command.env_remove(name);
        }
        Ok(command)
    }

    fn log(&self, node: &str) -> PathBuf {
        self.dir().join(format!("{node}.log"))
    }

    /// Returns a shell glob that matches the log files.
    pub(crate) fn logs(&self) -> String {
        self.log("node-*").display().to_string()
    }

    /// Returns hints for exploring further: the shop's URL, a CLI command to try, and the location of the logs.
    pub(crate) fn hints(&self) -> Vec<String> {
        let first = &self.all[0];
        let node = match first.port {
            FIRST_PORT => String::new(),
            _ => format!(" --node {}", first.admin_addr()),
        };
        vec![
            format!("in a browser: http://{}", first.ingress_addr()),
            format!("in another terminal: cargo outpost status{node}"),
            format!("logs: {}", self.logs()),
        ]
    }

    /// Kills all nodes. A graceful shutdown is unnecessary because their state is about to be discarded.
    pub(crate) async fn kill_all(&mut self) {
        for index in 0..self.all.len() {
            self.kill(index).await;
        }
    }

    /// Kills a node with SIGKILL and waits for its process to exit.
    pub(crate) async fn kill(&mut self, index: usize) {
        if let Some(mut process) = self.all[index].process.take() {
            // This only fails if the process has already exited.
            let _ = process.kill().await;
        }
    }

    /// Shuts a node down gracefully with SIGTERM and waits for its process to exit.
    pub(crate) async fn stop(&mut self, index: usize) {
        let Some(mut process) = self.all[index].process.take() else { return };
        terminate(&process);
        if timeout(STOP_TIMEOUT, process.wait()).await.is_err() {
            let _ = process.kill().await;
        }
    }

    /// Returns the name of a node that exited unexpectedly, if any.
    pub(crate) fn crashed(&mut self) -> Option<String> {
        let ended = |node: &mut DemoNode| matches!(node.process.as_mut().map(Child::try_wait), Some(Ok(Some(_))));
        self.all.iter_mut().find_map(|node| ended(node).then(|| node.name.clone()))
    }

    /// Prevents the temporary directory from being deleted on exit, and returns its path.
    pub(crate) fn keep(&mut self) -> PathBuf {
        self.dir.disable_cleanup(true);
        self.dir().to_owned()
    }
}

fn terminate(process: &Child) {
    let id = process.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
    if let Some(id) = id {
        // This only fails if the process has already exited.
        let _ = kill_process(id, Signal::TERM);
    }
}

/// Creates a channel that connects on first use and reconnects automatically.
pub(crate) fn connect(address: SocketAddr) -> Channel {
    let endpoint =
        Endpoint::try_from(format!("http://{address}")).expect("a socket address is always a valid URI authority");
    endpoint.connect_timeout(Duration::from_secs(1)).connect_lazy()
}

/// Finds a base port for each node, or returns `None` if there are not enough free ports.
fn free_ports() -> Option<Vec<u16>> {
    // Each node needs three consecutive TCP ports. Gossip also uses the cluster port over UDP.
    let is_free = |port: &u16| {
        (0..3).all(|offset| TcpListener::bind((Ipv4Addr::LOCALHOST, port + offset)).is_ok())
            && UdpSocket::bind((Ipv4Addr::LOCALHOST, port + 2)).is_ok()
    };
    let ports: Vec<u16> =
        (FIRST_PORT..30_000).step_by(PORT_SPACING.into()).filter(is_free).take(NODE_COUNT.into()).collect();
    (ports.len() == usize::from(NODE_COUNT)).then_some(ports)
}
