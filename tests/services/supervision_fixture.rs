//! The fixture for INV-9: each test makes one module fail, next to another that must be unaffected.

use std::{
    ops::Deref,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use outpost::{App, BoxError, Context, Module, RestartPolicy, SerdeState, State};
use outpost_proto::admin::v1::{ExplainRequest, SupervisedModule, TreeRequest};
use outpost_testkit::{until, within};
use outpost_tests::{
    ScriptedService,
    cluster::{Setup, TestCluster},
    v1::{
        Answer, Ask, KindsHandle, RelayHandle,
        kinds_server::KindsServer,
        relay_server::{Relay, RelayServer},
    },
};
use tokio::sync::{Semaphore, watch};
use tonic::{Request, Response, Status};

pub(crate) const MS: Duration = Duration::from_millis(1);
/// A duration longer than any test.
pub(crate) const LONG: Duration = Duration::from_secs(600);

/// Shared state through which a test controls all instances of the `patient` module.
pub(crate) struct Script {
    /// A task that waits in [`Script::crash`] fails once for each permit.
    pub(crate) crashes: Semaphore,
    /// Number of times the factory has run.
    pub(crate) starts: AtomicUsize,
    /// Number of calls that have started waiting or blocking.
    pub(crate) held: AtomicUsize,
    pub(crate) released: watch::Sender<bool>,
    notes: Mutex<Vec<String>>,
}

impl Script {
    pub(crate) async fn crash(self: Arc<Self>) -> Result<(), BoxError> {
        self.crashes.acquire().await?.forget();
        Err("the database is unreachable".into())
    }

    /// Blocks the thread until the test releases it.
    pub(crate) fn block(&self) {
        self.held.fetch_add(1, SeqCst);
        while !*self.released.borrow() {
            std::thread::sleep(MS);
        }
    }

    pub(crate) fn note(&self, note: impl ToString) {
        self.notes.lock().unwrap().push(note.to_string());
    }

    pub(crate) fn notes(&self) -> Vec<String> {
        self.notes.lock().unwrap().clone()
    }
}

/// An instance of the module. Each call increments its state, and returns the new value and the current thread's name.
#[derive(Clone)]
pub(crate) struct FaultyModule {
    pub(crate) node: String,
    pub(crate) ctx: Context,
    pub(crate) sum: State<SerdeState<i64>>,
    pub(crate) script: Arc<Script>,
}

impl FaultyModule {
    pub(crate) fn supervise<F>(&self, name: &'static str, restart: RestartPolicy, task: fn(Self) -> F)
    where
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let this = self.clone();
        self.ctx.supervise(name, restart, move || task(this.clone()));
    }

    /// Starts the `work` task, which fails on demand.
    pub(crate) fn works(&self) {
        self.supervise("work", RestartPolicy::OnFailure, |it| it.script.crash());
    }
}

pub(crate) fn thread() -> String {
    std::thread::current().name().unwrap_or_default().to_owned()
}

#[tonic::async_trait]
impl Relay for FaultyModule {
    async fn unary(&self, request: Request<Ask>) -> Result<Response<Answer>, Status> {
        match request.get_ref().text.as_str() {
            "panic" => panic!("panic injected by test"),
            "task" => return Ok(Response::new(Answer { text: tokio::task::id().to_string(), ..Answer::default() })),
            "block" => self.script.block(),
            "compute" => std::thread::sleep(20 * MS),
            "wait" => {
                self.script.held.fetch_add(1, SeqCst);
                let _ = self.script.released.subscribe().wait_for(|released| *released).await;
            }
            _ => {}
        }
        let mut sum = self.sum.write();
        *sum += 1;
        Ok(Response::new(Answer { number: *sum, text: thread(), ..Answer::default() }))
    }
}

/// Where the module's state comes from.
#[derive(Clone, Copy)]
pub(crate) enum Sum {
    /// The factory takes a `State` parameter.
    Parameter,
    /// Each instance creates its own state, which Outpost does not manage.
    Own,
}

/// A cluster with the `patient` and `neighbour` modules, both initially on `n1`.
pub(crate) struct SupervisionFixture {
    cluster: TestCluster,
    pub(crate) script: Arc<Script>,
}

impl Deref for SupervisionFixture {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.cluster
    }
}

impl Drop for SupervisionFixture {
    fn drop(&mut self) {
        self.release();
    }
}

pub(crate) fn ask(text: &str) -> Ask {
    Ask { text: text.to_owned(), ..Ask::default() }
}

impl SupervisionFixture {
    /// Starts the cluster. `register` customizes the `patient` module, and `begin` is called from its factory.
    pub(crate) async fn start(setup: Setup, register: fn(Module) -> Module, begin: fn(&FaultyModule)) -> Self {
        Self::with_sum(Sum::Parameter, setup, register, begin).await
    }

    pub(crate) async fn with_sum(
        sum: Sum,
        setup: Setup,
        register: fn(Module) -> Module,
        begin: fn(&FaultyModule),
    ) -> Self {
        let crashes = Semaphore::new(0);
        let starts = AtomicUsize::new(0);
        let held = AtomicUsize::new(0);
        let script =
            Arc::new(Script { crashes, starts, held, released: watch::Sender::new(false), notes: Mutex::default() });
        let shared = Arc::clone(&script);
        let app = move |node: &str| {
            let node = node.to_owned();
            let script = Arc::clone(&shared);
            let patient = move |ctx: Context, sum: State<SerdeState<i64>>| {
                script.starts.fetch_add(1, SeqCst);
                let patient = FaultyModule { node: node.clone(), ctx, sum, script: Arc::clone(&script) };
                begin(&patient);
                async { Ok::<_, BoxError>(RelayServer::new(patient)) }
            };
            let patient = match sum {
                Sum::Parameter => Module::new("patient", patient).public(),
                Sum::Own => {
                    Module::new("patient", move |ctx: Context| patient(ctx, State::new(SerdeState::default()))).public()
                }
            };
            let neighbour = || async { Ok::<_, BoxError>(KindsServer::new(ScriptedService::default())) };
            App::new("ward", "1.0.0")
                .add(register(patient))
                .add(Module::new("neighbour", neighbour).public().stateless())
        };
        Self { cluster: setup.set("health.listen", "127.0.0.1:0").start_each(app).await, script }
    }

    pub(crate) fn call(&self, node: &str, text: &str) -> impl Future<Output = Result<Answer, Status>> + use<> {
        let handle = self.handle::<RelayHandle>(node);
        let ask = ask(text);
        async move { handle.unary(ask).await.map(Response::into_inner) }
    }

    pub(crate) fn release(&self) {
        self.script.released.send_replace(true);
    }

    pub(crate) async fn neighbor_responds(&self) {
        within("the neighbour", self.handle::<KindsHandle>("n1").unary(Ask::default())).await.unwrap();
    }

    pub(crate) async fn wait_for_script(&self, fact: impl Fn(&Script) -> bool) {
        until("the module", async || fact(&self.script).then_some(()).ok_or(format!("{:?}", self.script.notes())))
            .await;
    }

    /// Waits until the supervision tree entry for `patient` on `node` satisfies `fact`. The tree is fetched from the
    /// last node.
    pub(crate) async fn wait_for_tree(&self, node: &str, fact: impl Fn(&SupervisedModule) -> bool) -> SupervisedModule {
        let mut admin = self.admin(&self.node_names().pop().unwrap());
        until("the tree", async || {
            let tree = admin.tree(TreeRequest {}).await.unwrap().into_inner();
            let mut modules = tree.nodes.iter().filter(|it| it.name == node).flat_map(|it| &it.modules);
            modules.find(|it| it.name == "patient" && fact(it)).cloned().ok_or_else(|| format!("{tree:#?}"))
        })
        .await
    }

    /// Waits until `module describe patient` reports a problem containing `text`.
    pub(crate) async fn wait_for_problem(&self, text: &str) {
        until(text, async || {
            let why = self.any_admin().explain(ExplainRequest { module: "patient".to_owned() }).await.unwrap();
            let troubles = why.into_inner().module.unwrap().runtime_problems.join("\n");
            if troubles.contains(text) { Ok(()) } else { Err(troubles) }
        })
        .await;
    }

    /// Waits for a `patient` event of the given kind that contains `text`.
    pub(crate) async fn event(&self, kind: &str, text: &str) {
        until(kind, async || {
            let events = self.events("patient").await;
            events.iter().any(|it| it.0 == kind && it.1.contains(text)).then_some(()).ok_or(format!("{events:#?}"))
        })
        .await;
    }
}

pub(crate) fn states(module: &SupervisedModule) -> Vec<&str> {
    module.tasks.iter().map(|task| task.state.as_str()).collect()
}
