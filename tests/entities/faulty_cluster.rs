//! Runs an application on three nodes, and injects faults.
//!
//! By default, the tests that use it only inject a few faults. `.ci/slow` sets `TEST_SCALE=full` to run them at
//! full size.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use outpost_proto::admin::v1::{Cluster, ClusterModule, SplitRequest};
use outpost_testkit::until;
use outpost_tests::processes::{Fleet, START, module, node, ready_nodes, seen};
use rand::seq::IndexedRandom as _;
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use tonic::{Status, transport::Channel};

pub(crate) const NODES: usize = 3;
/// Time after which a move is assumed to have been aborted.
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection to each node.
#[derive(Debug)]
pub(crate) struct Connections {
    channels: Vec<Channel>,
    stopped: Arc<AtomicUsize>,
}

impl Connections {
    /// Returns the channel to a random node. Like a load balancer, this avoids a node that is known to be down.
    pub(crate) fn any(&self) -> Channel {
        loop {
            let index = rand::random_range(0..NODES);
            if index != self.stopped.load(SeqCst) {
                return self.channels[index].clone();
            }
        }
    }
}

/// Awaits a call with a timeout.
pub(crate) async fn call<T>(call: impl Future<Output = Result<tonic::Response<T>, Status>>) -> Result<T, Status> {
    let result = tokio::time::timeout(CALL_TIMEOUT, call).await;
    Ok(result.map_err(|_| Status::deadline_exceeded("the client timed out"))??.into_inner())
}

#[derive(Debug)]
pub(crate) struct FaultyCluster {
    fleet: Fleet,
    /// Path of the store, if it is a SQLite database.
    sqlite_path: Option<PathBuf>,
    /// Names of the application's sharded modules.
    modules: &'static [&'static str],
    /// The module whose shards the faults are aimed at.
    target: &'static str,
    /// Index of the node that is down, or [`NODES`] if all nodes are running.
    stopped: Arc<AtomicUsize>,
    /// Generation of the last process that was stopped.
    stopped_generation: u64,
}

impl FaultyCluster {
    /// Starts the application that `TEST_APP={app}` selects. Faults are initially aimed at the first of its `modules`.
    pub(crate) async fn start(url: &str, app: &str, modules: &'static [&'static str]) -> Self {
        // Without rebalancing, shards stay where the test puts them.
        let settings = [&format!("store.url={url}"), "cluster.lease_duration=3s", "cluster.max_rebalance_moves=0"];
        let fleet = Fleet::of(env!("CARGO_BIN_EXE_node"), NODES, &settings);
        let stopped = Arc::new(AtomicUsize::new(NODES));
        let sqlite_path = url.strip_prefix("sqlite:").map(PathBuf::from);
        let mut cluster = Self { fleet, sqlite_path, modules, target: modules[0], stopped, stopped_generation: 0 };
        for index in 0..NODES {
            cluster.install(index, app);
        }
        cluster.fleet.start_all().await;
        cluster
    }

    pub(crate) fn connect(&self) -> Connections {
        let channels = self.fleet.nodes().iter().map(|node| node.channel()).collect();
        Connections { channels, stopped: Arc::clone(&self.stopped) }
    }

    pub(crate) fn fleet(&self) -> &Fleet {
        &self.fleet
    }

    /// Aims the following faults at the shards of `module`.
    pub(crate) fn target(&mut self, module: &'static str) {
        self.target = module;
    }

    fn install(&mut self, index: usize, app: &str) {
        self.fleet.node_mut(index).wrapper = vec!["env".to_owned(), format!("TEST_APP={app}")];
    }

    /// Returns the shards of the target module.
    fn shards<'a>(&self, view: &'a Cluster) -> &'a [ClusterModule] {
        shards_of(view, self.target)
    }

    fn are_all_served(&self, view: &Cluster) -> bool {
        let mut modules = self.modules.iter().map(|name| shards_of(view, name));
        modules.all(|shards| !shards.is_empty() && shards.iter().all(is_served))
    }

    /// Waits until all nodes are ready and all shards are served, and returns that view.
    async fn settled(&self, at: usize) -> Cluster {
        let is_settled = |view: &Cluster| ready_nodes(view).len() == NODES && self.are_all_served(view);
        self.fleet.until(at, "every shard to be served", START, is_settled).await
    }

    async fn random_shard(&self) -> ClusterModule {
        self.shards(&self.settled(0).await).choose(&mut rand::rng()).unwrap().clone()
    }

    /// Moves a random shard to another node, and waits until it is served there.
    pub(crate) async fn move_shard(&self) {
        self.move_shard_to(|owner| (owner + rand::random_range(1..NODES)) % NODES).await;
    }

    /// Moves a random shard to the node that `choose` returns for its owner, and waits until it is served there.
    pub(crate) async fn move_shard_to(&self, choose: impl Fn(usize) -> usize) {
        // A move can be rejected or aborted, for example if a node hasn't noticed a restart yet.
        until("a shard to move", async || {
            let shard = self.random_shard().await;
            let target = choose(self.fleet.index(&shard.hosts[0].node));
            self.fleet.start_move(0, &shard.name, target).await.map_err(|status| status.to_string())?;
            let target = &self.fleet.node(target).name;
            let has_moved = |view: &Cluster| {
                self.shards(view).iter().any(|it| it.name == shard.name && is_served(it) && it.hosts[0].node == *target)
            };
            seen(self.fleet.node(0).admin, MOVE_TIMEOUT, has_moved).await
        })
        .await;
    }

    /// Splits a random shard, and waits until its halves are served.
    pub(crate) async fn split_shard(&self) {
        let before = self.shards(&self.settled(0).await).len();
        until("a shard to split", async || {
            let request = SplitRequest { module: self.random_shard().await.name, ..SplitRequest::default() };
            self.fleet.admin(0).split(request).await.map_err(|status| status.to_string())
        })
        .await;
        self.fleet
            .until(0, "the split", START, |view| self.shards(view).len() > before && self.are_all_served(view))
            .await;
    }

    /// Sends SIGKILL to the owner of a random shard.
    pub(crate) async fn kill_owner(&mut self) {
        let index = self.fleet.index(&self.random_shard().await.hosts[0].node);
        self.note_generation(index).await;
        self.fleet.kill(index).await;
        self.stopped.store(index, SeqCst);
    }

    /// Suspends the owner of a random shard until its shards have failed over, and then lets it resume its work.
    pub(crate) async fn pause_owner(&self) {
        let index = self.fleet.index(&self.random_shard().await.hosts[0].node);
        // A node that is suspended in the middle of a SQLite transaction locks out all others until it resumes, which
        // rules out a failover. Holding the write lock ensures that it isn't in one.
        let lock = self.lock_sqlite().await;
        self.fleet.freeze(index);
        wait_until_suspended(self.fleet.node(index).pid()).await;
        drop(lock);
        self.stopped.store(index, SeqCst);
        self.failed_over().await;
        self.fleet.thaw(index);
        // The node that was paused comes last, because its view is out of date at first.
        for offset in 1..=NODES {
            self.settled((index + offset) % NODES).await;
        }
        self.stopped.store(NODES, SeqCst);
    }

    /// Takes the store's write lock if it is a SQLite database. Dropping the connection releases the lock.
    async fn lock_sqlite(&self) -> Option<rusqlite::Connection> {
        let path = self.sqlite_path.clone()?;
        let locked = tokio::task::spawn_blocking(move || {
            let connection = rusqlite::Connection::open(path)?;
            connection.busy_timeout(START)?;
            connection.execute_batch("BEGIN IMMEDIATE").map(|()| connection)
        });
        Some(locked.await.unwrap().expect("failed to lock the store"))
    }

    /// Waits until the other nodes have taken over the shards of the node that is down.
    pub(crate) async fn failed_over(&self) {
        let index = self.stopped.load(SeqCst);
        let name = &self.fleet.node(index).name;
        let has_failed_over =
            |view: &Cluster| self.shards(view).iter().all(|it| is_served(it) && it.hosts[0].node != *name);
        self.fleet.until((index + 1) % NODES, "the failover", START, has_failed_over).await;
    }

    /// Starts the node that is down, and waits until all nodes see it as ready.
    pub(crate) async fn restart(&mut self) {
        let index = self.stopped.load(SeqCst);
        self.fleet.start(index);
        let name = &self.fleet.node(index).name;
        let is_back = |view: &Cluster| node(view, name).is_some_and(|it| it.generation > self.stopped_generation);
        for at in 0..NODES {
            self.fleet.until(at, "the new process", START, is_back).await;
            self.settled(at).await;
        }
        self.stopped.store(NODES, SeqCst);
    }

    /// Shuts a node down gracefully, and restarts it with another version of the application.
    pub(crate) async fn deploy(&mut self, index: usize, app: &str) {
        self.note_generation(index).await;
        self.stopped.store(index, SeqCst);
        self.fleet.terminate(index);
        assert!(self.fleet.ended(index, START).await.success(), "the node should shut down cleanly");
        self.install(index, app);
        self.restart().await;
    }

    async fn note_generation(&mut self, index: usize) {
        let view = self.settled(index).await;
        self.stopped_generation = node(&view, &self.fleet.node(index).name).unwrap().generation;
    }
}

/// Waits until all threads of a child process have stopped. On a busy machine, they keep running for a while after
/// SIGSTOP has been sent.
async fn wait_until_suspended(pid: u32) {
    let pid = Pid::from_raw(pid.cast_signed()).unwrap();
    let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    let status = tokio::task::spawn_blocking(move || waitid(WaitId::Pid(pid), options)).await.unwrap().unwrap();
    assert!(status.is_some_and(|status| status.stopped()), "the node should be suspended, but it has exited");
}

fn shards_of<'a>(view: &'a Cluster, name: &str) -> &'a [ClusterModule] {
    module(view, name).map_or(&[], |module| &module.shards)
}

/// Returns `true` if a shard accepts calls. A shard counts as impaired while one of the indexes is incomplete.
fn is_served(shard: &ClusterModule) -> bool {
    matches!(&*shard.state, "serving" | "impaired") && shard.active_move.is_none() && !shard.hosts.is_empty()
}
