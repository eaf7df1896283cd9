//! The [`Context`] and [`Config`] factory parameters.

use std::{
    collections::BTreeSet,
    ops::Deref,
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use outpost_call::{context::trace::root, host::deliveries::DeliverySources, routing::channel::Channel};
use outpost_core::{BoxError, debug_fields, machine::ClusterClock};
use outpost_placement::{OwnershipClaim, State};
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

use crate::{RestartPolicy, Tasks, fence::Fence, shared::SharedValues, supervision::Supervisor, tasks::TaskError};

/// Number of consecutive failed health checks after which a module is unhealthy. Matches the default for Kubernetes
/// probes.
const FAILURE_THRESHOLD: u32 = 3;

/// A factory parameter that provides the module's configuration.
///
/// The value is deserialized from the `[modules.NAME]` table of the application's configuration file, and can be
/// overridden by environment variables and command-line flags.
///
/// `T` must implement `Deserialize` and `Clone`, as well as `Serialize` so that `APP config` can print it. Wrap
/// sensitive values in [`Secret`](outpost_core::config::Secret) to keep them out of that output. Use `#[serde(default)]` to provide
/// default values. Unknown keys are rejected at startup, whether or not `T` uses `#[serde(deny_unknown_fields)]`.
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
///     println!("sending mail as {}", settings.sender);
///     Ok(())
/// }
///
/// // Override a key with `--set modules.mail.sender=shop@example.org`.
/// let module = Module::worker("mail", new);
/// ```
#[derive(Debug, Clone)]
pub struct Config<T>(T);

impl<T> Config<T> {
    /// Creates a `Config` from a value, for use in unit tests.
    pub fn new(config: T) -> Self {
        Self(config)
    }

    /// Consumes the `Config`, returning the wrapped value.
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

/// A factory parameter that gives a module access to its runtime environment.
///
/// Use it to run background tasks, listen for shutdown, read the current epoch and call other modules. `Context` is
/// cheap to clone.
///
/// ```
/// # use std::time::Duration;
/// # async fn sweep() {}
/// async fn new(ctx: outpost::Context) -> Result<(), outpost::BoxError> {
///     // Runs only on the node that currently serves the module.
///     ctx.every("sweep", Duration::from_secs(60), sweep);
///     Ok(())
/// }
/// ```
#[derive(Clone)]
pub struct Context(Arc<ContextParts>);

/// The contents of a [`Context`]. They share one allocation, because axum clones its state several times per request.
#[doc(hidden)]
pub struct ContextParts {
    pub module: ModuleName,
    pub range: HashRange,
    pub channel: Channel,
    pub tasks: Tasks,
    pub ownership: Ownership,
    pub clock: ClusterClock,
    pub shared: SharedValues,
}

#[doc(hidden)]
impl From<ContextParts> for Context {
    fn from(parts: ContextParts) -> Self {
        Self(Arc::new(parts))
    }
}

#[doc(hidden)]
impl Deref for Context {
    type Target = ContextParts;

    fn deref(&self) -> &ContextParts {
        &self.0
    }
}

impl Context {
    /// Creates a context that is not attached to a node, for use in unit tests.
    ///
    /// The context has an epoch of 1 and a channel with no services. Its hooks never run, and its tasks are never told
    /// to shut down.
    #[must_use]
    pub fn detached(module: ModuleName) -> Self {
        let ownership = Ownership::default();
        ownership.set(Epoch(1));
        let tasks = Tasks::new(module.clone(), Supervisor::detached(module.clone()), Arc::default());
        tasks.serve();
        Self::from(ContextParts {
            module,
            range: HashRange::ALL,
            channel: Channel::new(Arc::default()),
            tasks,
            ownership,
            clock: ClusterClock::default(),
            shared: SharedValues::default(),
        })
    }

    /// Returns the name of the node that this instance runs on, or `"detached"` for a [detached](Context::detached)
    /// context.
    ///
    /// This is meant for diagnostics. A module can move at any time, so its behavior should not depend on the name.
    #[must_use]
    pub fn node(&self) -> &str {
        self.ownership.0.process.as_ref().map_or("detached", |process| process.me.node.as_str())
    }

    /// Returns this instance's ownership epoch, or 0 if it has not started serving yet.
    ///
    /// The epoch increases whenever the module changes owner or restarts, and is never reused within a cluster. Epochs
    /// are not unique across clusters, so use [`Context::fence`] rather than the raw epoch to protect a database.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.ownership.epoch().0
    }

    /// Returns a fence that authorizes this instance to write to the module's database in the current epoch.
    ///
    /// Because the epoch can change, call this method in every hook and every call instead of storing the result. See
    /// the [`fence`](crate::fence) module for details.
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

    /// Registers the hook that updates the fencing token in the store.
    ///
    /// It runs before any [`Context::on_activate`] hooks, so that those can use the store.
    #[doc(hidden)]
    pub fn before_activation(&self, prepare: impl Fn(u64) -> HookFuture + Send + Sync + 'static) {
        self.ownership.0.hooks.lock().insert(0, Arc::new(prepare));
    }

    /// Returns `true` if an operator has paused deliveries to the method with the given path.
    ///
    /// This only reads the node's copy of the cluster state, so it is cheap enough to call before every attempt.
    #[doc(hidden)]
    pub fn is_paused(&self, method: &str) -> bool {
        self.ownership.0.state.borrow().is_paused(method)
    }

    /// Completes once at least one of the given methods is not [paused](Context::is_paused).
    #[doc(hidden)]
    pub async fn any_resumed(&self, methods: &BTreeSet<String>) {
        let mut state = self.ownership.0.state.clone();
        if state.wait_for(|state| methods.iter().any(|method| !state.is_paused(method))).await.is_err() {
            // The node is shutting down.
            std::future::pending().await
        }
    }

    /// Registers a hook that runs each time this instance starts serving the module.
    ///
    /// The hook receives the new epoch. It runs after the module's state has been restored and before the first call is
    /// admitted, so callers wait until it completes.
    ///
    /// Use it to raise the fence in the module's own database, and to load anything that the previous owner wrote after
    /// the factory ran.
    ///
    /// The hook must complete within `node.start_timeout`. At most `node.max_concurrent_activations` shards of a module
    /// run their hooks concurrently on a node, so a hook should not wait for another shard.
    ///
    /// If the hook fails, the instance does not start serving, and the cluster retries on this node or another.
    /// Supervised tasks that were started during the failed attempt are stopped before the hooks run again.
    pub fn on_activate<F, E>(&self, hook: impl Fn(u64) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Into<BoxError>,
    {
        self.ownership.0.has_application_hooks.store(true, Ordering::Relaxed);
        self.ownership.0.hooks.lock().push(Arc::new(move |epoch| {
            let run = hook(epoch);
            async move { run.await.map_err(Into::into) }.boxed()
        }));
    }

    /// Returns the range of key hashes that this instance owns. An unsharded module owns the entire range.
    #[must_use]
    pub fn range(&self) -> HashRange {
        self.range
    }

    /// Returns the module's name. For a sharded module, this includes the shard, as in `cart/17`.
    #[must_use]
    pub fn module(&self) -> &ModuleName {
        &self.module
    }

    /// Returns a channel for use with regular tonic clients.
    ///
    /// The channel can reach any module that this module depends on, either through a handle parameter or through
    /// `Module::depends_on`. Calls to any other module fail with `PERMISSION_DENIED`.
    #[must_use]
    pub fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Runs a background task on the node that serves the module, restarting it according to `restart`.
    ///
    /// `task` is called to create a new future each time the task starts. The task only runs on the module's current
    /// owner, and follows the module through moves and failovers. For a replicated module, it runs on every host.
    ///
    /// When the module moves, the task is cancelled at its next `.await` point and started afresh on the new owner. A
    /// task that has awaited [`Context::draining`] is given up to `cluster.seal_timeout` to finish first.
    ///
    /// A task that returns an error or panics is considered failed, and is reported by `outpost module tree`. Restarts
    /// count toward the module's [restart limit](crate::Budget::restart_limit), but a panic never restarts a stateless
    /// module.
    ///
    /// ```
    /// # use outpost::{BoxError, Context, RestartPolicy};
    /// # async fn follow_rates() -> Result<(), BoxError> { Ok(()) }
    /// # fn new(ctx: Context) {
    /// ctx.supervise("rates", RestartPolicy::OnFailure, follow_rates);
    /// # }
    /// ```
    pub fn supervise<F>(&self, name: &'static str, restart: RestartPolicy, mut task: impl FnMut() -> F + Send + 'static)
    where
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let gate = Arc::clone(self.tasks.gate());
        self.supervise_fenced(name, restart, move || Arc::clone(&gate).with_ownership(task().boxed()));
    }

    /// Like [`Context::supervise`], for a task that does no harm on a former owner, and so needs no read lease.
    #[doc(hidden)]
    pub fn supervise_fenced<F>(
        &self,
        name: &'static str,
        restart: RestartPolicy,
        task: impl FnMut() -> F + Send + 'static,
    ) where
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let task = callable(task);
        self.tasks.supervise(name, restart, move || {
            let task = task.clone();
            Box::pin(async move { task().await.map_err(|error| TaskError::Failed { message: with_causes(&*error) }) })
        });
    }

    /// Registers a periodic health check, which runs on the node that serves the module.
    ///
    /// `interval` is both the delay before each check and the timeout for the check. The module is restarted after three
    /// consecutive checks return an error or time out.
    ///
    /// Only check for problems that a restart can fix, such as a broken connection owned by this instance.
    pub fn health_check<F>(&self, interval: Duration, check: impl FnMut() -> F + Send + 'static)
    where
        F: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let tasks = self.tasks.clone();
        let check = callable(check);
        self.supervise_fenced("health", RestartPolicy::Always, move || {
            check_health(tasks.clone(), interval, check.clone())
        });
    }

    /// Runs `work` inside a span with the given name.
    ///
    /// The span starts a new trace unless the current call already has one. Any calls and `tracing` spans within `work`
    /// become part of the trace.
    ///
    /// Reminders and iterations of [`Context::every`] are traced automatically. Use this method to trace individual
    /// units of work in a long-running task. These traces are sampled in the same way as client requests.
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
    /// Dropping the future drops `work` and ends the span.
    pub async fn trace<F: Future>(&self, name: &str, work: F) -> F::Output {
        root::in_span(self.tasks.supervisor().info.observer.tracer.get(), &self.module, name, work).await
    }

    /// Spawns a task whose lifetime is tied to this module instance.
    ///
    /// During a move, the module has an instance on both nodes, and each runs its own tasks. For work that must only
    /// run on the serving node, use [`Context::supervise`] or [`Context::every`] instead.
    ///
    /// When the instance stops, the task is cancelled at its next `.await` point. A task that has awaited
    /// [`Context::stopping`] or [`Context::draining`] is allowed to finish its work until the shutdown deadline.
    ///
    /// If the task panics, the panic is reported, but the rest of the module is unaffected and the task is not
    /// restarted.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(name, task.map(Ok).boxed());
    }

    /// Waits until the node starts shutting down, or the module starts moving or restarting.
    ///
    /// In-flight calls can still complete at this point. Calls that would otherwise run indefinitely, such as
    /// subscriptions, should return now so that they do not use up the grace period that other calls need.
    ///
    /// A move can be aborted. In that case, calling this method again waits for the next move or shutdown.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn draining(&self) {
        self.tasks.draining().await;
    }

    /// Waits until the module is asked to stop.
    ///
    /// By the time this completes, all in-flight calls have finished and no new calls will be admitted.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub fn stopping(&self) -> WaitForCancellationFuture<'_> {
        self.tasks.stopping()
    }
}

/// Runs a module's health check in a loop and reports the results to its supervisor. This function never returns.
async fn check_health<F>(tasks: Tasks, interval: Duration, check: impl Fn() -> F) -> Result<(), BoxError>
where
    F: Future<Output = Result<(), BoxError>>,
{
    let mut failed = 0;
    loop {
        sleep(interval).await;
        let checked =
            timeout(interval, check()).await.unwrap_or_else(|_| Err(format!("timed out after {interval:?}").into()));
        failed = if checked.is_ok() { 0 } else { FAILURE_THRESHOLD.min(failed + 1) };
        match checked {
            Ok(()) => tasks.healthy(),
            Err(error) if failed == FAILURE_THRESHOLD => {
                tasks.unhealthy(format!("{failed} consecutive health checks failed: {}", with_causes(&*error)));
            }
            Err(_) => {}
        }
    }
}

/// Wraps an `FnMut` in a cloneable `Fn` that remains callable after a panic, so that a restarted task can reuse it.
pub(crate) fn callable<T>(function: impl FnMut() -> T + Send) -> impl Fn() -> T + Clone + Send {
    let function = Arc::new(Mutex::new(function));
    move || function.lock()()
}

debug_fields!(Context { module });

type HookFuture = BoxFuture<'static, Result<(), BoxError>>;

/// The ownership state of a module instance: its epoch, its claim on the module's data and its activation hooks. Cheap
/// to clone.
#[derive(Debug, Clone)]
pub struct Ownership(Arc<OwnershipState>);

struct OwnershipState {
    module: ModuleName,
    epoch: AtomicU64,
    /// The cluster's claim on the module's data as of the last activation.
    claim: Mutex<OwnershipClaim>,
    /// The ID that represents this process in fencing tokens.
    holder: String,
    state: watch::Receiver<Arc<State>>,
    /// `None` in a detached context.
    process: Option<LocalProcess>,
    hooks: Mutex<Vec<ActivationHook>>,
    has_application_hooks: AtomicBool,
    /// Names of the cron jobs registered by this instance.
    jobs: Mutex<Vec<&'static str>>,
    deliveries: DeliverySources,
}

debug_fields!(OwnershipState { epoch });

/// This process's identity in the cluster, and its view of the others' leases.
#[derive(Debug, Clone)]
pub struct LocalProcess {
    pub me: Incarnation,
    /// The processes whose leases have run out.
    pub silent: watch::Receiver<BTreeSet<Incarnation>>,
}

type ActivationHook = Arc<dyn Fn(u64) -> HookFuture + Send + Sync>;

/// Creates the ownership state for an instance that is not attached to a node.
impl Default for Ownership {
    fn default() -> Self {
        let state = State { cluster: "detached".to_owned(), ..State::default() };
        Self::new(&ModuleName::node(), None, watch::channel(Arc::new(state)).1)
    }
}

impl Ownership {
    pub fn new(module: &ModuleName, process: Option<LocalProcess>, state: watch::Receiver<Arc<State>>) -> Self {
        let holder = match &process {
            Some(LocalProcess { me, .. }) => format!("{}@{}", me.node, me.generation),
            None => "detached".to_owned(),
        };
        let claim = Mutex::new(state.borrow().claim(module));
        Self(Arc::new(OwnershipState {
            module: module.clone(),
            epoch: AtomicU64::new(0),
            claim,
            holder,
            state,
            process,
            hooks: Mutex::default(),
            has_application_hooks: AtomicBool::new(false),
            jobs: Mutex::default(),
            deliveries: DeliverySources::default(),
        }))
    }

    pub fn process(&self) -> Option<LocalProcess> {
        self.0.process.clone()
    }

    /// Registers a job name. Returns `false` if the instance already has a job with that name.
    pub(crate) fn add_job(&self, name: &'static str) -> bool {
        let mut jobs = self.0.jobs.lock();
        let is_new = !jobs.contains(&name);
        jobs.push(name);
        is_new
    }

    pub fn states(&self) -> watch::Receiver<Arc<State>> {
        self.0.state.clone()
    }

    pub fn deliveries(&self) -> &DeliverySources {
        &self.0.deliveries
    }

    /// Advances the epoch. Does nothing if a restart has already advanced it further.
    pub fn set(&self, epoch: Epoch) {
        self.0.epoch.fetch_max(epoch.0, Ordering::SeqCst);
    }

    pub fn epoch(&self) -> Epoch {
        Epoch(self.0.epoch.load(Ordering::SeqCst))
    }

    /// Returns `true` if any activation hooks are registered.
    pub fn has_hooks(&self) -> bool {
        !self.0.hooks.lock().is_empty()
    }

    /// Returns `true` if any hooks were registered with [`Context::on_activate`].
    pub fn has_application_hooks(&self) -> bool {
        self.0.has_application_hooks.load(Ordering::Relaxed)
    }

    pub fn drop_hooks(&self) {
        // Move the hooks out first, so that their destructors run after the lock has been released.
        let _hooks = std::mem::take(&mut *self.0.hooks.lock());
    }

    /// Updates the epoch and claim, and then runs the activation hooks in order.
    ///
    /// # Errors
    /// Returns the error of the first hook that fails or panics.
    pub async fn activate(&self, epoch: Epoch) -> Result<(), BoxError> {
        self.set(epoch);
        let claim = self.0.state.borrow().claim(&self.0.module);
        *self.0.claim.lock() = claim;
        // Clone the list so that the lock is not held while the hooks run.
        let hooks = self.0.hooks.lock().clone();
        for hook in hooks {
            let run = AssertUnwindSafe(async move { hook(epoch.0).await }).catch_unwind();
            run.await.unwrap_or_else(|panic| {
                let text = outpost_call::context::panics::panic_text(&*panic);
                Err(format!("`on_activate` hook panicked: {text}").into())
            })?;
        }
        Ok(())
    }
}
