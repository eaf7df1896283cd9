//! A test program with configurable releases, and helpers for rolling them out.

use std::{
    collections::BTreeSet,
    marker::PhantomData,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use outpost::{App, BoxError, Context, Cron, Entity, EntityState, Module, Shards, StateClass, Topic};
use outpost_proto::admin::v1::TreeRequest;
use outpost_testkit::{Setup, TestCluster, until};
use outpost_tests::rollout::{
    Added, Step, Total,
    account_server::{AccountCall, KeyedAccount},
    audit_server::{Audit, AuditServer},
    extra_server::KeyedExtra,
};
use serde::{Deserialize, Serialize};
use tonic::{Request, Response, Status};

/// Label that makes an account schedule a periodic `Peek` reminder, which increments its count on each firing.
pub(crate) const REMIND: &str = "remind";

/// How a release declares a method.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Method {
    #[default]
    Absent,
    Plain,
    Subscribed,
    Retired,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Release {
    /// The major version.
    pub(crate) number: u32,
    /// Whether accounts are kept in memory, in which case they are transferred with their shards.
    pub(crate) is_in_memory: bool,
    pub(crate) has_label: bool,
    pub(crate) peek: Method,
    pub(crate) on_added: Method,
    pub(crate) has_job: bool,
    pub(crate) has_extra: bool,
    pub(crate) lacks_audit: bool,
}

/// State shared between the test and all nodes.
#[derive(Default)]
pub(crate) struct Shared {
    /// The release that newly started nodes run.
    pub(crate) release: Mutex<Release>,
    /// The key and count of each event that the subscriber has processed.
    pub(crate) audited: Mutex<BTreeSet<(String, u64)>>,
    pub(crate) is_audit_failing: AtomicBool,
    pub(crate) job_runs: AtomicU64,
}

trait Balance: EntityState {
    fn add(&mut self, label: String);
    fn total(&self) -> Total;
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Plain {
    pub(crate) count: u64,
}

impl Balance for Plain {
    fn add(&mut self, _: String) {
        self.count += 1;
    }

    fn total(&self) -> Total {
        Total { count: self.count, label: String::new() }
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Labelled {
    count: u64,
    #[serde(default)]
    label: String,
}

impl Balance for Labelled {
    fn add(&mut self, label: String) {
        self.count += 1;
        self.label.push_str(&label);
    }

    fn total(&self) -> Total {
        Total { count: self.count, label: self.label.clone() }
    }
}

struct Accounts<T> {
    /// Only durable accounts can publish.
    added: Option<Topic<Added>>,
    peek: Method,
    state: PhantomData<T>,
}

impl<T: Balance> KeyedAccount for Accounts<T> {
    type State = T;

    async fn add(&self, account: &mut Entity<T>, step: Step) -> Result<Total, Status> {
        let event = Added { key: step.key, count: account.total().count + 1 };
        if let Some(added) = &self.added {
            added.publish(account, &event)?;
        }
        if step.label == REMIND {
            let peek = AccountCall::peek(&self::step(&event.key));
            account.remind("peek", peek.every(Duration::from_millis(50)))?;
        }
        account.add(step.label);
        Ok(account.total())
    }

    async fn get(&self, account: &Entity<T>, _: Step) -> Result<Total, Status> {
        Ok(account.total())
    }

    async fn peek(&self, account: &mut Entity<T>, _: Step) -> Result<Total, Status> {
        check_presence(self.peek)?;
        if account.idempotency_key().is_some() {
            account.add(String::new());
        }
        Ok(account.total())
    }
}

/// Simulates an absent method, since all releases share one generated server. Like tonic, it leaves the status message
/// empty.
fn check_presence(method: Method) -> Result<(), Status> {
    if method == Method::Absent { Err(Status::unimplemented("")) } else { Ok(()) }
}

fn accounts<T: Balance>(release: Release) -> Module {
    let new = move |added| Accounts { added, peek: release.peek, state: PhantomData::<T> };
    let module = match release.is_in_memory {
        true => Module::entities("accounts", move || new(None)).state(StateClass::Ephemeral),
        false => Module::entities("accounts", move |added: Topic<Added>| new(Some(added))),
    };
    module.sharded(Shards::new(4))
}

struct Auditor {
    shared: Arc<Shared>,
    on_added: Method,
}

#[tonic::async_trait]
impl Audit for Auditor {
    async fn ping(&self, _: Request<Step>) -> Result<Response<Total>, Status> {
        Ok(Response::new(Total::default()))
    }

    async fn on_added(&self, request: Request<Added>) -> Result<Response<Total>, Status> {
        check_presence(self.on_added)?;
        if self.shared.is_audit_failing.load(SeqCst) {
            return Err(Status::internal("failure injected by test"));
        }
        let Added { key, count } = request.into_inner();
        self.shared.audited.lock().unwrap().insert((key, count));
        Ok(Response::new(Total::default()))
    }
}

fn audit(release: Release, shared: &Arc<Shared>) -> Module {
    let shared = Arc::clone(shared);
    let new = move |ctx: Context| {
        if release.has_job {
            let shared = Arc::clone(&shared);
            ctx.cron("report", Cron::new("0 0 1 1 *", "UTC").unwrap(), move || {
                shared.job_runs.fetch_add(1, SeqCst);
                std::future::ready(Ok(()))
            });
        }
        let auditor = Auditor { shared: Arc::clone(&shared), on_added: release.on_added };
        std::future::ready(Ok::<_, BoxError>(AuditServer::new(auditor)))
    };
    Module::new("audit", new).stateless().public_methods(["Ping"])
}

struct Counter;

impl KeyedExtra for Counter {
    type State = u64;

    async fn count(&self, count: &mut Entity<u64>, _: Step) -> Result<Total, Status> {
        **count += 1;
        Ok(Total { count: **count, label: String::new() })
    }
}

/// Compiles the service descriptors for a release.
fn descriptors(release: Release) -> &'static [u8] {
    let mut text = String::new();
    for line in include_str!("../proto/rollout/v1/rollout.proto").lines() {
        let (signature, method) = match line.split_once(" returns (Total)") {
            Some((signature, _)) if signature.contains("Peek") => (signature, release.peek),
            Some((signature, _)) if signature.contains("OnAdded") => (signature, release.on_added),
            _ => {
                text += &format!("{line}\n");
                continue;
            }
        };
        let options = match method {
            Method::Absent => continue,
            Method::Plain => "",
            Method::Subscribed => "option (outpost.v1.subscribe) = true;",
            Method::Retired => "option (outpost.v1.retired) = true;",
        };
        text += &format!("{signature} returns (Total) {{ {options} }}\n");
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("release.proto"), text).unwrap();
    let imports = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto/proto");
    let mut compiler = protox::Compiler::new([dir.path(), &imports]).unwrap();
    compiler.include_imports(true).open_file("release.proto").unwrap();
    compiler.encode_file_descriptor_set().leak()
}

fn app(shared: &Arc<Shared>) -> App {
    let release = *shared.release.lock().unwrap();
    let descriptors = descriptors(release);
    let accounts = if release.has_label { accounts::<Labelled>(release) } else { accounts::<Plain>(release) };
    let app = App::new("bank", &format!("{}.0.0", release.number)).add(accounts.descriptors(descriptors));
    let app = if release.lacks_audit { app } else { app.add(audit(release, shared).descriptors(descriptors)) };
    if !release.has_extra {
        return app;
    }
    app.add(Module::entities("extra", || Counter).unsharded().descriptors(descriptors))
}

pub(crate) async fn start(setup: Setup, release: Release) -> (TestCluster, Arc<Shared>) {
    let shared = Arc::new(Shared { release: Mutex::new(release), ..Shared::default() });
    let of_nodes = Arc::clone(&shared);
    let setup = setup.set("health.listen", "127.0.0.1:0");
    (setup.start(move || app(&of_nodes)).await, shared)
}

/// Waits until there are no pending deliveries.
pub(crate) async fn backlog_drains(cluster: &TestCluster) {
    until("the backlog to drain", async || {
        let tree = cluster.any_admin().tree(TreeRequest::default()).await.unwrap().into_inner();
        let modules = tree.nodes.into_iter().flat_map(|node| node.modules);
        let waiting: Vec<_> = modules.flat_map(|module| module.backlogs).filter(|it| it.waiting > 0).collect();
        if waiting.is_empty() { Ok(()) } else { Err(format!("{waiting:?}")) }
    })
    .await;
}

pub(crate) fn step(key: &str) -> Step {
    Step { key: key.to_owned(), label: String::new() }
}
