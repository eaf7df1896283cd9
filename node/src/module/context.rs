//! Defines [`Context`] and [`Config`], which a module's factory takes as parameters.

use std::{
    ops::Deref,
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_placement::{Claim, Command, State};
use outpost_proto::{
    id::{Epoch, Incarnation, ModuleName},
    shard::HashRange,
    text::with_causes,
};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::sync::WaitForCancellationFuture;

use super::{
    RestartPolicy, Tasks, checkpoint_requests::CheckpointRequests, fence::Fence, shared::Shared, tasks::TaskError,
};
use crate::{
    BoxError, call::channel::Channel, context::trace::root, host::deliveries::DeliverySources, machine::ClusterClock,
    supervision::Supervisor,
};

/// The failed health checks in a row that fail a module. Kubernetes' probes have the same default.
const FAILED_CHECKS: u32 = 3;

/// A module's own configuration: the table `[modules.NAME]` of the application's configuration file. Environment variables
/// and flags override its values. A parameter of the module's factory.
///
/// `T` implements `Deserialize`, `Clone`, and `Serialize`, since `APP config` prints the configuration. Keep values that
/// must not be printed in a [`Secret`](crate::Secret). Put `#[serde(default)]` on the type to give keys default values. A
/// key that `T` does not have is an error at start, with or without serde's `deny_unknown_fields`.
///
/// ```
/// use outpost::{BoxError, Config, Module, Secret};
///
/// #[derive(Clone, serde::Serialize, serde::Deserialize)]
/// struct Settings {
///     sender: String,
///     password: Secret,
/// }
///
/// async fn new(settings: Config<Settings>) -> Result<(), BoxError> {
///     println!("mail comes from {}", settings.sender);
///     Ok(())
/// }
///
/// // The flag `--set modules.mail.sender=shop@example.org` sets a key.
/// let module = Module::worker("mail", new);
/// ```
#[derive(Debug, Clone)]
pub struct Config<T>(T);

impl<T> Config<T> {
    /// Wraps a value, for a module's own tests.
    pub fn new(config: T) -> Self {
        Self(config)
    }

    /// Returns the configuration itself.
    pub fn into_inner(self) -> T {
        self.0
    }
}

impl<T> Deref for Config<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// A module's access to its node: tasks, shutdown, the epoch, and calls to other modules. A parameter of the module's
/// factory. Cheap to clone.
///
/// ```
/// # use std::time::Duration;
/// # async fn sweep() {}
/// async fn new(ctx: outpost::Context) -> Result<(), outpost::BoxError> {
///     // Only the node that serves the module runs this.
///     ctx.every("sweep", Duration::from_secs(60), sweep);
///     Ok(())
/// }
/// ```
#[derive(Clone)]
pub struct Context {
    pub(crate) module: ModuleName,
    pub(crate) range: HashRange,
    pub(crate) channel: Channel,
    pub(crate) tasks: Tasks,
    pub(crate) ownership: Ownership,
    pub(crate) clock: ClusterClock,
    pub(crate) shared: Shared,
}

impl Context {
    /// Creates a context outside of any node, for a module's own tests. Its channel knows no service, its epoch is 1, its
    /// hooks never run, and its tasks are never asked to end.
    #[must_use]
    pub fn detached(module: ModuleName) -> Self {
        let ownership = Ownership::default();
        ownership.set(Epoch(1));
        let tasks = Tasks::new(module.clone(), Supervisor::detached(module.clone()), Arc::default());
        tasks.serve();
        Self {
            module,
            range: HashRange::ALL,
            channel: Channel::new(Arc::default()),
            tasks,
            ownership,
            clock: ClusterClock::default(),
            shared: Shared::default(),
        }
    }

    /// Returns the epoch at which this instance serves the module, or 0 before it has served.
    ///
    /// The epoch grows with each change of the owner and each restart, and is never used
    /// again in this cluster. Another cluster has the same epochs, so protect a database with [`Context::fence`].
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.ownership.epoch().0
    }

    /// Returns the right of this instance to write to its module's database, at its present epoch: see
    /// [`fence`](crate::fence). Ask for it anew in each hook and each call.
    #[must_use]
    pub fn fence(&self) -> Fence {
        let OwnershipState { claim, holder, .. } = &*self.ownership.0;
        Fence {
            shard: self.module.clone(),
            claim: claim.lock().clone(),
            epoch: self.epoch(),
            holder: holder.clone(),
            tasks: Some(self.tasks.clone()),
        }
    }

    /// Sets the work that raises the fence in the node's store. It runs before all hooks of [`Context::on_activate`], so that
    /// they may use that store.
    pub(crate) fn before_activation(&self, prepare: impl Fn(u64) -> Work + Send + Sync + 'static) {
        self.ownership.0.hooks.lock().insert(0, Arc::new(prepare));
    }

    /// Returns the id of the store that the placement log has recorded.
    pub(crate) fn recorded_store(&self) -> Option<String> {
        self.ownership.0.state.borrow().store.as_ref().map(|store| store.id.clone())
    }

    /// Registers a hook that runs whenever this instance becomes the one that serves. The hook gets the new epoch. It runs
    /// after the module's state was restored, and before the first call. Callers wait meanwhile.
    ///
    /// Use the hook to raise the fence of the module's own store, and to load what an earlier owner wrote since the factory
    /// ran.
    ///
    /// If the hook fails, this instance does not serve. The cluster tries again, here and on other nodes. Before the hooks
    /// run again, the supervised tasks end that were started since they last began.
    pub fn on_activate<F, E>(&self, hook: impl Fn(u64) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Into<BoxError>,
    {
        self.ownership.0.hooks.lock().push(Arc::new(move |epoch| {
            let run = hook(epoch);
            async move { run.await.map_err(Into::into) }.boxed()
        }));
    }

    /// Returns the hashes of the keys that this instance owns. A module that is not split owns all.
    #[must_use]
    pub fn range(&self) -> HashRange {
        self.range
    }

    /// Returns the name of the module, with its shard if it is sharded: `cart/17`.
    #[must_use]
    pub fn module(&self) -> &ModuleName {
        &self.module
    }

    /// Returns a transport for stock tonic clients. It reaches the modules that this module declares as dependencies, by
    /// handle parameters or with [`Module::depends_on`](crate::Module::depends_on). Calls of other modules fail with
    /// PERMISSION_DENIED.
    #[must_use]
    pub fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Runs a task on the node that serves the module, and starts it again as `restart` says. `task` makes each run.
    ///
    /// Only the owner runs the task, through moves and crashes. Each host of a replicated module runs it. A move drops the
    /// run at its next `await`, and the new owner starts its own. A run that has waited for [`Context::draining`] may first
    /// finish, for `cluster.seal_timeout` at most.
    ///
    /// An error or a panic is a failure. `outpost module tree` shows it. Restarts count against the module's
    /// [limit](crate::Budget::restart_limit).
    ///
    /// ```
    /// # use outpost::{BoxError, Context, RestartPolicy};
    /// # async fn follow_rates() -> Result<(), BoxError> { Ok(()) }
    /// # fn new(ctx: Context) {
    /// ctx.supervise("rates", RestartPolicy::OnFailure, follow_rates);
    /// # }
    /// ```
    pub fn supervise<F>(&self, name: &'static str, restart: RestartPolicy, task: impl FnMut() -> F + Send + 'static)
    where
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let task = callable(task);
        self.tasks.supervise(name, restart, move || {
            let task = task.clone();
            Box::pin(async move { task().await.map_err(|error| TaskError::Failed { message: with_causes(&*error) }) })
        });
    }

    /// Checks the module's health on the node that serves it, with a pause before each check. A check fails if it returns an
    /// error, or takes longer than `pause`. Three failed checks in a row restart the module.
    ///
    /// Check only what a restart can mend, such as a connection of this instance.
    pub fn health_check<F>(&self, pause: Duration, check: impl FnMut() -> F + Send + 'static)
    where
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let tasks = self.tasks.clone();
        let check = callable(check);
        self.supervise("health", RestartPolicy::Always, move || check_health(tasks.clone(), pause, check.clone()));
    }

    /// Runs `work` in a span of this name. The span begins a trace, unless the current call has one. The calls and the
    /// `tracing` spans of the work are parts of it.
    ///
    /// Each run of [`Context::every`] and each reminder has such a span. Use it for a piece of work in a task that never
    /// ends. Traces are sampled as those of clients are.
    ///
    /// ```
    /// # use outpost::Context;
    /// # async fn next_job() -> Option<u32> { None }
    /// # async fn run(job: u32) {}
    /// # async fn work(ctx: Context) {
    /// while let Some(job) = next_job().await {
    ///     ctx.trace("job", run(job)).await;
    /// }
    /// # }
    /// ```
    ///
    /// # Cancel safety
    /// Dropping the future drops `work`, and ends the span.
    pub async fn trace<F: Future>(&self, name: &str, work: F) -> F::Output {
        root::in_span(self.tasks.supervisor().facts.observer.tracer.get(), &self.module, name, work).await
    }

    /// Spawns a task that belongs to this instance of the module, and ends with the instance.
    ///
    /// While a module moves, it has an instance on both nodes, and each instance runs its tasks. For work that only the
    /// serving node may do, use [`Context::supervise`] or [`Context::every`].
    ///
    /// When the instance ends, the task is dropped at its next `await`. A task that has waited for [`Context::stopping`] or
    /// [`Context::draining`] may first finish its work, and is dropped at the deadline. A panic in the task is reported,
    /// and ends nothing else. The task does not start again.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(name, task.map(Ok).boxed());
    }

    /// Waits until the node begins to stop, or the module begins to move or to restart.
    ///
    /// Calls in flight may still finish. Calls that never end by themselves, such as subscriptions, should end now: they
    /// use up the time that the other calls have.
    ///
    /// A move may be given up. A later call of this function then waits for the next move or stop.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn draining(&self) {
        self.tasks.draining().await;
    }

    /// Waits until the module should end. Calls in flight have finished by then, and no more calls will come.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub fn stopping(&self) -> WaitForCancellationFuture<'_> {
        self.tasks.stopping()
    }
}

/// Runs a module's health check after each pause, and reports the results. Never returns.
async fn check_health<F>(tasks: Tasks, pause: Duration, check: impl Fn() -> F) -> Result<(), BoxError>
where
    F: Future<Output = Result<(), BoxError>>,
{
    let mut failed = 0;
    loop {
        sleep(pause).await;
        let checked =
            timeout(pause, check()).await.unwrap_or_else(|_| Err(format!("no answer within {pause:?}").into()));
        failed = if checked.is_ok() { 0 } else { FAILED_CHECKS.min(failed + 1) };
        match checked {
            Ok(()) => tasks.healthy(),
            Err(error) if failed == FAILED_CHECKS => {
                tasks.unhealthy(format!("{failed} health checks have failed: {}", with_causes(&*error)));
            }
            Err(_) => {}
        }
    }
}

/// Lets each run of a task call the same function, even after the function has panicked.
pub(crate) fn callable<T>(function: impl FnMut() -> T + Send) -> impl Fn() -> T + Clone + Send {
    let function = Arc::new(Mutex::new(function));
    move || function.lock()()
}

debug_fields!(Context { module });

type Work = BoxFuture<'static, Result<(), BoxError>>;

/// The terms on which an instance of a module serves, and the hooks that run before it does. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Ownership(Arc<OwnershipState>);

struct OwnershipState {
    module: ModuleName,
    epoch: AtomicU64,
    /// The cluster's claim to the module's data, as it was at the last activation.
    claim: Mutex<Claim>,
    /// The name of this process in a fence.
    holder: String,
    state: watch::Receiver<Arc<State>>,
    /// `None` outside of any node.
    proposer: Option<Proposer>,
    hooks: Mutex<Vec<ActivationHook>>,
    /// The names of the instance's jobs.
    jobs: Mutex<Vec<&'static str>>,
    checkpoints: CheckpointRequests,
    deliveries: DeliverySources,
}

debug_fields!(OwnershipState { epoch });

/// A process as a member of its cluster.
#[derive(Clone)]
pub(crate) struct Proposer {
    pub(crate) me: Incarnation,
    /// A context may outlive its node, and must not keep the log's file open.
    pub(crate) propose: std::sync::Weak<Propose>,
}

/// Proposes a command to the log. Returns the index of its entry, if it is known to have made its change.
pub(crate) type Propose = dyn Fn(Command) -> BoxFuture<'static, Option<u64>> + Send + Sync;

type ActivationHook = Arc<dyn Fn(u64) -> Work + Send + Sync>;

/// The ownership of an instance outside of any node.
impl Default for Ownership {
    fn default() -> Self {
        let state = State { cluster: "detached".to_owned(), ..State::default() };
        Self::new(&ModuleName::node(), None, watch::channel(Arc::new(state)).1)
    }
}

impl Ownership {
    pub(crate) fn new(module: &ModuleName, proposer: Option<Proposer>, state: watch::Receiver<Arc<State>>) -> Self {
        let holder = match &proposer {
            Some(Proposer { me, .. }) => format!("{}@{}", me.node, me.generation),
            None => "detached".to_owned(),
        };
        let claim = Mutex::new(state.borrow().claim(module));
        Self(Arc::new(OwnershipState {
            module: module.clone(),
            epoch: AtomicU64::new(0),
            claim,
            holder,
            state,
            proposer,
            hooks: Mutex::default(),
            jobs: Mutex::default(),
            checkpoints: CheckpointRequests::default(),
            deliveries: DeliverySources::default(),
        }))
    }

    pub(crate) fn proposer(&self) -> Option<Proposer> {
        self.0.proposer.clone()
    }

    /// Returns whether the instance has had no job of this name.
    pub(crate) fn add_job(&self, name: &'static str) -> bool {
        let mut jobs = self.0.jobs.lock();
        let is_new = !jobs.contains(&name);
        jobs.push(name);
        is_new
    }

    pub(crate) fn states(&self) -> watch::Receiver<Arc<State>> {
        self.0.state.clone()
    }

    pub(crate) fn checkpoints(&self) -> &CheckpointRequests {
        &self.0.checkpoints
    }

    pub(crate) fn deliveries(&self) -> &DeliverySources {
        &self.0.deliveries
    }

    /// Raises the epoch. A restart may have raised it further already.
    pub(crate) fn set(&self, epoch: Epoch) {
        self.0.epoch.fetch_max(epoch.0, Ordering::SeqCst);
    }

    pub(crate) fn epoch(&self) -> Epoch {
        Epoch(self.0.epoch.load(Ordering::SeqCst))
    }

    /// Returns whether the module has hooks to run before it serves.
    pub(crate) fn has_hooks(&self) -> bool {
        !self.0.hooks.lock().is_empty()
    }

    pub(crate) fn drop_hooks(&self) {
        let _hooks = std::mem::take(&mut *self.0.hooks.lock());
    }

    /// Sets the epoch and the claim, and runs the hooks.
    ///
    /// # Errors
    /// The first error of a hook. A panic counts as an error.
    pub(crate) async fn activate(&self, epoch: Epoch) -> Result<(), BoxError> {
        self.set(epoch);
        let claim = self.0.state.borrow().claim(&self.0.module);
        *self.0.claim.lock() = claim;
        let hooks = self.0.hooks.lock().clone();
        for hook in hooks {
            let run = AssertUnwindSafe(async move { hook(epoch.0).await }).catch_unwind();
            run.await.unwrap_or_else(|panic| {
                let text = crate::context::panics::panic_text(&*panic);
                Err(format!("what runs on its activation panicked: {text}").into())
            })?;
        }
        Ok(())
    }
}
