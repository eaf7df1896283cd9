//! Runs nodes as processes, watches them, and injects faults.
//!
//! ```text
//! Fleet ─ start, kill, freeze, restart ─▶ processes ─ log ─▶ one file each, printed when a test fails
//!   └─ until(reason, fact) ◀─ Admin.Watch ── ┘
//! ```

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use outpost_proto::admin::v1::{
    Changed, Cluster, ClusterModule, ClusterNode, Event, EventsRequest, MoveRequest, WatchRequest,
    admin_client::AdminClient,
};
use tempfile::TempDir;
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep, timeout, timeout_at},
};
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

use crate::{lacks, wall_clock_us};

/// The number of lines of each log that are printed when a test fails.
const TAIL: usize = 60;
/// Maximum time to wait for a node to start serving.
pub const START: Duration = Duration::from_secs(30);

/// A node and its process, which may have exited.
#[derive(Debug)]
pub struct Process {
    /// The node's name in the cluster.
    pub name: String,
    /// The ingress address.
    pub ingress: SocketAddr,
    /// The admin API address.
    pub admin: SocketAddr,
    /// The address for node-to-node traffic.
    pub cluster: SocketAddr,
    log: PathBuf,
    /// Overrides the binary for this node, for example to run an earlier version.
    pub program: Option<PathBuf>,
    /// A command prefix, for example to run the process in another network namespace.
    pub wrapper: Vec<String>,
    /// Node-specific settings, applied after the fleet-wide settings.
    pub settings: Vec<String>,
    child: Option<Child>,
    /// Time of the last start in milliseconds since the Unix epoch, which is a lower bound on the node's generation.
    since: u64,
}

impl Process {
    /// Returns the id of the process.
    ///
    /// # Panics
    /// Panics if the process is not running.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.as_ref().and_then(Child::id).unwrap_or_else(|| panic!("{} is not running", self.name))
    }

    /// Returns a channel to this node's ingress that connects lazily and reconnects automatically.
    #[must_use]
    pub fn channel(&self) -> Channel {
        connect_lazily(self.ingress)
    }

    /// Returns this node's log, including earlier runs.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns the resident memory of the process, in bytes.
    ///
    /// # Panics
    /// Panics if the node is not running or its memory usage is unavailable.
    #[must_use]
    pub fn memory(&self) -> u64 {
        let path = format!("/proc/{}/status", self.pid());
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
        kib.unwrap_or_else(|| panic!("no VmRSS in {path}")) * 1024
    }

    /// Limits the process to `percent` percent of one core until the guard is dropped.
    ///
    /// # Panics
    /// Panics if this machine does not support it.
    #[must_use]
    pub fn starve(&self, percent: u32) -> CpuLimit {
        CpuLimit::new(self.pid(), percent)
            .unwrap_or_else(|error| lacks("the cgroup CPU controller", &error.to_string()))
    }

    /// Returns `true` if `/proc` shows a thread that is neither suspended nor dead.
    fn has_active_thread(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid())).into_iter().flatten().flatten();
        let mut statuses = threads.filter_map(|thread| fs::read_to_string(thread.path().join("status")).ok());
        statuses.any(|status| !status.contains("State:\tT") && !status.contains("State:\tZ"))
    }

    fn signal(&self, name: &str) {
        let pid = self.pid().to_string();
        let sent = std::process::Command::new("kill").args(["-s", name, &pid]).status();
        assert!(sent.is_ok_and(|status| status.success()), "kill -s {name} {pid} ({})", self.name);
    }
}

/// A process with limited CPU time.
#[derive(Debug)]
pub struct CpuLimit {
    pid: u32,
    group: PathBuf,
}

impl CpuLimit {
    fn new(pid: u32, percent: u32) -> io::Result<Self> {
        let quota = percent * 1000;
        // The file layout differs between cgroup v2 and v1.
        let (all, file, limit) = if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
            ("/sys/fs/cgroup", "cpu.max", format!("{quota} 100000"))
        } else {
            ("/sys/fs/cgroup/cpu", "cpu.cfs_quota_us", quota.to_string())
        };
        let starving = Self { pid, group: Path::new(all).join(format!("starving-{pid}")) };
        fs::create_dir(&starving.group)?;
        fs::write(starving.group.join(file), limit)?;
        fs::write(starving.group.join("cgroup.procs"), pid.to_string())?;
        Ok(starving)
    }
}

impl Drop for CpuLimit {
    fn drop(&mut self) {
        // Errors are ignored because the process may have exited or never joined the cgroup.
        let _ = fs::write(self.group.with_file_name("cgroup.procs"), self.pid.to_string());
        let _ = fs::remove_dir(&self.group);
    }
}

/// Returns a channel that connects on first use.
///
/// # Panics
/// Panics if `address` does not form a valid URI.
#[must_use]
pub fn connect_lazily(address: SocketAddr) -> Channel {
    let endpoint = Endpoint::try_from(format!("http://{address}")).expect("a socket address is a valid URI");
    endpoint.connect_timeout(Duration::from_secs(1)).connect_lazy()
}

/// A set of node processes running the same program. Dropping the fleet kills them.
#[derive(Debug)]
pub struct Fleet {
    program: PathBuf,
    /// Fleet-wide settings, applied before each node's own settings.
    settings: Vec<String>,
    nodes: Vec<Process>,
    dir: TempDir,
}

impl Fleet {
    /// Creates `count` nodes named `node-1`, `node-2` and so on, without starting them.
    ///
    /// The nodes share the SQLite file `store.db` in [`Fleet::dir`], unless `settings` include another `store.url`.
    ///
    /// # Panics
    /// Panics if no ports are available or the files cannot be written.
    #[must_use]
    pub fn of(program: &str, count: usize, settings: &[&str]) -> Self {
        let here = (0..count)
            .map(|_| (IpAddr::V4(Ipv4Addr::LOCALHOST), [(); 3].map(|()| crate::ports::reserve().port())))
            .collect();
        Self::at(program, here, settings)
    }

    /// Like [`Fleet::of`], but with an explicit IP address and ingress, admin and cluster ports for each node.
    ///
    /// # Panics
    /// Panics if no ports are available or the files cannot be written.
    #[must_use]
    pub fn at(program: &str, places: Vec<(IpAddr, [u16; 3])>, settings: &[&str]) -> Self {
        let dir = tempfile::Builder::new().prefix("fleet-").tempdir().expect("failed to create temp dir");
        let nodes = places.into_iter().enumerate().map(|(index, (ip, [ingress, admin, cluster]))| {
            let name = format!("node-{}", index + 1);
            Process {
                ingress: SocketAddr::new(ip, ingress),
                admin: SocketAddr::new(ip, admin),
                cluster: SocketAddr::new(ip, cluster),
                log: dir.path().join(format!("{name}.log")),
                program: None,
                wrapper: Vec::new(),
                settings: Vec::new(),
                child: None,
                since: 0,
                name,
            }
        });
        Self {
            program: program.into(),
            settings: settings.iter().map(ToString::to_string).collect(),
            nodes: nodes.collect(),
            dir,
        }
    }

    /// Starts a fleet and waits until all modules are being served.
    pub async fn started(program: &str, count: usize, settings: &[&str]) -> Self {
        let mut fleet = Self::of(program, count, settings);
        fleet.start_all().await;
        fleet
    }

    /// Starts all nodes. Waits until each node sees that all are ready and every module is served.
    pub async fn start_all(&mut self) {
        for index in 0..self.nodes.len() {
            self.start(index);
        }
        for index in 0..self.nodes.len() {
            self.settled(index, self.nodes.len(), START).await;
        }
    }

    /// Waits until a node sees `ready` ready nodes, and every module served.
    pub async fn settled(&self, at: usize, ready: usize, limit: Duration) -> Cluster {
        let reason = format!("{ready} ready nodes and every module served");
        // A restarted node may appear in its previous state for a while.
        let stale = |node: &ClusterNode| self.nodes.iter().any(|it| it.name == node.name && it.since > node.generation);
        let settled =
            |view: &Cluster| ready_nodes(view).len() == ready && !view.nodes.iter().any(stale) && all_served(view);
        self.until(at, &reason, limit, settled).await
    }

    /// Returns the node with this index, counted from 0.
    #[must_use]
    pub fn node(&self, index: usize) -> &Process {
        &self.nodes[index]
    }

    /// Returns a mutable reference to a node, so that it can be configured before it starts.
    pub fn node_mut(&mut self, index: usize) -> &mut Process {
        &mut self.nodes[index]
    }

    /// Returns all nodes.
    #[must_use]
    pub fn nodes(&self) -> &[Process] {
        &self.nodes
    }

    /// Returns the index of the node with this name.
    ///
    /// # Panics
    /// Panics if no node has this name.
    #[must_use]
    pub fn index(&self, name: &str) -> usize {
        let found = self.nodes.iter().position(|node| node.name == name);
        found.unwrap_or_else(|| panic!("unknown node `{name}`"))
    }

    /// Returns the command that runs a node.
    #[must_use]
    pub fn command(&self, index: usize) -> Command {
        let node = &self.nodes[index];
        let mut words = node.wrapper.clone();
        words.push(node.program.as_ref().unwrap_or(&self.program).display().to_string());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).env_clear().current_dir(self.dir.path());
        // Keep `PATH` so that wrappers such as `ip` can be found.
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        // Without certificates, the admin API accepts only local connections.
        let local = if node.admin.ip().is_loopback() { node.admin.ip() } else { Ipv4Addr::LOCALHOST.into() };
        let admin = SocketAddr::new(local, node.admin.port());
        command.args(["--listen", &node.ingress.to_string(), "--admin-listen", &admin.to_string()]);
        let common = [
            format!("node.name={}", node.name),
            format!("cluster.listen={}", node.cluster),
            format!("store.url=sqlite:{}", self.sqlite_file().display()),
        ];
        for setting in common.iter().chain(&self.settings).chain(&node.settings) {
            command.args(["--set", setting]);
        }
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(self.log_of(index)).kill_on_drop(true);
        command
    }

    fn sqlite_file(&self) -> PathBuf {
        self.dir.path().join("store.db")
    }

    fn log_of(&self, index: usize) -> File {
        let path = &self.nodes[index].log;
        File::options()
            .create(true)
            .append(true)
            .open(path)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    /// Starts a node without waiting for it to become ready.
    ///
    /// # Panics
    /// Panics if the node is already running or cannot be spawned.
    pub fn start(&mut self, index: usize) {
        let started = u64::try_from(wall_clock_us() / 1000).unwrap_or(u64::MAX);
        let child = self.command(index).spawn();
        let node = &mut self.nodes[index];
        assert!(node.child.is_none(), "{} is already running", node.name);
        node.since = started;
        node.child = Some(child.unwrap_or_else(|error| panic!("{}: {error}", node.name)));
    }

    /// Kills a process and waits for it to exit.
    pub async fn kill(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let mut child = node.child.take().unwrap_or_else(|| panic!("{} is not running", node.name));
        child.kill().await.unwrap_or_else(|error| panic!("{}: {error}", node.name));
    }

    /// Sends SIGTERM to a process.
    pub fn terminate(&self, index: usize) {
        self.nodes[index].signal("TERM");
    }

    /// Suspends a process, as if its machine had paused.
    ///
    /// # Panics
    /// Panics if the fleet's SQLite file exists and cannot be locked.
    pub fn freeze(&self, index: usize) {
        // A process that is suspended during a write would lock all other nodes out of the file.
        let _lock = self.sqlite_file().exists().then(|| lock_sqlite(&self.sqlite_file()));
        let node = &self.nodes[index];
        node.signal("STOP");
        while node.has_active_thread() {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Resumes a suspended process.
    pub fn thaw(&self, index: usize) {
        self.nodes[index].signal("CONT");
    }

    /// Waits for a process to exit on its own.
    ///
    /// # Panics
    /// Panics if the process was not started or does not exit within `limit`.
    pub async fn ended(&mut self, index: usize, limit: Duration) -> ExitStatus {
        let node = &mut self.nodes[index];
        let mut child = node.child.take().unwrap_or_else(|| panic!("{} is not running", node.name));
        let ended = timeout(limit, child.wait()).await;
        let ended = ended.unwrap_or_else(|_| panic!("{} did not exit within {limit:?}:\n{}", node.name, node.log()));
        ended.unwrap_or_else(|error| panic!("{}: {error}", node.name))
    }

    /// Returns a temporary directory that is deleted when the fleet is dropped.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns a client of a node's admin API.
    #[must_use]
    pub fn admin(&self, index: usize) -> AdminClient<Channel> {
        AdminClient::new(connect_lazily(self.nodes[index].admin))
    }

    /// Waits until a node's view satisfies `fact`. Returns that view.
    ///
    /// # Panics
    /// Panics with `reason` and the last view if the condition is not met within `limit`.
    pub async fn until(&self, at: usize, reason: &str, limit: Duration, fact: impl FnMut(&Cluster) -> bool) -> Cluster {
        seen(self.nodes[at].admin, limit, fact).await.unwrap_or_else(|last| {
            panic!("waited {limit:?} for {reason} at {}; last seen: {last}", self.nodes[at].name)
        })
    }

    /// Moves a module, waits until the target is serving it, and returns the elapsed time.
    pub async fn move_module(&self, at: usize, module: &str, to: usize) -> Duration {
        let began = Instant::now();
        let node = self.nodes[to].name.clone();
        let limit = Duration::from_secs(20);
        move_module(self.nodes[at].admin, module, &node, limit).await.unwrap_or_else(|problem| panic!("{problem}"));
        began.elapsed()
    }

    /// Starts a move without waiting for it to complete.
    ///
    /// # Errors
    /// Returns an error if the admin call fails.
    pub async fn start_move(&self, at: usize, module: &str, to: usize) -> Result<Changed, Status> {
        let node = self.nodes[to].name.clone();
        let request = MoveRequest { module: module.to_owned(), node, ..MoveRequest::default() };
        Ok(self.admin(at).r#move(request).await?.into_inner())
    }

    /// Returns a module's events after the log index `after`, as seen by node `at`.
    ///
    /// # Panics
    /// Panics if the admin call fails.
    pub async fn events(&self, at: usize, module: &str, after: u64) -> Vec<Event> {
        events(self.nodes[at].admin, module, after).await.unwrap_or_else(|status| panic!("{status}"))
    }

    /// Waits until a log has a line that contains `part`. Returns that line.
    pub async fn logs(&self, at: usize, part: &str, limit: Duration) -> String {
        let end = Instant::now() + limit;
        loop {
            let log = self.nodes[at].log();
            if let Some(line) = log.lines().find(|line| line.contains(part)) {
                return line.to_owned();
            }
            assert!(Instant::now() < end, "waited {limit:?} for `{part}` in the log of {}", self.nodes[at].name);
            sleep(Duration::from_millis(20)).await;
        }
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for node in &self.nodes {
            let log = node.log();
            let lines: Vec<&str> = log.lines().collect();
            let tail = &lines[lines.len().saturating_sub(TAIL)..];
            eprintln!("---- log tail of {}:\n{}", node.name, tail.join("\n"));
        }
        if std::env::var_os("TEST_KEEP").is_some() {
            self.dir.disable_cleanup(true);
            eprintln!("---- node logs and data are preserved in {}", self.dir.path().display());
        }
    }
}

/// Takes the write lock of a SQLite file, and holds it until the connection is dropped.
fn lock_sqlite(path: &Path) -> rusqlite::Connection {
    let connection = rusqlite::Connection::open(path).expect("failed to open the store");
    connection.busy_timeout(START).expect("failed to set the busy timeout");
    connection.execute_batch("BEGIN IMMEDIATE").expect("failed to lock the store");
    connection
}

/// Polls the cluster through one node until its view satisfies `fact`.
///
/// # Errors
/// Returns a summary of the last view if the condition is not met within `limit`.
pub async fn seen(
    admin: SocketAddr,
    limit: Duration,
    mut fact: impl FnMut(&Cluster) -> bool,
) -> Result<Cluster, String> {
    let end = Instant::now() + limit;
    let mut last = "nothing".to_owned();
    loop {
        let mut client = AdminClient::new(connect_lazily(admin));
        let mut views = match timeout_at(end, client.watch(WatchRequest {})).await {
            Ok(Ok(views)) => views.into_inner(),
            Ok(Err(status)) if Instant::now() < end => {
                last = status.to_string();
                sleep(Duration::from_millis(50)).await;
                continue;
            }
            _ => return Err(last),
        };
        loop {
            match timeout_at(end, views.message()).await {
                Ok(Ok(Some(view))) if fact(&view) => return Ok(view),
                Ok(Ok(Some(view))) => last = brief(&view),
                Ok(_) => break,
                Err(_) => return Err(last),
            }
        }
    }
}

/// Moves a module with a node's admin API, and waits until that node sees the module served by the target.
///
/// # Errors
/// Returns the admin API error, or the last view if the move times out.
pub async fn move_module(admin: SocketAddr, module: &str, node: &str, limit: Duration) -> Result<(), String> {
    let end = Instant::now() + limit;
    let request = MoveRequest { module: module.to_owned(), node: node.to_owned(), ..MoveRequest::default() };
    loop {
        let moved: Result<Changed, Status> =
            AdminClient::new(connect_lazily(admin)).r#move(request.clone()).await.map(tonic::Response::into_inner);
        match moved {
            Ok(_) => break,
            Err(status) if Instant::now() >= end => return Err(format!("failed to move {module} to {node}: {status}")),
            // The move can be rejected temporarily, for example while the module is already moving to another node.
            Err(_) => sleep(Duration::from_millis(20)).await,
        }
    }
    let left = end.saturating_duration_since(Instant::now());
    match seen(admin, left, |view| owner(view, module) == Some(node)).await {
        Ok(_) => Ok(()),
        Err(last) => {
            let events = match events(admin, module, 0).await {
                Ok(events) => events.iter().map(|event| format!("\n  {}: {}", event.kind, event.text)).collect(),
                Err(status) => status.to_string(),
            };
            Err(format!("waited {limit:?} for {module} on {node}; last seen: {last}\nevents: {events}"))
        }
    }
}

/// Returns a module's events after the log index `after`.
async fn events(admin: SocketAddr, module: &str, after: u64) -> Result<Vec<Event>, Status> {
    let request = EventsRequest { after, follow: false };
    let mut stream = AdminClient::new(connect_lazily(admin)).events(request).await?.into_inner();
    let mut events = Vec::new();
    while let Some(event) = stream.message().await? {
        if event.module == module {
            events.push(event);
        }
    }
    Ok(events)
}

/// Returns the names of the ready nodes.
#[must_use]
pub fn ready_nodes(view: &Cluster) -> BTreeSet<&str> {
    view.nodes.iter().filter(|node| node.state == "ready").map(|node| node.name.as_str()).collect()
}

/// Returns `true` if the cluster has a leader and at least one module, and all modules are serving.
#[must_use]
pub fn all_served(view: &Cluster) -> bool {
    !view.leader.is_empty() && !view.modules.is_empty() && view.modules.iter().all(|module| module.state == "serving")
}

/// Looks up a module by name.
#[must_use]
pub fn module<'a>(view: &'a Cluster, name: &str) -> Option<&'a ClusterModule> {
    view.modules.iter().find(|module| module.name == name)
}

/// Looks up a node by name.
#[must_use]
pub fn node<'a>(view: &'a Cluster, name: &str) -> Option<&'a ClusterNode> {
    view.nodes.iter().find(|node| node.name == name)
}

/// Returns the node that serves an exclusive module.
#[must_use]
pub fn owner<'a>(view: &'a Cluster, name: &str) -> Option<&'a str> {
    let module = module(view, name).filter(|module| module.kind == "exclusive" && module.state == "serving")?;
    module.hosts.first().map(|host| host.node.as_str())
}

/// Formats a short summary of a cluster view.
fn brief(view: &Cluster) -> String {
    let nodes = view.nodes.iter().map(|node| format!("{} {}", node.name, node.state));
    let modules = view.modules.iter().map(|module| {
        let hosts: Vec<String> = module.hosts.iter().map(|host| format!("{} {}", host.node, host.state)).collect();
        format!("{} {} on [{}] {:?}", module.name, module.state, hosts.join(", "), module.problems)
    });
    let list = |texts: &mut dyn Iterator<Item = String>| texts.collect::<Vec<_>>().join("; ");
    format!(
        "leader {:?}, index {}, placement {}\n  nodes: {}\n  modules: {}\n  problems: {:?}",
        view.leader,
        view.index,
        view.placement,
        list(&mut { nodes }),
        list(&mut { modules }),
        view.problems,
    )
}
