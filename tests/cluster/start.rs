//! Tests for node startup and the errors that prevent it.

use std::{
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use outpost::{
    App, BoxError, Config, ConfigSources, Context, Module, ModuleName, Node, ProgramError, Secret, SerdeState,
    StartError, State, StopReport,
    config::{ConfigError, HumanDuration},
    services,
};
use outpost_testkit::{until, within};
use outpost_tests::{
    ScriptedService, app, ports, relay,
    scrape::probe,
    v1::{
        Answer, Ask, KindsHandle, RelayHandle,
        kinds_client::KindsClient,
        kinds_server::{Kinds, KindsServer},
        relay_client::RelayClient,
        relay_server::{Relay, RelayServer},
    },
};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tonic::{Request, Response, Status, Streaming, service::LayerExt as _, transport::Endpoint};
use tonic_health::pb::{
    HealthCheckRequest,
    health_check_response::ServingStatus,
    health_client::HealthClient,
    health_server::{Health, HealthServer},
};

use crate::status::UNREACHABLE_STORE;

/// A service that responds with a fixed text and counts its calls.
#[derive(Debug, Clone, Default)]
pub(crate) struct Responder {
    pub(crate) text: String,
    calls: Arc<AtomicU64>,
}

impl Responder {
    fn respond(&self) -> Result<Response<Answer>, Status> {
        let number = self.calls.fetch_add(1, Ordering::SeqCst) as i64 + 1;
        Ok(Response::new(Answer { text: self.text.clone(), number, ..Answer::default() }))
    }
}

#[tonic::async_trait]
impl Relay for Responder {
    async fn unary(&self, _: Request<Ask>) -> Result<Response<Answer>, Status> {
        self.respond()
    }
}

#[tonic::async_trait]
impl Kinds for Responder {
    async fn unary(&self, _: Request<Ask>) -> Result<Response<Answer>, Status> {
        self.respond()
    }

    type ServerStreamStream = tokio_stream::Empty<Result<Answer, Status>>;

    async fn server_stream(&self, _: Request<Ask>) -> Result<Response<Self::ServerStreamStream>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn client_stream(&self, _: Request<Streaming<Ask>>) -> Result<Response<Answer>, Status> {
        Err(Status::unimplemented(""))
    }

    type BidiStream = tokio_stream::Empty<Result<Answer, Status>>;

    async fn bidi(&self, _: Request<Streaming<Ask>>) -> Result<Response<Self::BidiStream>, Status> {
        Err(Status::unimplemented(""))
    }
}

type FactoryResult<S> = Result<S, BoxError>;

async fn kinds() -> FactoryResult<KindsServer<impl Kinds>> {
    Ok(KindsServer::new(Responder::default()))
}

async fn responder() -> FactoryResult<RelayServer<impl Relay>> {
    Ok(RelayServer::new(Responder::default()))
}

async fn health() -> FactoryResult<HealthServer<impl Health>> {
    Ok(tonic_health::server::health_reporter().1)
}

fn program() -> App {
    App::new("test", "1.0.0")
}

async fn start(app: App) -> Node {
    within("startup", app.start(&ConfigSources::on_free_ports())).await.unwrap()
}

async fn start_error(app: App) -> StartError {
    start_error_with(app, ConfigSources::on_free_ports()).await
}

async fn start_error_with(app: App, sources: ConfigSources) -> StartError {
    within("startup to fail", app.start(&sources)).await.expect_err("startup should fail")
}

fn names(modules: &[ModuleName]) -> Vec<&str> {
    modules.iter().map(ModuleName::as_str).collect()
}

// Invalid programs

async fn program_errors(app: App) -> Vec<ProgramError> {
    match start_error(app).await {
        StartError::Program(errors) => errors,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn service_registered_twice_is_refused() {
    let errors = program_errors(program().add(Module::new("first", kinds)).add(Module::new("second", kinds))).await;
    let [ProgramError::DuplicateService { service, first, second }] = errors.as_slice() else { panic!("{errors:?}") };
    assert_eq!((service.as_str(), first.as_str(), second.as_str()), ("kinds.v1.Kinds", "first", "second"));

    let twice = async || Ok::<_, BoxError>(services(KindsServer::new(Responder::default())).and(kinds().await?));
    let errors = program_errors(program().add(Module::new("greedy", twice))).await;
    let [ProgramError::DuplicateService { first, second, .. }] = errors.as_slice() else { panic!("{errors:?}") };
    assert_eq!((first.as_str(), second.as_str()), ("greedy", "greedy"));
}

#[tokio::test]
async fn unregistered_dependency_is_refused() {
    let errors = program_errors(program().add(Module::new("relay", relay))).await;
    let [ProgramError::UnknownService { module, service, known }] = errors.as_slice() else { panic!("{errors:?}") };
    assert_eq!((module.as_str(), service.as_str()), ("relay", "kinds.v1.Kinds"));
    assert_eq!(known, &["relay"]);

    let errors = program_errors(program().add(Module::new("kinds", kinds).depends_on("nobody"))).await;
    let [ProgramError::UnknownModule { module, dependency, .. }] = errors.as_slice() else { panic!("{errors:?}") };
    assert_eq!((module.as_str(), dependency.as_str()), ("kinds", "nobody"));
}

#[tokio::test]
async fn duplicate_module_name_is_refused() {
    let errors = program_errors(program().add(Module::new("same", kinds)).add(Module::new("same", responder))).await;
    let [ProgramError::DuplicateName(name)] = errors.as_slice() else { panic!("{errors:?}") };
    assert_eq!(name.as_str(), "same");
}

// Factories

#[tokio::test]
async fn a_factory_that_fails_is_named_with_its_causes() {
    #[derive(Debug, thiserror::Error)]
    #[error("failed to open the store")]
    struct Store(#[source] std::io::Error);

    let factory = || async {
        let cause = std::io::Error::other("the disk is gone");
        if true { Err(BoxError::from(Store(cause))) } else { kinds().await }
    };
    let error = start_error(program().add(Module::new("broken", factory)).add(Module::new("relay", relay))).await;
    let StartError::Factory { module, error } = error else { panic!("{error:?}") };
    assert_eq!((module.as_str(), error.as_str()), ("broken", "failed to open the store: the disk is gone"));
}

#[tokio::test]
async fn a_factory_that_panics_is_named() {
    let at_once = || {
        assert!(!std::hint::black_box(true), "in its first lines");
        async { kinds().await }
    };
    let later = || async {
        tokio::task::yield_now().await;
        assert!(!std::hint::black_box(true), "after an await");
        kinds().await
    };
    for (app, text) in [
        (program().add(Module::new("broken", at_once)).add(Module::new("relay", relay)), "in its first lines"),
        (program().add(Module::new("broken", later)).add(Module::new("relay", relay)), "after an await"),
    ] {
        assert_panicked(app, text).await;
    }
}

/// Asserts that startup fails because the module `broken` panicked with `text`.
async fn assert_panicked(app: App, text: &str) {
    let error = start_error(app).await;
    let StartError::FactoryPanicked { module, message } = error else { panic!("{error:?}") };
    assert_eq!((module.as_str(), message.as_str()), ("broken", text));
}

#[tokio::test]
async fn panic_in_state_default_or_error_display_is_reported() {
    #[derive(Debug, serde::Serialize, serde::Deserialize)]
    struct Table(u32);
    impl Default for Table {
        fn default() -> Self {
            panic!("panic in `default`")
        }
    }
    #[derive(Debug)]
    struct PanicsOnDisplay;
    impl std::fmt::Display for PanicsOnDisplay {
        fn fmt(&self, _: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            panic!("panic in `fmt`")
        }
    }
    impl std::error::Error for PanicsOnDisplay {}

    let made = |_: State<SerdeState<Table>>| async { kinds().await };
    let failed = || async { if true { Err(BoxError::from(PanicsOnDisplay)) } else { kinds().await } };
    let state = "failed to create the initial state: panic in `default`";
    assert_panicked(program().add(Module::new("broken", made)).add(Module::new("relay", relay)), state).await;
    assert_panicked(program().add(Module::new("broken", failed)).add(Module::new("relay", relay)), "panic in `fmt`")
        .await;
}

#[test]
fn handover_timeout_must_exceed_seal_timeout() {
    let text = config_error(&flag("cluster.seal_timeout", "\"5s\""));
    assert_contains_all(&text, &["cluster.handover_timeout", "must be longer than `cluster.seal_timeout`"]);
}

#[tokio::test]
async fn start_timeout_names_the_hanging_factory() {
    let waits = |kinds: KindsHandle| async move {
        kinds.unary(Ask::default()).await?;
        responder().await
    };
    let hangs = || async {
        std::future::pending::<()>().await;
        kinds().await
    };
    for app in [
        program().add(Module::new("waits", waits)).add(Module::new("hangs", hangs)),
        program().add(Module::new("hangs", hangs)).add(Module::new("waits", waits)),
    ] {
        let error = start_error_with(app, ConfigSources::on_free_ports().set("node.start_timeout", "200ms")).await;
        let StartError::FactoryTimeout { module, awaited_by, .. } = &error else { panic!("{error:?}") };
        assert_eq!((module.as_str(), names(awaited_by)), ("hangs", vec!["waits"]), "the error should blame `hangs`");
        assert_contains_all(&error.to_string(), &["`hangs`", "200ms", "node.start_timeout"]);
    }
}

#[tokio::test]
async fn factories_that_call_each_other_are_named() {
    async fn calls_relay(relay: RelayHandle) -> FactoryResult<KindsServer<impl Kinds>> {
        relay.unary(Ask::default()).await?;
        kinds().await
    }
    async fn calls_kinds(kinds: KindsHandle) -> FactoryResult<RelayServer<impl Relay>> {
        kinds.unary(Ask::default()).await?;
        responder().await
    }
    async fn calls_kinds_by_channel(context: Context) -> FactoryResult<RelayServer<impl Relay>> {
        KindsClient::new(context.channel()).unary(Ask::default()).await?;
        responder().await
    }
    async fn swallows_the_error(kinds: KindsHandle) -> FactoryResult<RelayServer<impl Relay>> {
        let _ = kinds.unary(Ask::default()).await;
        responder().await
    }
    for app in [
        program().add(Module::new("one", calls_relay)).add(Module::new("two", calls_kinds)),
        program()
            .add(Module::new("one", calls_relay))
            .add(Module::new("two", calls_kinds_by_channel).depends_on("one")),
        program().add(Module::new("two", swallows_the_error)).add(Module::new("one", calls_relay)),
    ] {
        let error = start_error(app).await;
        let StartError::FactoryCycle(cycle) = &error else { panic!("{error:?}") };
        let cycle = names(cycle);
        assert!(cycle == ["one", "two", "one"] || cycle == ["two", "one", "two"], "{cycle:?}");
        assert!(error.to_string().contains("one -> two") || error.to_string().contains("two -> one"), "{error}");
    }
}

#[tokio::test]
async fn cycle_of_three_factories_is_reported() {
    async fn first(relay: RelayHandle) -> FactoryResult<KindsServer<impl Kinds>> {
        relay.unary(Ask::default()).await?;
        kinds().await
    }
    async fn second(context: Context) -> FactoryResult<RelayServer<impl Relay>> {
        HealthClient::new(context.channel()).check(HealthCheckRequest::default()).await?;
        responder().await
    }
    async fn third(kinds: KindsHandle) -> FactoryResult<HealthServer<impl Health>> {
        kinds.unary(Ask::default()).await?;
        health().await
    }
    let error = start_error(
        program()
            .add(Module::new("a", first))
            .add(Module::new("b", second).depends_on("c"))
            .add(Module::new("c", third)),
    )
    .await;
    let StartError::FactoryCycle(cycle) = &error else { panic!("{error:?}") };
    let mut cycle = names(cycle);
    assert_eq!((cycle.len(), cycle.first()), (4, cycle.last()), "{cycle:?}");
    cycle.sort_unstable();
    cycle.dedup();
    assert_eq!(cycle, ["a", "b", "c"]);
}

/// The callee has already started, but calls back into the starting module before it responds.
#[tokio::test]
async fn factory_cycle_through_a_running_module_is_reported() {
    /// A service that calls back into its caller.
    struct CallsBack(RelayHandle);

    #[tonic::async_trait]
    impl Health for CallsBack {
        async fn check(
            &self,
            _: Request<HealthCheckRequest>,
        ) -> Result<Response<tonic_health::pb::HealthCheckResponse>, Status> {
            self.0.unary(Ask::default()).await?;
            Ok(Response::new(tonic_health::pb::HealthCheckResponse::default()))
        }

        type WatchStream = tokio_stream::Empty<Result<tonic_health::pb::HealthCheckResponse, Status>>;

        async fn watch(&self, _: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
            Err(Status::unimplemented(""))
        }
    }

    async fn asked_back(relay: RelayHandle) -> FactoryResult<HealthServer<impl Health>> {
        Ok(HealthServer::new(CallsBack(relay)))
    }
    async fn asks(context: Context) -> FactoryResult<RelayServer<impl Relay>> {
        HealthClient::new(context.channel()).check(HealthCheckRequest::default()).await?;
        responder().await
    }
    let error = start_error(
        program().add(Module::new("asked-back", asked_back)).add(Module::new("asks", asks).depends_on("asked-back")),
    )
    .await;
    let StartError::FactoryCycle(cycle) = &error else { panic!("{error:?}") };
    assert!(names(cycle).contains(&"asks"), "{cycle:?}");
}

#[tokio::test]
async fn a_factory_may_call_a_module_that_starts_later() {
    async fn calls(kinds: KindsHandle) -> FactoryResult<RelayServer<impl Relay>> {
        let text = kinds.unary(Ask { text: "early".to_owned(), ..Ask::default() }).await?.into_inner().text;
        Ok(RelayServer::new(Responder { text, ..Responder::default() }))
    }
    async fn calls_by_channel(context: Context) -> FactoryResult<RelayServer<impl Relay>> {
        let ask = Ask { text: "early".to_owned(), ..Ask::default() };
        let text = KindsClient::new(context.channel()).unary(ask).await?.into_inner().text;
        Ok(RelayServer::new(Responder { text, ..Responder::default() }))
    }
    for module in [Module::new("calls", calls), Module::new("calls", calls_by_channel).depends_on("late")] {
        let late = || async {
            for _ in 0..100 {
                tokio::task::yield_now().await;
            }
            Ok::<_, BoxError>(KindsServer::new(ScriptedService::default()))
        };
        let node = start(program().add(module).add(Module::new("late", late))).await;
        let relay: RelayHandle = node.handle().unwrap();
        assert_eq!(relay.unary(Ask::default()).await.unwrap().get_ref().text, "early");
    }
}

#[tokio::test]
async fn mutual_module_dependencies_are_allowed_and_reported() {
    async fn knows_relay(_: RelayHandle) -> FactoryResult<KindsServer<impl Kinds>> {
        Ok(KindsServer::new(ScriptedService::default()))
    }
    let node = start(program().add(Module::new("kinds", knows_relay)).add(Module::new("relay", relay))).await;
    let described = node.describe();
    assert_eq!(described.cycles.len(), 1, "{described:?}");
    assert_eq!(described.cycles[0].modules, ["kinds", "relay", "kinds"]);
    let relay: RelayHandle = node.handle().unwrap();
    relay.unary(Ask::default()).await.unwrap();
}

// Kinds of modules

#[tokio::test]
async fn third_party_service_runs_as_a_module_unchanged() {
    async fn own_health() -> FactoryResult<HealthServer<impl Health>> {
        let (reporter, server) = tonic_health::server::health_reporter();
        reporter.set_service_status("of the module", tonic_health::ServingStatus::NotServing).await;
        Ok(server)
    }
    let module = Module::new("health", own_health).public().descriptors(tonic_health::pb::FILE_DESCRIPTOR_SET);
    let node = start(program().add(module).add(Module::new("kinds", kinds))).await;
    let channel = Endpoint::try_from(format!("http://{}", node.ingress_address())).unwrap().connect_lazy();
    let about = HealthCheckRequest { service: "of the module".to_owned() };
    let response = HealthClient::new(channel).check(about.clone()).await.unwrap();
    assert_eq!(response.get_ref().status(), ServingStatus::NotServing);
    let response = HealthClient::new(node.channel()).check(about).await.unwrap();
    assert_eq!(response.get_ref().status(), ServingStatus::NotServing);
}

#[tokio::test]
async fn a_layer_around_a_server_sees_every_call() {
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    let factory = move || {
        let counted = Arc::clone(&counted);
        async move {
            let layer = tower::util::MapRequestLayer::new(move |request: http::Request<tonic::body::Body>| {
                counted.fetch_add(1, Ordering::SeqCst);
                request
            });
            Ok::<_, BoxError>(layer.named_layer(KindsServer::new(Responder::default())))
        }
    };
    let node =
        start(program().add(Module::new("kinds", factory).public()).add(Module::new("relay", relay).public())).await;
    assert_eq!(node.describe().modules[0].services, ["kinds.v1.Kinds"]);
    let handle: KindsHandle = node.handle().unwrap();
    handle.unary(Ask::default()).await.unwrap();
    KindsClient::new(node.channel()).unary(Ask::default()).await.unwrap();
    let channel = Endpoint::try_from(format!("http://{}", node.ingress_address())).unwrap().connect_lazy();
    KindsClient::new(channel.clone()).unary(Ask::default()).await.unwrap();
    RelayClient::new(channel).unary(Ask::default()).await.unwrap();
    assert_eq!(calls.load(Ordering::SeqCst), 4);
}

#[tokio::test]
async fn two_services_of_a_module_share_its_state() {
    let both = || async {
        let shared = Arc::new(Responder::default());
        Ok::<_, BoxError>(services(KindsServer::from_arc(Arc::clone(&shared))).and(RelayServer::from_arc(shared)))
    };
    let node = start(program().add(Module::new("both", both))).await;
    assert_eq!(node.describe().modules[0].services, ["kinds.v1.Kinds", "kinds.v1.Relay"]);
    let kinds: KindsHandle = node.handle().unwrap();
    let relay: RelayHandle = node.handle().unwrap();
    assert_eq!(kinds.unary(Ask::default()).await.unwrap().get_ref().number, 1);
    assert_eq!(relay.unary(Ask::default()).await.unwrap().get_ref().number, 2);
    assert_eq!(KindsClient::new(node.channel()).unary(Ask::default()).await.unwrap().get_ref().number, 3);
}

// Configuration

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Desk {
    pub(crate) greeting: String,
    pub(crate) seats: u8,
    pub(crate) patience: HumanDuration,
    pub(crate) password: Secret,
    pub(crate) vault: Vault,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Vault {
    pub(crate) token: Option<Secret>,
}

impl Default for Desk {
    fn default() -> Self {
        let greeting = "hello".to_owned();
        let patience = HumanDuration::seconds(5);
        Self { greeting, seats: 4, patience, password: Secret::default(), vault: Vault::default() }
    }
}

async fn desk(config: Config<Desk>) -> FactoryResult<RelayServer<impl Relay>> {
    let text = format!("{} {} {}", config.greeting, config.seats, config.password.expose());
    Ok(RelayServer::new(Responder { text, ..Responder::default() }))
}

pub(crate) fn with_desk() -> App {
    program().add(Module::new("front-desk", desk)).add(Module::new("kinds", kinds))
}

pub(crate) fn config_errors(sources: &ConfigSources) -> Vec<ConfigError> {
    match with_desk().settings(sources) {
        Err(StartError::Config(errors)) => errors,
        other => panic!("{other:?}"),
    }
}

pub(crate) fn config_error(sources: &ConfigSources) -> String {
    let errors = config_errors(sources);
    assert_eq!(errors.len(), 1, "{errors:?}");
    errors[0].to_string()
}

pub(crate) fn flag(key: &str, value: &str) -> ConfigSources {
    ConfigSources::on_free_ports().set(key, value)
}

pub(crate) fn variable(name: &str, value: &str) -> ConfigSources {
    ConfigSources { environment: vec![(name.to_owned(), value.to_owned())], ..ConfigSources::on_free_ports() }
}

/// A temporary configuration file that is deleted on drop.
pub(crate) struct File(pub(crate) PathBuf);

impl File {
    pub(crate) fn new(text: &str) -> Self {
        static FILES: AtomicUsize = AtomicUsize::new(0);
        let name = format!("{}-{}.toml", std::process::id(), FILES.fetch_add(1, Ordering::Relaxed));
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        fs::write(&path, text).unwrap();
        Self(path)
    }

    pub(crate) fn sources(&self) -> ConfigSources {
        ConfigSources { file: Some(self.0.clone()), ..ConfigSources::on_free_ports() }
    }

    pub(crate) fn line(&self, line: usize) -> String {
        format!("{}:{line}:", self.0.display())
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

#[track_caller]
pub(crate) fn assert_contains_all(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` not found in: {text}");
    }
}

// Addresses

#[tokio::test]
async fn node_that_cannot_reach_its_store_gives_up_after_the_start_timeout() {
    let sources = flag("store.url", UNREACHABLE_STORE).set("node.start_timeout", "500ms");
    let error = start_error_with(program(), sources).await.to_string();
    assert_contains_all(&error, &["127.0.0.1:1", "Connection refused"]);
}

#[tokio::test]
async fn an_address_that_is_taken_is_named() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    for wanted in ["ingress.listen", "admin.listen"] {
        let error = start_error_with(with_desk(), flag(wanted, &address)).await;
        assert_contains_all(&error.to_string(), &[&address, wanted, "choose another port"]);
        let StartError::Listen { key, error, .. } = error else { panic!("{error:?}") };
        assert_eq!((key, error.kind()), (wanted, std::io::ErrorKind::AddrInUse));
    }
}

#[tokio::test]
async fn next_node_does_not_wait_for_the_lease_of_one_that_failed_to_listen() {
    let directory = tempfile::tempdir().unwrap();
    let store = format!("sqlite://{}", directory.path().join("store.db").display());
    let sources = |name: &str| flag("store.url", &store).set("node.name", name).set("cluster.lease_duration", "60s");
    // A fixed port is bound with SO_REUSEADDR, so another socket can listen on it while the modules are starting.
    let address = ports::reserve();
    let taken = Arc::new(OnceLock::new());
    let takes_the_port = move || {
        taken.get_or_init(|| TcpListener::bind(address).unwrap());
        kinds()
    };
    let first = program().add(Module::new("kinds", takes_the_port));
    let error = start_error_with(first, sources("first").set("ingress.listen", &address.to_string())).await;
    assert!(matches!(error, StartError::Listen { .. }), "{error:?}");

    let second = program().add(Module::new("kinds", kinds));
    let node = within("startup", second.start(&sources("second"))).await.unwrap();
    within("a response", node.handle::<KindsHandle>().unwrap().unary(Ask::default())).await.unwrap();
}

#[tokio::test]
async fn allow_plaintext_needs_an_explicit_setting() {
    for address in ["0.0.0.0:0", "[::]:0"] {
        let text = config_error(&flag("ingress.listen", address));
        assert_contains_all(&text, &["`ingress.listen", "ingress.tls.certificate", "ingress.allow_plaintext"]);
        let text = config_error(&flag("admin.listen", address));
        assert_contains_all(&text, &["`admin.listen", "loopback"]);
    }
    let accepted = flag("ingress.listen", "0.0.0.0:0").set("ingress.allow_plaintext", "true");
    let node = with_desk().start(&accepted).await.unwrap();
    assert!(node.ingress_address().ip().is_unspecified());
}

// Module tasks

/// A guard that increments a counter when dropped.
struct DropCounter(Arc<AtomicUsize>);

impl Drop for DropCounter {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// How a task reacts when its module stops.
#[derive(Debug, Clone, Copy)]
enum Task {
    /// Never checks whether the module is stopping.
    Plain,
    /// Waits for the stop signal and then returns.
    Ends,
    /// Waits for the stop signal but keeps running.
    Overstays,
}

/// Returns a program with one module that spawns `task`.
fn with_task(task: Task, ended: &Arc<AtomicUsize>) -> App {
    let ended = Arc::clone(ended);
    let factory = move |context: Context| {
        let at_end = DropCounter(Arc::clone(&ended));
        async move {
            let stopping = context.clone();
            context.spawn("waits", async move {
                let _at_end = at_end;
                if !matches!(task, Task::Plain) {
                    stopping.stopping().await;
                }
                if !matches!(task, Task::Ends) {
                    std::future::pending().await
                }
            });
            kinds().await
        }
    };
    program().add(Module::new("kinds", factory).public())
}

#[tokio::test]
async fn a_stop_ends_the_tasks_of_modules() {
    // The first two cases use a long timeout, so the test would time out if shutdown waited for them.
    for (task, limit, tasks_aborted) in [(Task::Plain, "60s", 0), (Task::Ends, "60s", 0), (Task::Overstays, "200ms", 1)]
    {
        let ended = Arc::new(AtomicUsize::new(0));
        let sources = flag("node.stop_timeout", limit);
        let node = with_task(task, &ended).start(&sources).await.unwrap();
        assert_eq!(ended.load(Ordering::SeqCst), 0);
        let stopped = within("shutdown", node.stop()).await;
        assert_eq!(stopped, StopReport { tasks_aborted, ..StopReport::default() }, "{task:?}");
        assert_eq!(ended.load(Ordering::SeqCst), 1, "{task:?}");
    }
}

#[tokio::test]
async fn dropping_a_node_ends_the_tasks_of_modules() {
    let ended = Arc::new(AtomicUsize::new(0));
    let node = start(with_task(Task::Plain, &ended)).await;
    drop(node);
    until("the task to be dropped", async || match ended.load(Ordering::SeqCst) {
        1 => Ok(()),
        count => Err(format!("{count} ended")),
    })
    .await;
}

#[tokio::test]
async fn a_start_that_fails_ends_the_tasks_of_modules() {
    let ended = Arc::new(AtomicUsize::new(0));
    let broken = || async { if true { Err(BoxError::from("broken")) } else { responder().await } };
    // Delay the failure so that the task has been spawned.
    let late = Arc::new(Notify::new());
    let after = Arc::clone(&late);
    let app = with_task(Task::Ends, &ended).add(Module::new("broken", move || {
        let after = Arc::clone(&after);
        async move {
            after.notified().await;
            broken().await
        }
    }));
    late.notify_one();
    let error = start_error(app).await;
    assert!(matches!(error, StartError::Factory { .. }), "{error:?}");
    until("the task to be dropped", async || match ended.load(Ordering::SeqCst) {
        1 => Ok(()),
        count => Err(format!("{count} ended")),
    })
    .await;
}

#[tokio::test]
async fn a_task_that_panics_ends_nothing_else() {
    let panicked = Arc::new(AtomicUsize::new(0));
    let at_end = Arc::clone(&panicked);
    let factory = move |context: Context| {
        let at_end = DropCounter(Arc::clone(&at_end));
        async move {
            context.spawn("panics", async move {
                let _at_end = at_end;
                panic!("a task's panic");
            });
            kinds().await
        }
    };
    let node =
        start(program().add(Module::new("kinds", factory).public()).add(Module::new("relay", relay).public())).await;
    until("the panic", async || match panicked.load(Ordering::SeqCst) {
        1 => Ok(()),
        count => Err(format!("{count} panicked")),
    })
    .await;
    let relay: RelayHandle = node.handle().unwrap();
    relay.unary(Ask::default()).await.expect("the module should keep serving");
    assert_eq!(within("shutdown", node.stop()).await, StopReport::default());
}

#[tokio::test]
async fn handles_of_a_stopped_node_report_unavailable() {
    let node = start(app(ScriptedService::default())).await;
    let handle: KindsHandle = node.handle().unwrap();
    let channel = node.channel();
    node.stop().await;
    for status in [
        handle.unary(Ask::default()).await.unwrap_err(),
        KindsClient::new(channel).unary(Ask::default()).await.unwrap_err(),
    ] {
        assert_eq!(status.code(), tonic::Code::Unavailable);
        assert!(status.message().contains("`kinds`"), "{status:?}");
    }
}

#[tokio::test]
async fn health_probes_report_liveness_and_readiness() {
    let at = ports::reserve();
    let waiting = ConfigSources::on_free_ports().set("health.listen", &at.to_string());
    let waiting = waiting.set("store.url", UNREACHABLE_STORE);
    let node = app(ScriptedService::default());
    tokio::select! {
        started = node.start(&waiting) => panic!("startup should block without a store: {started:?}"),
        () = async {
            let alive = async || match probe(at, "/livez").await {
                Ok((200, _)) => Ok(()),
                other => Err(format!("{other:?}")),
            };
            until("the liveness probe", alive).await;
            let (status, text) = probe(at, "/readyz").await.unwrap();
            assert_eq!((status, &*text), (503, "the node has not joined its cluster yet\n"));
        } => {}
    }

    let node = app(ScriptedService::default())
        .start(&ConfigSources::on_free_ports().set("health.listen", "127.0.0.1:0"))
        .await
        .unwrap();
    let at = node.health_address().unwrap();
    assert_eq!(probe(at, "/readyz").await.unwrap().0, 200);
    let mut client = KindsClient::connect(format!("http://{}", node.ingress_address())).await.unwrap();
    let (asks, requests) = tokio::sync::mpsc::channel(1);
    let open = client.bidi(tokio_stream::wrappers::ReceiverStream::new(requests)).await.unwrap();
    let unready = async || match probe(at, "/readyz").await {
        Ok((503, _)) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    let ask = async {
        until("readiness to fail", unready).await;
        assert_eq!(probe(at, "/livez").await.unwrap().0, 200, "the node should be live while draining");
        drop((asks, open));
    };
    let (stopped, ()) = within("shutdown", async { tokio::join!(node.stop(), ask) }).await;
    assert_eq!(stopped, StopReport::default());
}
