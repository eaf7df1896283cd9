//! INV-18: common changes can be rolled out and rolled back under load, without failed calls or overrides.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::SeqCst},
};

use outpost_proto::admin::v1::RunJobRequest;
use outpost_testkit::{TestCluster, nodes, until};
use outpost_tests::rollout::{AccountHandle, AuditHandle, ExtraHandle, Step};
use tokio::{sync::RwLock, task::JoinSet};

use crate::{
    rollout_fixture::{Method, Release, Shared, backlog_drains, start, step},
    rollouts::becomes_ready,
};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const KEYS: usize = 8;

/// A three-node cluster under continuous load.
struct Rollout {
    cluster: TestCluster,
    shared: Arc<Shared>,
    /// Handles on a running node, standing in for a load balancer.
    entry: Arc<RwLock<(AccountHandle, AuditHandle)>>,
    /// The number of acknowledged updates per key.
    counts: Arc<[AtomicU64; KEYS]>,
    callers: JoinSet<()>,
}

impl Rollout {
    async fn start(release: Release) -> Self {
        let (cluster, shared) = start(nodes(NODES.len()).unset("cluster.lease_duration"), release).await;
        let entry = Arc::new(RwLock::new((cluster.handle("n1"), cluster.handle("n1"))));
        let counts = Arc::new([const { AtomicU64::new(0) }; KEYS]);
        let mut rollout = Self { cluster, shared, entry, counts, callers: JoinSet::new() };
        for key in 0..KEYS {
            rollout.callers.spawn(call_forever(key, Arc::clone(&rollout.entry), Arc::clone(&rollout.counts)));
        }
        rollout.each_key_changes().await;
        rollout
    }

    /// Replaces the nodes one at a time, waiting for each to become ready.
    async fn roll_to(&mut self, release: Release) {
        *self.shared.release.lock().unwrap() = release;
        for (node, other) in NODES.into_iter().zip(NODES.into_iter().cycle().skip(1)) {
            *self.entry.write().await = (self.cluster.handle(other), self.cluster.handle(other));
            self.cluster.stop(node).await;
            self.cluster.restart(node).await;
            becomes_ready(&self.cluster, node).await;
            self.each_key_changes().await;
        }
    }

    fn counts(&self) -> [u64; KEYS] {
        self.counts.each_ref().map(|count| count.load(SeqCst))
    }

    /// Waits for a new call to start and complete for every key. Panics if a caller has failed.
    async fn each_key_changes(&mut self) {
        let before = self.counts();
        until("a call for each key", async || {
            if let Some(ended) = self.callers.try_join_next() {
                panic!("a call failed: {ended:?}");
            }
            let now = self.counts();
            if now.iter().zip(before).all(|(now, before)| *now > before + 1) { Ok(()) } else { Err(format!("{now:?}")) }
        })
        .await;
    }

    fn accounts(&self) -> AccountHandle {
        self.cluster.handle("n1")
    }

    /// Waits until the subscriber has received the events in `(from, to]` for every key.
    async fn audited(&self, from: [u64; KEYS], to: [u64; KEYS]) {
        until("the events", async || {
            let audited = self.shared.audited.lock().unwrap();
            let mut events = (0..KEYS).flat_map(|key| (from[key] + 1..=to[key]).map(move |it| (key.to_string(), it)));
            events.find(|event| !audited.contains(event)).map_or(Ok(()), |event| Err(format!("{event:?} is missing")))
        })
        .await;
    }

    async fn run_job(&self) {
        let before = self.shared.job_runs.load(SeqCst);
        let request = RunJobRequest { module: "audit".to_owned(), name: "report".to_owned(), ..Default::default() };
        let ask = async || self.cluster.any_admin().run_job(request.clone()).await.map_err(|error| error.to_string());
        until("the job to be known", ask).await;
        until("the job", async || (self.shared.job_runs.load(SeqCst) > before).then_some(()).ok_or_else(String::new))
            .await;
    }
}

async fn call_forever(key: usize, entry: Arc<RwLock<(AccountHandle, AuditHandle)>>, counts: Arc<[AtomicU64; KEYS]>) {
    loop {
        let handles = entry.read().await;
        let total = handles.0.add(step(&key.to_string())).await.unwrap().into_inner();
        assert_eq!(total.count, counts[key].fetch_add(1, SeqCst) + 1, "an update to key {key} was lost or duplicated");
        handles.1.ping(step("")).await.unwrap();
        drop(handles);
        // Local calls never yield, so the loop would otherwise monopolize a worker thread.
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
}

const FIRST: Release = Release {
    number: 1,
    is_in_memory: false,
    has_label: false,
    peek: Method::Absent,
    on_added: Method::Absent,
    has_job: false,
    has_extra: false,
    lacks_audit: false,
};

async fn field_survives_a_rollback(old: Release) {
    // The version number is unchanged, so the cluster cannot distinguish the rollback from a release that removes the
    // field.
    let new = Release { has_label: true, ..old };
    let mut rollout = Rollout::start(old).await;
    rollout.roll_to(new).await;
    rollout.accounts().add(Step { label: "gold".to_owned(), ..step("ada") }).await.unwrap();
    rollout.roll_to(old).await;
    rollout.accounts().add(step("ada")).await.unwrap();
    rollout.roll_to(new).await;
    let ada = rollout.accounts().get(step("ada")).await.unwrap().into_inner();
    assert_eq!((ada.count, ada.label.as_str()), (2, "gold"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn field_is_added_to_durable_entities() {
    field_survives_a_rollback(FIRST).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn field_is_added_to_entities_that_move() {
    field_survives_a_rollback(Release { is_in_memory: true, ..FIRST }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn method_is_added() {
    let mut rollout = Rollout::start(FIRST).await;
    rollout.roll_to(Release { number: 2, peek: Method::Plain, ..FIRST }).await;
    rollout.accounts().peek(step("ada")).await.unwrap();
    rollout.roll_to(FIRST).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn method_is_removed() {
    let first = Release { peek: Method::Plain, ..FIRST };
    let retired = Release { number: 2, peek: Method::Retired, ..FIRST };
    let mut rollout = Rollout::start(first).await;
    for release in [retired, Release { number: 3, ..FIRST }, retired, first] {
        rollout.roll_to(release).await;
    }
    rollout.accounts().peek(step("ada")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn subscriber_is_added() {
    let mut rollout = Rollout::start(FIRST).await;
    rollout.roll_to(Release { number: 2, on_added: Method::Subscribed, ..FIRST }).await;
    let from = rollout.counts();
    rollout.each_key_changes().await;
    rollout.audited(from, rollout.counts()).await;
    rollout.roll_to(FIRST).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn subscriber_is_removed() {
    let first = Release { on_added: Method::Subscribed, ..FIRST };
    let retired = Release { number: 2, on_added: Method::Retired, ..FIRST };
    let mut rollout = Rollout::start(first).await;
    rollout.shared.is_audit_failing.store(true, SeqCst);
    rollout.each_key_changes().await;
    let published = rollout.counts();
    rollout.roll_to(retired).await;
    rollout.shared.is_audit_failing.store(false, SeqCst);
    rollout.audited([0; KEYS], published).await;
    backlog_drains(&rollout.cluster).await;
    for release in [Release { number: 3, ..FIRST }, retired, first] {
        rollout.roll_to(release).await;
    }
    let from = rollout.counts();
    rollout.each_key_changes().await;
    rollout.audited(from, rollout.counts()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn job_is_added_and_removed() {
    let with_job = Release { number: 2, has_job: true, ..FIRST };
    let mut rollout = Rollout::start(FIRST).await;
    rollout.roll_to(with_job).await;
    rollout.run_job().await;
    rollout.roll_to(FIRST).await;
    rollout.roll_to(with_job).await;
    rollout.run_job().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn module_is_added_and_removed() {
    let with_extra = Release { number: 2, has_extra: true, ..FIRST };
    let mut rollout = Rollout::start(FIRST).await;
    for expected in [1, 2] {
        rollout.roll_to(with_extra).await;
        let total = rollout.cluster.handle::<ExtraHandle>("n1").count(step("ada")).await.unwrap();
        assert_eq!(total.get_ref().count, expected, "the state should be retained in the store");
        rollout.roll_to(FIRST).await;
    }
}
