//! Gives the listeners a read-only view of this node and of its cluster.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
};

use outpost_placement::{Limits, State, Versions};
use outpost_proto::{
    admin::v1::{self as admin, DescribeResponse},
    id::{ModuleName, NodeId, Timestamp},
};
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};
use tokio_util::task::TaskTracker;

use super::ingress::Server;
use crate::{
    call::module::ModuleFacts,
    consensus::{LeaseView, Log, leader},
    host::census::Catalog,
    machine::clock,
    membership::{InstanceReport, Members, Stage, Unready},
    supervision::{Problem, Supervisor},
};

/// The facts about a node.
#[derive(Debug)]
pub(crate) struct Facts {
    application: String,
    version: String,
    pub(super) started: Instant,
    pub(super) started_at: Timestamp,
    pub(crate) modules: Vec<ModuleEntry>,
    cycles: Vec<Vec<ModuleName>>,
    serving: OnceLock<IngressFacts>,
    /// The node's name and its address for other nodes.
    pub(crate) cluster: OnceLock<(String, SocketAddr)>,
    /// The modules that run on this node.
    pub(crate) hosting: OnceLock<watch::Receiver<BTreeMap<ModuleName, InstanceReport>>>,
    pub(crate) stopping: OnceLock<()>,
    /// Set once this version of the program has read the state of the other versions in the cluster.
    pub(crate) reads_state: OnceLock<()>,
    /// The reason why this node could not yet replace the nodes that run.
    pub(crate) unready: Mutex<Option<Unready>>,
}

/// A module of the program, as operators see it.
#[derive(Debug)]
pub(crate) struct ModuleEntry {
    pub(crate) supervisor: Arc<Supervisor>,
    pub(crate) services: Vec<String>,
    /// The host and the first path of a web module.
    pub(crate) mount: Option<String>,
    /// The modules that it declares as its dependencies.
    pub(crate) calls: Vec<String>,
    /// The subscribers of its events.
    pub(crate) subscribers: Vec<admin::Subscriber>,
    /// The module that delivers its events, if that is another one.
    pub(crate) dispatcher: Option<String>,
    /// The rows of the module, if they are in this node's store.
    pub(crate) catalog: Option<Arc<dyn Catalog>>,
}

#[derive(Debug)]
struct IngressFacts {
    address: SocketAddr,
    tls: bool,
    connections: Arc<AtomicUsize>,
    calls: TaskTracker,
}

impl Facts {
    pub(crate) fn new(
        application: String,
        version: String,
        modules: Vec<ModuleEntry>,
        cycles: Vec<Vec<ModuleName>>,
    ) -> Self {
        Self {
            application,
            version,
            started: Instant::now(),
            started_at: clock::wall(),
            modules,
            cycles,
            serving: OnceLock::new(),
            cluster: OnceLock::new(),
            hosting: OnceLock::new(),
            stopping: OnceLock::new(),
            reads_state: OnceLock::new(),
            unready: Mutex::default(),
        }
    }

    pub(crate) fn serving(&self, ingress: &Server, calls: TaskTracker, tls: bool) {
        let facts =
            IngressFacts { address: ingress.address, tls, connections: Arc::clone(&ingress.connections), calls };
        self.serving.set(facts).ok();
    }

    /// Returns the modules of the program.
    pub(crate) fn modules(&self) -> impl Iterator<Item = &ModuleFacts> {
        self.modules.iter().map(|module| &*module.supervisor.facts)
    }

    pub(crate) fn module(&self, name: &str) -> Option<&ModuleFacts> {
        self.modules().find(|module| module.name.as_str() == name)
    }

    pub(super) fn catalog(&self, name: &str) -> Option<&dyn Catalog> {
        self.modules.iter().find(|module| module.supervisor.module().as_str() == name)?.catalog.as_deref()
    }

    pub(crate) fn supervisors(&self) -> impl Iterator<Item = &Arc<Supervisor>> {
        self.modules.iter().map(|module| &module.supervisor)
    }

    /// Returns the modules whose state this version of the program can't read.
    pub(crate) fn unreadable(&self) -> impl Iterator<Item = &Supervisor> {
        self.supervisors().map(Arc::as_ref).filter(|supervisor| supervisor.has_problem(Problem::Unreadable))
    }

    /// Returns how many instances have lost state on this node.
    pub(crate) fn losses(&self) -> usize {
        self.supervisors().map(|supervisor| supervisor.losses()).sum()
    }

    /// Describes the modules that run on this node or have a history here, in the order of their names.
    pub(crate) fn supervised(&self) -> Vec<admin::SupervisedModule> {
        let hosting = self.hosted_modules();
        let instances = self.hosting();
        let mut modules = Vec::new();
        for supervisor in self.supervisors() {
            let hosted = hosting.get(supervisor.module());
            if hosted.is_some() || supervisor.has_history() {
                let state = hosted.map_or("elsewhere", |hosted| hosted.state.as_str());
                modules.push(supervisor.describe(state, &instances));
            }
        }
        modules.sort_by(|a, b| a.name.cmp(&b.name));
        modules
    }

    /// Returns the modules that run on this node. One shard stands for its module: a failed one, or else one that serves.
    pub(crate) fn hosted_modules(&self) -> BTreeMap<ModuleName, InstanceReport> {
        let mut instances: Vec<_> = self.hosting().into_iter().collect();
        instances.sort_by_key(|(_, it)| (it.state == Stage::Failed, it.state == Stage::Serving, it.epoch));
        instances
            .into_iter()
            .filter_map(|(name, hosted)| Some((ModuleName::parse(name.module()).ok()?, hosted)))
            .collect()
    }

    /// Returns the modules and shards that run on this node.
    pub(crate) fn hosting(&self) -> BTreeMap<ModuleName, InstanceReport> {
        self.hosting.get().map(|hosting| hosting.borrow().clone()).unwrap_or_default()
    }

    /// Logs how many calls of each module end now without an answer.
    pub(crate) fn tell_cut(&self) {
        for module in self.modules() {
            let calls = module.host.under_way();
            if calls > 0 {
                tracing::warn!(module = %module.name, calls, "calls were cut off, since the node stops");
            }
        }
    }

    pub(crate) fn describe(&self) -> DescribeResponse {
        let hosting = self.hosted_modules();
        self.describe_as(|module| match hosting.get(&module.supervisor.facts.name).map(|hosted| hosted.state) {
            None => "elsewhere",
            Some(Stage::Starting) => "starting",
            Some(Stage::Failed) => "failed",
            Some(Stage::Ready | Stage::Serving | Stage::Draining) => "running",
        })
    }

    /// Describes the program. `state` returns the state of each module.
    pub(crate) fn describe_as(&self, state: impl Fn(&ModuleEntry) -> &'static str) -> DescribeResponse {
        let serving = self.serving.get();
        let node = admin::Node {
            application: self.application.clone(),
            version: self.version.clone(),
            ingress: serving.map(|serving| serving.address.to_string()).unwrap_or_default(),
            tls: serving.is_some_and(|serving| serving.tls),
            state: match (serving, self.stopping.get()) {
                (None, _) => "starting",
                (Some(_), None) => "serving",
                (Some(_), Some(())) => "stopping",
            }
            .to_owned(),
            uptime_seconds: self.started.elapsed().as_secs(),
            process_id: std::process::id(),
            calls_in_flight: serving.map_or(0, |serving| serving.calls.len() as u64),
            connections: serving.map_or(0, |serving| serving.connections.load(Ordering::Relaxed) as u64),
            name: self.cluster.get().map(|(name, _)| name.clone()).unwrap_or_default(),
            cluster: self.cluster.get().map(|(_, address)| address.to_string()).unwrap_or_default(),
        };
        let mut modules: Vec<admin::Module> = self
            .modules
            .iter()
            .map(|module| admin::Module {
                name: module.supervisor.facts.name.to_string(),
                state: state(module).to_owned(),
                services: module.services.clone(),
                mount: module.mount.clone().unwrap_or_default(),
                dependencies: module.calls.clone(),
                subscribers: module.subscribers.clone(),
                dispatcher: module.dispatcher.clone().unwrap_or_default(),
                public_methods: module.supervisor.facts.public.paths(),
                panics: module.supervisor.facts.observer.metrics.panics.load(Ordering::Relaxed),
            })
            .collect();
        modules.sort_by(|a, b| a.name.cmp(&b.name));
        let cycles =
            self.cycles.iter().map(|cycle| admin::Cycle { modules: cycle.iter().map(ToString::to_string).collect() });
        DescribeResponse { node: Some(node), modules, cycles: cycles.collect() }
    }
}

/// The cluster, as the operator's API and the metrics read it.
#[derive(Debug, Clone)]
pub(crate) struct View {
    pub(crate) me: NodeId,
    pub(crate) log: Log,
    pub(crate) members: watch::Receiver<Arc<Members>>,
    pub(crate) limits: Limits,
    pub(crate) versions: Arc<Versions>,
}

impl View {
    /// Returns what the leader knows from leases. On other nodes, the result is empty.
    pub(crate) fn heard(&self, state: &State) -> LeaseView {
        leader::heard(&self.log, state)
    }
}
