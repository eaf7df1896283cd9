//! Turns the modules of a program into the parts of a node: slots, supervisors, and what the cluster is told.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use outpost_placement::{Interface, Kind, ModuleDeclaration, Notice};
use outpost_proto::{admin::v1::DescribeResponse, id::ModuleName, options};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, mpsc};
use tonic_health::server::HealthReporter;

use super::{app::App, cluster::join::Declaration, subscribers};
use crate::{
    call::{
        channel::DeclaredCalls,
        module::{ModuleFacts, ModuleTerms},
        shard::key_field::Router,
        slot::Slot,
        startup::StartupWaits,
        table::Table,
    },
    config::{ModuleValues, Settings},
    context::web::mount::Mount,
    delivery::attempt::Policy,
    entity::StoreCatalog,
    host::{lag::Lag, local::Tonic, queue::QueueLimits},
    link::external::{Contract, Externals},
    machine::Threads,
    migration::Runnable,
    module::{Program, Shared, StartError, StateMaker},
    security::{CallPolicy, ExternalTrust, FileFollower},
    server::{Facts, GrpcHealth, ModuleEntry, Reflection, Site},
    store::node_store::NodeStore,
    supervision::Supervisor,
};

const HEALTH: &str = "grpc.health.v1.Health";
/// The most events of supervision that wait for the placement log.
const NOTICES: usize = 64;

/// The number of the next node, which tells the nodes of one process apart.
static NODES: AtomicU32 = AtomicU32::new(0);

/// The modules of a program, before any of them runs.
pub(super) struct Modules {
    pub(super) facts: Arc<Facts>,
    pub(super) table: Arc<Table>,
    pub(super) reflection: Arc<Reflection>,
    pub(super) health: HealthReporter,
    pub(super) externals: Arc<Externals>,
    /// The objects that reload the credentials for external modules.
    pub(super) followed: Vec<Arc<dyn FileFollower>>,
    pub(super) declaration: Declaration,
    pub(super) waits: Arc<StartupWaits>,
    /// Wakes the driver.
    pub(super) wake: Arc<Notify>,
    pub(super) lag: Arc<Lag>,
    /// The largest message of a call, in bytes.
    pub(super) max_message: usize,
}

/// The parts of the modules that only one task may have.
pub(super) struct Workload {
    /// The modules, for the driver.
    pub(super) runnables: BTreeMap<ModuleName, Runnable>,
    /// The events of supervision, for the placement log.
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
) -> Result<(Modules, Workload), StartError> {
    let waits = Arc::new(StartupWaits::new(NODES.fetch_add(1, Ordering::Relaxed), program.names.clone()));
    let wake = Arc::new(Notify::new());
    let lag = Arc::new(Lag::default());
    let (notifier, notices) = mpsc::channel(NOTICES);
    let mut facts = facts(app, program, callers, settings, &wake, &lag, &notifier);
    for (entry, _) in facts.modules.iter_mut().zip(&app.modules).filter(|(_, module)| module.uses_store()) {
        let module = entry.supervisor.module().clone();
        entry.catalog = store.map(|store| Arc::new(StoreCatalog { store: Arc::clone(store), module }) as _);
    }
    let facts = Arc::new(facts);
    let runnables = runnables(app, program, configs, &facts, &waits, settings, store);

    let health = HealthReporter::new();
    let own = [Arc::new(Slot::built_in(HEALTH, Box::new(Tonic(GrpcHealth::server(&health)))))];
    // The application's slots come last, so that a module can bring its own health service.
    let slots = runnables.values().flat_map(|module| module.slots.iter().cloned());
    let table = Arc::new(Table::new(own.into_iter().chain(slots)));
    let reflection = Arc::new(reflection(app, &table, callers.clone()));

    let max_message = settings.ingress.max_message_size.in_memory();
    let declaration = declared(app, &facts, &reflection, max_message)?;
    let contracts = contracts(app, &facts, &reflection, settings)?;
    let followed = contracts.values().filter_map(|contract| contract.trust.follows()).collect();
    let externals = Externals::new(contracts, workers.clone(), Arc::clone(&wake));
    let modules =
        Modules { facts, table, reflection, health, externals, followed, declaration, waits, wake, lag, max_message };
    Ok((modules, Workload { runnables, notices }))
}

/// Returns each module, as the driver runs it.
fn runnables(
    app: &App,
    program: &Program,
    mut configs: ModuleValues,
    facts: &Facts,
    waits: &Arc<StartupWaits>,
    settings: &Settings,
    store: Option<&Arc<NodeStore>>,
) -> BTreeMap<ModuleName, Runnable> {
    for text in subscribers::loose_ends(app) {
        tracing::warn!("{text}");
    }
    let dialect = store.map(|store| store.database.dialect());
    let modules = app.modules.iter().zip(&program.names).zip(&facts.modules).enumerate();
    let runnable = modules.map(|(index, ((module, name), entry))| {
        let slots = module.services.iter().map(|service| {
            Arc::new(Slot::starting(service.clone(), Arc::clone(&entry.supervisor.facts), Arc::clone(waits)))
        });
        let shared = Shared::default();
        shared.get_or_insert_with(|| Policy::new(settings));
        if let Some(routes) = subscribers::routes(module, app, program, dialect) {
            shared.get_or_insert_with(|| routes);
        }
        let runnable = Runnable {
            shard: Arc::clone(&entry.supervisor.facts.whole),
            shared,
            activations: Arc::new(Semaphore::new(settings.node.max_concurrent_activations.into())),
            index,
            factory: module.factory.clone(),
            config: configs.remove(name.as_str()).map(|config| Arc::new(Mutex::new(config))),
            state: module.states.first().cloned(),
            store: if module.uses_store() { store.cloned() } else { None },
            class: module.class(),
            checkpoint_every: module.checkpoint_every(),
            supervisor: Arc::clone(&entry.supervisor),
            declared: Arc::new(DeclaredCalls { module: name.clone(), calls: program.calls[name].clone() }),
            slots: slots.collect(),
        };
        (name.clone(), runnable)
    });
    runnable.collect()
}

/// Returns the services of each module.
pub(crate) fn services(app: &App, program: &Program) -> BTreeMap<ModuleName, Vec<String>> {
    let services = app.modules.iter().map(|module| module.services.clone());
    program.names.iter().cloned().zip(services).collect()
}

/// The most bytes that all interfaces of a program may take in the log, compressed. They are in one entry, in base64.
const INTERFACES: usize = 512 << 10;

/// Describes the modules for the cluster, and gives each sharded one its routing.
fn declared(app: &App, facts: &Facts, reflection: &Reflection, max_message: usize) -> Result<Declaration, StartError> {
    let mut all = BTreeMap::new();
    let mut interfaces = BTreeMap::new();
    let mut left = INTERFACES;
    for (entry, module) in facts.modules.iter().zip(&app.modules) {
        let name = entry.supervisor.module();
        let mut declared = ModuleDeclaration {
            uses_store: module.uses_store(),
            services: entry.services.clone(),
            ..ModuleDeclaration::new(module.kind, module.class())
        };
        if declared.state.travels() {
            declared.schema = module.states.first().and_then(StateMaker::schema).map(Arc::new);
        }
        let descriptors = reflection.descriptors_of(&declared.services);
        for (service, set) in &descriptors {
            // Descriptors that can't be read fail the start below.
            declared.retired_methods.extend(options::retired(set, service).unwrap_or_default());
            for (_event, path) in options::subscriptions(set, service).unwrap_or_default() {
                declared.subscribers.push(path);
            }
        }
        if let Some(registration) = &module.sharding {
            if module.kind != Kind::Exclusive {
                let problem = "it is replicated or external too; remove one of the two declarations".to_owned();
                return Err(StartError::Sharding { module: name.clone(), problem });
            }
            let resolved = registration.resolve(&declared.services, &descriptors);
            let (router, sharding) =
                resolved.map_err(|error| StartError::Sharding { module: name.clone(), problem: error.to_string() })?;
            entry.supervisor.facts.router.set(Router { max_message, ..router }).ok();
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
                        "can't check the compatibility of this module's versions, because the program's compressed \
                         descriptors are larger than 512 KiB; import fewer files"
                    );
                }
            }
        }
        all.insert(name.clone(), declared);
    }
    Ok(Declaration { modules: all, interfaces })
}

/// Returns what the node needs to call each module outside the program.
fn contracts(
    app: &App,
    facts: &Facts,
    reflection: &Reflection,
    settings: &Settings,
) -> Result<BTreeMap<ModuleName, Contract>, StartError> {
    let contracts = facts.modules.iter().zip(&app.modules).map(|(entry, module)| {
        let own = settings.external.get(&module.name);
        let mut described = reflection.descriptors_of(&entry.services);
        let undescribed = entry.services.iter().find(|service| !described.contains_key(service.as_str())).cloned();
        let max_message = own.and_then(|own| own.max_message_size).unwrap_or(settings.ingress.max_message_size);
        if own.is_some_and(|own| own.skip_reflection) {
            described.clear();
        }
        let contract = Contract {
            services: entry.services.clone(),
            descriptors: described.into_iter().map(|(service, set)| (service.to_owned(), set)).collect(),
            trust: own.map(ExternalTrust::load).transpose()?.unwrap_or_default(),
            address: own.and_then(|own| own.address.clone()),
            lacks_code: module.kind == Kind::External,
            undescribed,
            max_message: max_message.in_memory(),
        };
        Ok((entry.supervisor.module().clone(), contract))
    });
    contracts.collect()
}

fn reflection(app: &App, table: &Table, callers: CallPolicy) -> Reflection {
    let services = table.slots().filter(|slot| !slot.service.is_web).cloned().collect();
    let given = app.modules.iter().flat_map(|module| module.descriptors.iter().copied());
    Reflection::new(services, callers, given.chain([tonic_health::pb::FILE_DESCRIPTOR_SET]).collect())
}

/// Returns the web modules. `is_api` says whether a service or an HTTP rule has a path.
///
/// # Errors
/// Another module, a service or a rule has the first path of one.
pub(super) fn sites(app: &App, program: &Program, is_api: impl Fn(&str) -> bool) -> Result<Vec<Site>, StartError> {
    let modules = app.modules.iter().zip(&program.names);
    let mounts: Vec<(&ModuleName, &Mount)> =
        modules.filter_map(|(module, name)| Some((name, module.mount.as_ref()?))).collect();
    let mut sites = Vec::new();
    for &(module, mount) in &mounts {
        let twin = mounts.iter().find(|(other, its_mount)| *other != module && its_mount.has_same_place(mount));
        let problem = match twin {
            Some((other, _)) => format!("module `{other}` is there too"),
            None if is_api(mount.path()) => "a gRPC service or a `google.api.http` rule has that path".to_owned(),
            None => {
                sites.push(Site::new(module, mount.clone()));
                continue;
            }
        };
        return Err(StartError::Mount { module: module.clone(), mount: mount.to_string(), problem });
    }
    Ok(sites)
}

/// Returns the table for gRPC at the ingress: the node's slots, and server reflection on them if it is enabled.
pub(super) fn with_reflection(
    table: &Table,
    reflection: &Reflection,
    settings: &Settings,
) -> Result<Table, StartError> {
    let slots: Vec<Arc<Slot>> = table.slots().filter(|slot| !slot.service.is_web).cloned().collect();
    if !settings.ingress.reflection {
        return Ok(Table::new(slots));
    }
    let reflection = reflection.for_clients().map_err(|error| StartError::Descriptors(error.to_string()))?;
    Ok(Table::new(reflection.into_iter().chain(slots)))
}

/// Returns the facts about a program that operators see.
fn facts(
    app: &App,
    program: &Program,
    callers: &CallPolicy,
    settings: &Settings,
    wake: &Arc<Notify>,
    lag: &Arc<Lag>,
    notices: &mpsc::Sender<Notice>,
) -> Facts {
    let queue_limits = QueueLimits {
        wait: settings.cluster.max_call_wait.get(),
        max: settings.cluster.max_waiting_calls,
        max_bytes: settings.cluster.max_waiting_bytes.in_memory(),
    };
    let mut modules = Vec::new();
    for (module, name) in app.modules.iter().zip(&program.names) {
        let class = module.class();
        let lag = settings.supervision.load_shedding.then(|| Arc::clone(lag));
        let terms = ModuleTerms {
            dedupe_cache_moves: class.travels(),
            public: module.exposed(),
            callers: callers.clone(),
            queue_limits,
            hinted: Arc::clone(wake),
            lag,
            inline_threshold: settings.supervision.inline_threshold.get(),
            layers: app.interceptors.clone(),
        };
        let supervisor = Supervisor::new(
            ModuleFacts::new(name.clone(), terms),
            class,
            module.budget.clone(),
            notices.clone(),
            Arc::clone(wake),
        );
        modules.push(ModuleEntry {
            supervisor,
            services: module.services.clone(),
            mount: module.mount.as_ref().map(ToString::to_string),
            calls: program.calls[name].iter().map(ToString::to_string).collect(),
            subscribers: subscribers::of(module, app),
            dispatcher: module.dispatcher().map(|dispatcher| dispatcher.name),
            catalog: None,
        });
    }
    Facts::new(app.name.clone(), app.version.clone(), modules, program.cycles())
}

/// Describes a program that does not run.
pub(crate) fn describe(app: &App, program: &Program) -> DescribeResponse {
    let callers = CallPolicy::default();
    let settings = Settings::default();
    let notices = mpsc::channel(1).0;
    facts(app, program, &callers, &settings, &Arc::default(), &Arc::default(), &notices).describe_as(|_| "declared")
}
