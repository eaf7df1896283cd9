//! Builds the runtime structures for a program's modules: slots, supervisors and the declaration sent to the cluster.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use indexmap::IndexMap;
use outpost_call::{
    auth::callers::{CallPolicy, ServiceMethods},
    host::{lag::SchedulerLag, local::TonicService, queue_limits::QueueLimits},
    link::external::{ExternalModuleSpec, ExternalModules},
    routing::{
        channel::DeclaredCalls,
        module::{ModuleCallOptions, ModuleInfo},
        shard::key_field::ShardRouter,
        slot::Slot,
        startup::StartupWaits,
        table::ServiceTable,
    },
    web::mount::Mount,
};
use outpost_core::{
    config::{ModuleValues, Settings},
    machine::Threads,
};
use outpost_jobs::{
    delivery::{engine::DeliveryPolicy, running::RunningDeliveries},
    routes::MethodRoutes,
};
use outpost_module::{SharedValues, StartError, StateFactory, supervision::Supervisor};
use outpost_placement::{CollectionSchema, HostingKind, Interface, ModuleDeclaration, Notice};
use outpost_proto::{admin::v1::DescribeResponse, id::ModuleName, options};
use outpost_security::{ExternalTrust, Reloadable};
use outpost_server::{GrpcHealth, ModuleEntry, NodeInfo, Reflection, WebRoute, moves::ModuleRuntime};
use outpost_store::node_store::NodeStore;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, mpsc};
use tonic_health::server::HealthReporter;

use super::{app::App, cluster::join::ProgramDeclaration, entities::ProgramEntities, subscribers};
use crate::module::program::Program;

const HEALTH: &str = "grpc.health.v1.Health";
/// Maximum number of supervision events that can be queued for the placement log.
const NOTICE_QUEUE_CAPACITY: usize = 64;

/// Counter that assigns each node a unique number, since tests run several nodes in one process.
static NEXT_NODE_NUMBER: AtomicU32 = AtomicU32::new(0);

/// The shared state for a program's modules, assembled before any of them start.
pub(super) struct AssembledModules {
    pub(super) info: Arc<NodeInfo>,
    pub(super) table: Arc<ServiceTable>,
    pub(super) reflection: Arc<Reflection>,
    pub(super) health: HealthReporter,
    pub(super) externals: Arc<ExternalModules>,
    /// Reloaders for the credentials of external modules.
    pub(super) watched_files: Vec<Arc<dyn Reloadable>>,
    pub(super) declaration: ProgramDeclaration,
    pub(super) entities: ProgramEntities,
    pub(super) waits: Arc<StartupWaits>,
    /// Wakes the module driver.
    pub(super) wake: Arc<Notify>,
    pub(super) lag: Arc<SchedulerLag>,
    pub(super) deliveries: RunningDeliveries,
    pub(super) methods: Arc<MethodRoutes>,
    /// Maximum message size, in bytes.
    pub(super) max_message: usize,
}

/// The parts of the module setup that are each consumed by a single task and therefore cannot be shared.
pub(super) struct ModuleWorkload {
    /// The modules for the driver to run.
    pub(super) runnables: BTreeMap<ModuleName, ModuleRuntime>,
    /// Supervision events to be recorded in the placement log.
    pub(super) notices: mpsc::Receiver<Notice>,
}

pub(super) fn assemble(
    app: &App,
    program: &Program,
    configs: ModuleValues,
    settings: &Settings,
    callers: &CallPolicy,
    workers: &Threads,
    store: Option<&Arc<NodeStore>>,
) -> Result<(AssembledModules, ModuleWorkload), StartError> {
    let waits = Arc::new(StartupWaits::new(NEXT_NODE_NUMBER.fetch_add(1, Ordering::Relaxed), program.names.clone()));
    let wake = Arc::new(Notify::new());
    let lag = Arc::new(SchedulerLag::default());
    let (notifier, notices) = mpsc::channel(NOTICE_QUEUE_CAPACITY);
    let entities = ProgramEntities::new(&app.modules, &app.version, store);
    let mut info = node_info(app, program, callers, settings, &wake, &lag, &notifier);
    for (entry, _) in info.modules.iter_mut().zip(&app.modules).filter(|(_, it)| it.uses_store() || it.uses_jobs()) {
        entry.uses_store = store.is_some();
        entry.catalog = store.and_then(|store| entities.catalog(store, entry.supervisor.module()));
    }
    let info = Arc::new(info);
    let runnables = runnables(app, program, configs, &info, &waits, settings, store);
    let methods = Arc::new(subscribers::method_routes(app));
    for (module, name) in app.modules.iter().zip(&program.names) {
        if let Some(routes) = subscribers::routes(module, name, app, program, &methods) {
            runnables[name].shared.get_or_insert_with(|| routes);
        }
    }
    let deliveries = RunningDeliveries::default();
    for module in runnables.values() {
        module.shared.get_or_insert_with(|| DeliveryPolicy::new(settings, deliveries.clone()));
    }

    let health = HealthReporter::new();
    let own = [Arc::new(Slot::built_in(HEALTH, Box::new(TonicService(GrpcHealth::server(&health)))))];
    // The application's slots go last so that a module can override the built-in health service.
    let slots = runnables.values().flat_map(|module| module.slots.iter().cloned());
    let table = Arc::new(ServiceTable::new(own.into_iter().chain(slots)));
    let reflection = Arc::new(reflection(app, &table, callers.clone()));

    let max_message = settings.ingress.max_message_size.as_usize();
    let declaration = declared(app, &info, &reflection, max_message)?;
    let contracts = contracts(app, &info, &reflection, settings)?;
    let watched_files = contracts.values().filter_map(|contract| contract.trust.watched_files()).collect();
    let externals = ExternalModules::new(contracts, workers.clone(), Arc::clone(&wake));
    let modules = AssembledModules {
        info,
        table,
        reflection,
        health,
        externals,
        watched_files,
        declaration,
        entities,
        waits,
        wake,
        lag,
        deliveries,
        methods,
        max_message,
    };
    Ok((modules, ModuleWorkload { runnables, notices }))
}

/// Builds the driver's representation of each module.
fn runnables(
    app: &App,
    program: &Program,
    mut configs: ModuleValues,
    info: &NodeInfo,
    waits: &Arc<StartupWaits>,
    settings: &Settings,
    store: Option<&Arc<NodeStore>>,
) -> BTreeMap<ModuleName, ModuleRuntime> {
    // An event without a publisher or subscriber is allowed, so mention these in a single line rather than warning.
    let unmatched = subscribers::unmatched_events(app);
    if !unmatched.is_empty() {
        tracing::info!(details = unmatched.join("; "), "some events have no publisher or no subscriber");
    }
    let modules = app.modules.iter().zip(&program.names).zip(&info.modules).enumerate();
    let runnable = modules.map(|(index, ((module, name), entry))| {
        let recorded_keys = module.recorded_keys();
        let slots = module.services.iter().map(|service| {
            let slot = Slot::starting(service.clone(), Arc::clone(&entry.supervisor.info), Arc::clone(waits));
            slot.service.deliveries.recorded_keys.get_or_init(|| recorded_keys.clone());
            Arc::new(slot)
        });
        let runnable = ModuleRuntime {
            shard: Arc::clone(&entry.supervisor.info.whole),
            shared: SharedValues::default(),
            activations: Arc::new(Semaphore::new(settings.node.max_concurrent_activations.into())),
            index,
            factory: module.factory(),
            config: configs.remove(name.as_str()).map(|config| Arc::new(Mutex::new(config))),
            state: module.states.first().cloned(),
            store: if module.uses_store() { store.cloned() } else { None },
            class: module.class(),
            supervisor: Arc::clone(&entry.supervisor),
            declared: Arc::new(DeclaredCalls { module: name.clone(), calls: program.calls[name].clone() }),
            slots: slots.collect(),
        };
        (name.clone(), runnable)
    });
    runnable.collect()
}

/// Returns the services of each module.
pub(crate) fn services(app: &App, program: &Program) -> BTreeMap<ModuleName, ServiceMethods> {
    let services = app.modules.iter().map(|module| module.service_methods());
    program.names.iter().cloned().zip(services).collect()
}

/// Maximum total size of a program's compressed interfaces, in bytes.
///
/// The limit exists because all of them are stored, base64-encoded, in a single log entry.
const MAX_INTERFACES_SIZE: usize = 512 << 10;

/// Builds the module declarations to register with the cluster, and installs the router of each sharded module.
fn declared(
    app: &App,
    info: &NodeInfo,
    reflection: &Reflection,
    max_message: usize,
) -> Result<ProgramDeclaration, StartError> {
    let mut all = BTreeMap::new();
    let mut interfaces = BTreeMap::new();
    let mut left = MAX_INTERFACES_SIZE;
    for (entry, module) in info.modules.iter().zip(&app.modules) {
        let name = entry.supervisor.module();
        let mut declared = ModuleDeclaration {
            uses_store: module.uses_store(),
            services: entry.services.clone(),
            ..ModuleDeclaration::new(module.kind, module.class())
        };
        if declared.state.travels() {
            declared.schema = module.states.first().and_then(StateFactory::schema).map(Arc::new);
        }
        for collection in &module.data.collections {
            let position = collection.position.iter().map(ToString::to_string).collect();
            let schema = CollectionSchema { position, rows: (collection.schema)() };
            declared.collections.insert(collection.name.to_owned(), Arc::new(schema));
        }
        let descriptors = reflection.descriptors_of(&declared.services);
        for (service, set) in &descriptors {
            // Errors can be ignored here because invalid descriptors are reported below.
            declared.retired_methods.extend(options::retired(set, service).unwrap_or_default());
            for (_event, path) in options::subscriptions(set, service).unwrap_or_default() {
                declared.subscribers.push(path);
            }
        }
        if let Some(registration) = &module.sharding {
            if module.kind != HostingKind::Exclusive {
                let problem =
                    "the module is also registered as replicated or external; remove one of the two options".to_owned();
                return Err(StartError::Sharding { module: name.clone(), problem });
            }
            let resolved = registration.resolve(&declared.services, &descriptors);
            let (router, sharding) =
                resolved.map_err(|error| StartError::Sharding { module: name.clone(), problem: error.to_string() })?;
            entry.supervisor.info.router.set(ShardRouter { max_message, ..router }).ok();
            declared.sharding = Some(sharding);
        }
        if !descriptors.is_empty() {
            let (digest, interface) = Interface::pack(&descriptors);
            interface.services().map_err(|error| StartError::Descriptors(error.to_string()))?;
            match left.checked_sub(interface.packed_size()) {
                Some(rest) => {
                    left = rest;
                    declared.interface = Some(digest.clone());
                    interfaces.insert(digest, interface);
                }
                None => {
                    tracing::warn!(
                        module = %name,
                        bytes = interface.packed_size(),
                        left,
                        "skipping compatibility checks for module because the program's compressed descriptors exceed \
                         512 KiB; reduce the number of imported `.proto` files"
                    );
                }
            }
        }
        all.insert(name.clone(), declared);
    }
    let mut rust_services = Vec::new();
    for (entry, module) in info.modules.iter().zip(&app.modules).filter(|(_, it)| it.kind != HostingKind::External) {
        rust_services
            .extend(module.definitions.iter().map(|definition| (entry.supervisor.module().clone(), *definition)));
    }
    Ok(ProgramDeclaration { modules: all, interfaces, rust_services })
}

/// Builds the contract for calling each module as an external service. Every module needs one, because any of them can
/// be moved out of the program at runtime.
fn contracts(
    app: &App,
    info: &NodeInfo,
    reflection: &Reflection,
    settings: &Settings,
) -> Result<IndexMap<ModuleName, ExternalModuleSpec>, StartError> {
    let contracts = info.modules.iter().zip(&app.modules).map(|(entry, module)| {
        let own = settings.external.get(&module.name);
        let mut described = reflection.descriptors_of(&entry.services);
        let undescribed = entry.services.iter().find(|service| !described.contains_key(service.as_str())).cloned();
        let max_message = own.and_then(|own| own.max_message_size).unwrap_or(settings.ingress.max_message_size);
        if own.is_some_and(|own| own.skip_reflection) {
            described.clear();
        }
        let contract = ExternalModuleSpec {
            services: entry.services.clone(),
            descriptors: described.into_iter().map(|(service, set)| (service.to_owned(), set)).collect(),
            trust: own.map(ExternalTrust::load).transpose()?.unwrap_or_default(),
            address: own.and_then(|own| own.address.clone()),
            lacks_code: module.kind == HostingKind::External,
            undescribed,
            max_message: max_message.as_usize(),
        };
        Ok((entry.supervisor.module().clone(), contract))
    });
    contracts.collect()
}

fn reflection(app: &App, table: &ServiceTable, callers: CallPolicy) -> Reflection {
    let services = table.slots().filter(|slot| !slot.service.is_web).cloned().collect();
    let given = app.modules.iter().flat_map(|module| module.descriptors.iter().copied());
    Reflection::new(services, callers, given.chain([tonic_health::pb::FILE_DESCRIPTOR_SET]).collect())
}

/// Returns the route for each web module. `is_api` reports whether a path belongs to a public method.
///
/// # Errors
/// Returns an error if a module's mount point conflicts with another web module, a service or an HTTP rule.
pub(super) fn sites(app: &App, program: &Program, is_api: impl Fn(&str) -> bool) -> Result<Vec<WebRoute>, StartError> {
    let mut mounts: Vec<(&ModuleName, Mount, &[Mount])> = Vec::new();
    for (module, name) in app.modules.iter().zip(&program.names) {
        mounts.extend(module.mounts().into_iter().map(|mount| (name, mount, module.open_to_all_origins())));
    }
    let mut sites = Vec::new();
    for &(module, ref mount, cross_origin_routes) in &mounts {
        let overlap = mounts.iter().find(|(other, its_mount, _)| *other != module && its_mount.overlaps(mount));
        let problem = match overlap {
            Some((other, its_mount, _)) if its_mount.prefix == mount.prefix => {
                format!("module `{other}` is already mounted there")
            }
            Some((other, its_mount, _)) => format!(
                "it overlaps with `{its_mount}` of module `{other}`, and neither is more specific; use a longer prefix, or \
                 serve both from one module"
            ),
            None if is_api(mount.path()) => {
                "the path is already used by a gRPC service or a `google.api.http` rule".to_owned()
            }
            None => {
                sites.push(WebRoute::new(module, mount.clone(), cross_origin_routes.to_vec()));
                continue;
            }
        };
        return Err(StartError::Mount { module: module.clone(), mount: mount.to_string(), problem });
    }
    Ok(sites)
}

/// Builds the ingress's gRPC routing table from the node's slots, adding server reflection if it is enabled.
pub(super) fn with_reflection(
    table: &ServiceTable,
    reflection: &Reflection,
    settings: &Settings,
) -> Result<ServiceTable, StartError> {
    let slots: Vec<Arc<Slot>> = table.slots().filter(|slot| !slot.service.is_web).cloned().collect();
    if !settings.ingress.reflection {
        return Ok(ServiceTable::new(slots));
    }
    let reflection = reflection.for_clients().map_err(|error| StartError::Descriptors(error.to_string()))?;
    Ok(ServiceTable::new(reflection.into_iter().chain(slots)))
}

/// Builds the program information that is exposed to operators, including a supervisor for each module.
fn node_info(
    app: &App,
    program: &Program,
    callers: &CallPolicy,
    settings: &Settings,
    wake: &Arc<Notify>,
    lag: &Arc<SchedulerLag>,
    notices: &mpsc::Sender<Notice>,
) -> NodeInfo {
    let queue_limits = QueueLimits {
        wait: settings.cluster.max_call_wait.get(),
        max: settings.cluster.max_waiting_calls,
        max_bytes: settings.cluster.max_waiting_bytes.as_usize(),
    };
    let mut modules = Vec::new();
    for (module, name) in app.modules.iter().zip(&program.names) {
        let class = module.class();
        let mounts: Vec<String> = module.mounts().iter().map(ToString::to_string).collect();
        let lag = settings.supervision.load_shedding.then(|| Arc::clone(lag));
        let terms = ModuleCallOptions {
            public: module.exposed(),
            callers: callers.clone(),
            queue_limits,
            hinted: Arc::clone(wake),
            lag,
            inline_threshold: settings.supervision.inline_threshold.get(),
            layers: app.interceptors.clone(),
            is_preemptible: module.uses_store(),
        };
        let supervisor = Supervisor::new(
            ModuleInfo::new(name.clone(), terms),
            class,
            module.budget.clone(),
            notices.clone(),
            Arc::clone(wake),
        );
        modules.push(ModuleEntry {
            supervisor,
            services: module.services.clone(),
            mount: Some(mounts.join(", ")).filter(|mounts| !mounts.is_empty()),
            calls: program.calls[name].iter().map(ToString::to_string).collect(),
            subscribers: subscribers::of(module, app),
            uses_store: false,
            catalog: None,
        });
    }
    NodeInfo::new(app.name.clone(), app.version.clone(), modules, program.cycles())
}

/// Describes a program without starting it.
pub(crate) fn describe(app: &App, program: &Program) -> DescribeResponse {
    let callers = CallPolicy::default();
    let settings = Settings::default();
    // No module runs, so no notices are sent and the receiver can be dropped.
    let notices = mpsc::channel(1).0;
    node_info(app, program, &callers, &settings, &Arc::default(), &Arc::default(), &notices).describe_as(|_| "declared")
}
