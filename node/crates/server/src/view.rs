//! Read-only views of the local node and the cluster, for use by the listeners.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
};

use outpost_call::{host::entity_admin::StoreAdmin, routing::module::ModuleInfo};
use outpost_cluster::{InstanceReport, InstanceStage, Log, Members, NotReadyReason};
use outpost_core::machine::clock;
use outpost_jobs::runner::JobRunner;
use outpost_module::supervision::{Problem, Supervisor};
use outpost_placement::{CompatChecker, MoveLimits};
use outpost_proto::{
    admin::v1::{self as admin, DescribeResponse},
    id::{ModuleName, NodeId, Timestamp},
};
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};
use tokio_util::task::TaskTracker;

use crate::ingress::{IngressServer, web::sockets::SocketTracker};

/// Information about the local node and the modules in its application.
#[derive(Debug)]
pub struct NodeInfo {
    application: String,
    version: String,
    pub(crate) started: Instant,
    pub(crate) started_at: Timestamp,
    pub modules: Vec<ModuleEntry>,
    cycles: Vec<Vec<ModuleName>>,
    serving: OnceLock<IngressInfo>,
    /// The node's name and cluster address.
    pub cluster: OnceLock<(String, SocketAddr)>,
    /// Status of the module instances hosted on this node.
    pub hosting: OnceLock<watch::Receiver<BTreeMap<ModuleName, InstanceReport>>>,
    pub sockets: OnceLock<Arc<SocketTracker>>,
    pub jobs: OnceLock<Arc<JobRunner>>,
    pub stopping: OnceLock<()>,
    /// Set once this node has verified that it can read state written by the other program versions in the cluster.
    pub state_check_passed: OnceLock<()>,
    /// The reason this node is not ready to replace an existing node, if any.
    pub unready: Mutex<Option<NotReadyReason>>,
}

/// Metadata about a registered module, as exposed by the admin API.
#[derive(Debug)]
pub struct ModuleEntry {
    pub supervisor: Arc<Supervisor>,
    pub services: Vec<String>,
    /// Host and path prefix at which the module is mounted, if it is a web module.
    pub mount: Option<String>,
    /// Names of the module's declared dependencies.
    pub calls: Vec<String>,
    /// Subscribers to the module's events.
    pub subscribers: Vec<admin::Subscriber>,
    /// Whether the module has entities or jobs in this node's store.
    pub uses_store: bool,
    /// Access to the module's entities and their deliveries, if they are kept in this node's store.
    pub catalog: Option<Arc<dyn StoreAdmin>>,
}

#[derive(Debug)]
struct IngressInfo {
    address: SocketAddr,
    tls: bool,
    connections: Arc<AtomicUsize>,
    calls: TaskTracker,
}

impl NodeInfo {
    pub fn new(application: String, version: String, modules: Vec<ModuleEntry>, cycles: Vec<Vec<ModuleName>>) -> Self {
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
            sockets: OnceLock::new(),
            jobs: OnceLock::new(),
            stopping: OnceLock::new(),
            state_check_passed: OnceLock::new(),
            unready: Mutex::default(),
        }
    }

    pub fn serving(&self, ingress: &IngressServer, calls: TaskTracker, tls: bool) {
        let info = IngressInfo { address: ingress.address, tls, connections: Arc::clone(&ingress.connections), calls };
        self.serving.set(info).ok();
    }

    /// Returns an iterator over all registered modules.
    pub fn modules(&self) -> impl Iterator<Item = &ModuleInfo> {
        self.modules.iter().map(|module| &*module.supervisor.info)
    }

    pub fn module(&self, name: &str) -> Option<&ModuleInfo> {
        self.modules().find(|module| module.name.as_str() == name)
    }

    pub(crate) fn catalog(&self, name: &str) -> Option<&dyn StoreAdmin> {
        self.modules.iter().find(|module| module.supervisor.module().as_str() == name)?.catalog.as_deref()
    }

    pub fn supervisors(&self) -> impl Iterator<Item = &Arc<Supervisor>> {
        self.modules.iter().map(|module| &module.supervisor)
    }

    /// Returns the modules whose existing state cannot be read by this version of the application.
    pub fn unreadable(&self) -> impl Iterator<Item = &Supervisor> {
        self.supervisors().map(Arc::as_ref).filter(|supervisor| supervisor.has_problem(Problem::Unreadable))
    }

    /// Returns the supervision status of every module that is or was hosted on this node, sorted by name.
    pub(crate) fn supervised(&self) -> Vec<admin::SupervisedModule> {
        let hosting = self.hosted_modules();
        let mut modules = Vec::new();
        for supervisor in self.supervisors() {
            let hosted = hosting.get(supervisor.module());
            if hosted.is_some() || supervisor.has_history() {
                let state = hosted.map_or("elsewhere", |hosted| hosted.state.as_str());
                modules.push(supervisor.describe(state));
            }
        }
        modules.sort_by(|a, b| a.name.cmp(&b.name));
        modules
    }

    /// Returns one report for each module hosted on this node.
    ///
    /// For a sharded module, only one shard is reported. A failed shard is chosen if there is one, followed by a
    /// serving shard.
    pub fn hosted_modules(&self) -> BTreeMap<ModuleName, InstanceReport> {
        let mut instances: Vec<_> = self.hosting().into_iter().collect();
        instances
            .sort_by_key(|(_, it)| (it.state == InstanceStage::Failed, it.state == InstanceStage::Serving, it.epoch));
        // Later entries overwrite earlier ones in the map, so the last shard in this order wins.
        instances
            .into_iter()
            .filter_map(|(name, hosted)| Some((ModuleName::parse(name.module()).ok()?, hosted)))
            .collect()
    }

    /// Returns a report for every module and shard hosted on this node.
    pub fn hosting(&self) -> BTreeMap<ModuleName, InstanceReport> {
        self.hosting.get().map(|hosting| hosting.borrow().clone()).unwrap_or_default()
    }

    /// Logs the number of in-flight calls that are being cancelled in each module.
    pub fn log_cancelled_calls(&self) {
        for module in self.modules() {
            let calls = module.host.in_flight_calls();
            if calls > 0 {
                tracing::warn!(module = %module.name, calls, "cancelling in-flight calls for shutdown");
            }
        }
    }

    pub fn describe(&self) -> DescribeResponse {
        let hosting = self.hosted_modules();
        self.describe_as(|module| match hosting.get(&module.supervisor.info.name).map(|hosted| hosted.state) {
            None => "elsewhere",
            Some(InstanceStage::Starting) => "starting",
            Some(InstanceStage::Failed) => "failed",
            Some(InstanceStage::Ready | InstanceStage::Serving | InstanceStage::Draining) => "running",
        })
    }

    /// Describes the node and its modules, using `state` to determine the state of each module.
    pub fn describe_as(&self, state: impl Fn(&ModuleEntry) -> &'static str) -> DescribeResponse {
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
                name: module.supervisor.info.name.to_string(),
                state: state(module).to_owned(),
                services: module.services.clone(),
                mount: module.mount.clone().unwrap_or_default(),
                dependencies: module.calls.clone(),
                subscribers: module.subscribers.clone(),
                public_methods: module.supervisor.info.public.paths(),
                panics: module.supervisor.info.observer.metrics.panics.load(Ordering::Relaxed),
            })
            .collect();
        modules.sort_by(|a, b| a.name.cmp(&b.name));
        let cycles =
            self.cycles.iter().map(|cycle| admin::Cycle { modules: cycle.iter().map(ToString::to_string).collect() });
        DescribeResponse { node: Some(node), modules, cycles: cycles.collect() }
    }
}

/// A read-only view of the cluster, used by the admin API and for metrics.
#[derive(Debug, Clone)]
pub struct ClusterHandle {
    pub me: NodeId,
    pub log: Log,
    pub members: watch::Receiver<Arc<Members>>,
    pub limits: MoveLimits,
    pub versions: Arc<CompatChecker>,
}
