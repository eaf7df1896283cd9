//! Runs nodes the way that a hosting platform does: with a database URL, a secret and a port.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    net::SocketAddr,
    process::{ExitStatus, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use outpost_credentials::{Role, secret::ClusterSecret};
use outpost_proto::admin::v1::{Cluster, MoveRequest, WatchRequest, admin_client::AdminClient};
use outpost_testkit::{until, within};
use outpost_tests::{
    authority::{SECRET, connection, wall},
    clients::{Load, Service},
    keyed::v1::{Step, counter_client::CounterClient},
    ports,
    processes::{all_served, connect_lazily, owner, ready_nodes},
    scrape::probe,
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    process::{Child, Command},
    task::JoinSet,
    time::sleep,
};
use tonic::{Status, transport::Channel};

/// A set of identical processes. Each is identified by a number that is never reused.
pub(crate) struct Deployment {
    /// The environment of processes that start from now on.
    pub(crate) environment: BTreeMap<&'static str, String>,
    instances: Vec<Instance>,
    /// Channels to the processes that receive traffic.
    endpoints: Arc<Mutex<BTreeMap<usize, Channel>>>,
    dir: TempDir,
}

struct Instance {
    child: Child,
    secret: Option<ClusterSecret>,
    ingress: SocketAddr,
    admin: SocketAddr,
    health: SocketAddr,
}

impl Deployment {
    pub(crate) fn new(url: &str) -> Self {
        let environment = [("TEST_APP", "mixed"), ("DATABASE_URL", url), ("OUTPOST_CLUSTER__SECRET", SECRET)];
        let environment = environment.into_iter().map(|(name, value)| (name, value.to_owned())).collect();
        Self { environment, instances: Vec::new(), endpoints: Arc::default(), dir: tempfile::tempdir().unwrap() }
    }

    pub(crate) fn set(&mut self, name: &'static str, value: &str) {
        self.environment.insert(name, value.to_owned());
    }

    /// Starts a process without waiting for it.
    pub(crate) fn spawn(&mut self) -> usize {
        let number = self.instances.len();
        let [ingress, cluster, admin, health] = [(); 4].map(|()| ports::reserve());
        let mut command = Command::new(env!("CARGO_BIN_EXE_node"));
        command.env_clear().envs(&self.environment).env("PORT", ingress.port().to_string());
        // These would have working defaults if each process had its own machine.
        command.args(["--cluster-listen", &cluster.to_string(), "--admin-listen", &admin.to_string()]);
        command.args(["--set", &format!("health.listen={health}")]);
        let log = File::create(self.dir.path().join(format!("{number}.log"))).unwrap();
        command.current_dir(self.dir.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).kill_on_drop(true);
        let secret = ClusterSecret::parse(&self.environment["OUTPOST_CLUSTER__SECRET"]).ok();
        self.instances.push(Instance { child: command.spawn().unwrap(), secret, ingress, admin, health });
        number
    }

    /// Starts `count` processes at the same time, and sends traffic to each of them once it is ready.
    pub(crate) async fn start(&mut self, count: usize) -> Vec<usize> {
        let numbers: Vec<usize> = (0..count).map(|_| self.spawn()).collect();
        for &number in &numbers {
            self.wait_until_ready(number).await;
            self.endpoints.lock().unwrap().insert(number, self.channel(number));
        }
        numbers
    }

    pub(crate) async fn wait_until_ready(&self, number: usize) {
        until("the readiness probe", async || self.readiness(number).await).await;
    }

    /// Sends one readiness probe, and returns the response if the process is not ready.
    pub(crate) async fn readiness(&self, number: usize) -> Result<(), String> {
        match probe(self.instances[number].health, "/readyz").await {
            Ok((200, _)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    }

    /// Starts `count` processes one after the other, so that the first one is the leader, and waits until they agree.
    pub(crate) async fn start_in_order(&mut self, count: usize) -> Vec<usize> {
        let mut numbers = Vec::new();
        for _ in 0..count {
            numbers.extend(self.start(1).await);
        }
        for &number in &numbers {
            self.settled(number, count).await;
        }
        numbers
    }

    /// Returns `true` if a process has exited.
    pub(crate) fn has_exited(&mut self, number: usize) -> bool {
        self.instances[number].child.try_wait().unwrap().is_some()
    }

    /// Asserts that a process is still running, and has started its node exactly once.
    pub(crate) fn assert_never_restarted(&mut self, number: usize) {
        assert!(!self.has_exited(number), "process {number} has exited");
        assert_eq!(self.log(number).matches(" ingress=").count(), 1, "process {number} has restarted");
    }

    /// Connects to a process's port without sending anything, as a TCP health check does, and waits for it to hang up.
    pub(crate) async fn check_port(&self, number: usize) {
        let mut stream = TcpStream::connect(self.instances[number].ingress).await.unwrap();
        stream.shutdown().await.unwrap();
        within("the connection to be closed", stream.read_to_end(&mut Vec::new())).await.unwrap();
    }

    pub(crate) fn signal(&self, numbers: &[usize], signal: &str) {
        let pids = numbers.iter().map(|number| self.instances[*number].child.id().unwrap().to_string());
        assert!(std::process::Command::new("kill").args(["-s", signal]).args(pids).status().unwrap().success());
    }

    /// Takes processes out of rotation, signals all of them, and waits for them to exit.
    async fn end(&mut self, numbers: &[usize], signal: &str) -> Vec<ExitStatus> {
        self.endpoints.lock().unwrap().retain(|number, _| !numbers.contains(number));
        self.signal(numbers, signal);
        let mut statuses = Vec::new();
        for &number in numbers {
            statuses.push(self.exit_status(number).await);
        }
        statuses
    }

    pub(crate) async fn stop(&mut self, numbers: &[usize]) {
        let statuses = self.end(numbers, "TERM").await;
        assert!(statuses.iter().all(ExitStatus::success), "{statuses:?}");
    }

    pub(crate) async fn kill(&mut self, numbers: &[usize]) {
        self.end(numbers, "KILL").await;
    }

    pub(crate) async fn exit_status(&mut self, number: usize) -> ExitStatus {
        within("a node to exit", self.instances[number].child.wait()).await.unwrap()
    }

    pub(crate) fn log(&self, number: usize) -> String {
        fs::read_to_string(self.dir.path().join(format!("{number}.log"))).unwrap()
    }

    /// Counts the occurrences of `text` in the logs of all processes.
    pub(crate) fn count_in_logs(&self, text: &str) -> usize {
        (0..self.instances.len()).map(|number| self.log(number).matches(text).count()).sum()
    }

    /// Returns `true` if no process has created a file in its working directory.
    pub(crate) fn has_only_logs(&self) -> bool {
        fs::read_dir(self.dir.path()).unwrap().count() == self.instances.len()
    }

    pub(crate) fn channel(&self, number: usize) -> Channel {
        connect_lazily(self.instances[number].ingress)
    }

    pub(crate) fn admin(&self, number: usize) -> AdminClient<Channel> {
        self.admin_with(number, self.instances[number].secret.as_ref().unwrap())
    }

    pub(crate) fn admin_with(&self, number: usize, secret: &ClusterSecret) -> AdminClient<Channel> {
        let credentials = secret.issue(Role::Operator("ada".to_owned()), wall()).unwrap();
        AdminClient::new(connection(self.instances[number].admin, &credentials))
    }

    /// Waits until a node's view of the cluster satisfies `condition`, and returns that view.
    pub(crate) async fn view(&self, number: usize, reason: &str, condition: impl Fn(&Cluster) -> bool) -> Cluster {
        let check = async || {
            sleep(Duration::from_millis(50)).await;
            let views = self.admin(number).watch(WatchRequest {}).await.map_err(|status| status.to_string())?;
            let view = views.into_inner().message().await.map_err(|status| status.to_string())?.unwrap_or_default();
            if condition(&view) { Ok(view) } else { Err(format!("{view:?}")) }
        };
        until(reason, check).await
    }

    /// Waits until a node sees `nodes` ready nodes, and all modules are being served.
    pub(crate) async fn settled(&self, number: usize, nodes: usize) -> Cluster {
        self.view(number, "the cluster to settle", |view| ready_nodes(view).len() == nodes && all_served(view)).await
    }

    pub(crate) async fn name(&self, number: usize) -> String {
        self.view(number, "a view", |_| true).await.seen_by
    }

    /// Moves a module to a process, and returns that node's view once it serves the module.
    pub(crate) async fn move_module(&self, module: &str, to: usize) -> Cluster {
        let node = self.name(to).await;
        let request = MoveRequest { module: module.to_owned(), node: node.clone(), ..MoveRequest::default() };
        until("the move to start", async || self.admin(to).r#move(request.clone()).await.map_err(|it| it.to_string()))
            .await;
        self.view(to, "the move", |view| owner(view, module) == Some(&node)).await
    }

    /// Starts a client of the module that runs on every node, for each of the given processes. A call fails if it takes
    /// longer than a second.
    pub(crate) fn start_stateless_calls(&self, numbers: &[usize]) -> Load {
        let mut load = Load::default();
        for &number in numbers {
            load.add(&format!("process {number}"), self.channel(number), Service::Everywhere, Duration::from_secs(1));
        }
        load
    }

    /// Adds to a counter and returns its previous value.
    pub(crate) async fn add(&self, number: usize, key: &str, amount: i64) -> Result<i64, Status> {
        Ok(CounterClient::new(self.channel(number)).add(step(key, amount)).await?.get_ref().value)
    }

    pub(crate) async fn get(&self, number: usize, key: &str) -> Result<i64, Status> {
        Ok(CounterClient::new(self.channel(number)).get(step(key, 0)).await?.get_ref().value)
    }

    /// Starts clients that each increment their own counter, taking turns among the processes that receive traffic.
    pub(crate) fn start_traffic(&self) -> Traffic {
        let mut traffic = Traffic { is_stopping: Arc::default(), clients: JoinSet::new() };
        for client in 0..8 {
            let endpoints = Arc::clone(&self.endpoints);
            let is_stopping = Arc::clone(&traffic.is_stopping);
            let mut report = ClientReport { key: format!("client-{client}"), ..ClientReport::default() };
            traffic.clients.spawn(async move {
                for turn in client.. {
                    sleep(Duration::from_millis(40)).await;
                    if is_stopping.load(SeqCst) {
                        break;
                    }
                    let channels: Vec<Channel> = endpoints.lock().unwrap().values().cloned().collect();
                    if !channels.is_empty() {
                        report.increment(channels[turn % channels.len()].clone()).await;
                    }
                }
                report
            });
        }
        traffic
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for number in self.instances.len().saturating_sub(12)..self.instances.len() {
                let log = self.log(number);
                let lines: Vec<&str> = log.lines().collect();
                eprintln!("---- log of process {number}:\n{}", lines[lines.len().saturating_sub(40)..].join("\n"));
            }
        }
    }
}

fn step(key: &str, amount: i64) -> Step {
    Step { key: key.to_owned(), amount, ..Step::default() }
}

pub(crate) struct Traffic {
    is_stopping: Arc<AtomicBool>,
    clients: JoinSet<ClientReport>,
}

#[derive(Debug, Default)]
struct ClientReport {
    key: String,
    acknowledged: i64,
    /// Value of the counter after the last acknowledged call.
    last_value: i64,
    failures: Vec<Status>,
}

impl ClientReport {
    async fn increment(&mut self, channel: Channel) {
        match CounterClient::new(channel).add(step(&self.key, 1)).await {
            Ok(previous) => {
                let previous = previous.get_ref().value;
                assert!(previous >= self.last_value, "a change was lost: found {previous} in {self:?}");
                self.acknowledged += 1;
                self.last_value = previous + 1;
            }
            Err(status) => self.failures.push(status),
        }
    }
}

impl Traffic {
    /// Stops the clients and checks their counters through a node. Returns the errors that they received.
    pub(crate) async fn stop(self, deployment: &Deployment, number: usize) -> Vec<Status> {
        self.is_stopping.store(true, SeqCst);
        let mut failures = Vec::new();
        let mut acknowledged = 0;
        for report in self.clients.join_all().await {
            let stored = deployment.get(number, &report.key).await.unwrap();
            let attempts = report.acknowledged + report.failures.len() as i64;
            assert!(
                report.acknowledged > 0 && (report.last_value..=attempts).contains(&stored),
                "{stored}, {report:?}"
            );
            acknowledged += report.acknowledged;
            failures.extend(report.failures);
        }
        eprintln!("{acknowledged} calls succeeded and {} failed", failures.len());
        failures
    }
}
