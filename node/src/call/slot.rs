//! The slot of a service says where the service is now. Calls look only there, and a move changes only that.

use std::{
    any::Any,
    fmt,
    future::{pending, poll_fn},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    task::Poll,
    time::Duration,
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use outpost_proto::{
    id::{Epoch, ModuleName, NodeId},
    shard::HashRange,
};
use tokio::{
    sync::{Notify, futures::Notified},
    time::Instant,
};
use tonic::{Code, body::Body};
use tower::{ServiceExt as _, util::BoxCloneSyncService};

use super::{
    Budget, Bulkhead, CallContext, CallError, CallPath, Carries, Counts, Dedupe, Deliveries, Edge, Exceeded, Executor,
    External, Figures, Gate, Hosts, HotKeys, Interceptors, Limiter, Locality, Origin, Outgoing, Pass, Patience, Pooled,
    Queue, Queued, Router, Series, Shard, Shedding, Site, Source, StartupWaits, Tracer, retry::lost_hosts::Suspect,
};
use crate::{
    BoxError,
    machine::{
        Lag, Opaque,
        probes::{self, Rule},
    },
    security::{CallPolicy, CallingModule, Exposed},
};

pub(crate) type Request = http::Request<Body>;
pub(crate) type Response = http::Response<Body>;
pub(crate) type Remote = BoxCloneSyncService<Request, Response, BoxError>;

/// The place that says where calls of one service go. Handles, the channel and the ingress keep a slot for life, while
/// its target changes.
pub(crate) struct Slot {
    service: String,
    module: Arc<ModuleFacts>,
    shard: Arc<Shard>,
    /// The slots that replace this one, once its shard is split.
    children: OnceLock<Vec<Arc<Self>>>,
    built_in: bool,
    target: ArcSwap<Target>,
    changed: Notify,
    /// The factories that wait for modules while the node starts.
    waits: Arc<StartupWaits>,
    /// The delivery of each method, which says what happens to a call whose answer was lost.
    pub(crate) deliveries: Arc<Deliveries>,
    /// The budget for calls that are made again.
    pub(crate) budget: Arc<Budget>,
}

/// The facts that the services of one module share.
#[derive(Debug)]
pub(crate) struct ModuleFacts {
    pub(crate) name: ModuleName,
    call_path: CallPath,
    /// Whether the answers that an instance keeps move with the module.
    answers_travel: bool,
    pub(crate) exposed: Exposed,
    callers: CallPolicy,
    /// The module as one shard, from which all others are split.
    pub(crate) whole: Arc<Shard>,
    /// The routing of a module that is registered as sharded. Set before the first call.
    pub(crate) router: OnceLock<Router>,
    pub(crate) hot_keys: HotKeys,
    pub(crate) panics: AtomicU64,
    pub(crate) suspect: Suspect,
    pub(crate) counts: Counts,
    pub(crate) figures: Figures,
    /// The layers of the application.
    pub(crate) layers: Interceptors,
    /// The tracer of a node that exports spans. Set before the first call.
    pub(crate) tracer: OnceLock<Opaque<Tracer>>,
    pub(crate) site: Site,
    /// The calls that wait for the module to be on some node.
    waiting: Queue,
    pub(crate) patience: Patience,
    /// The lag of the shared workers; `None` if no call is refused for overload.
    lag: Option<Arc<Lag>>,
    shedding: Shedding,
    hinted: Arc<Notify>,
    #[cfg(feature = "simulation")]
    pub(crate) waits: crate::machine::simulated::Waits,
}

impl ModuleFacts {
    /// Creates the facts of a module. `hinted` is notified when another node reports where the module is.
    pub(crate) fn new(
        name: ModuleName,
        answers_travel: bool,
        exposed: Exposed,
        callers: CallPolicy,
        patience: Patience,
        hinted: Arc<Notify>,
        lag: Option<Arc<Lag>>,
    ) -> Self {
        Self {
            whole: Shard::new(name.clone(), HashRange::ALL),
            call_path: CallPath::of(name.as_str()),
            name,
            answers_travel,
            exposed,
            callers,
            router: OnceLock::new(),
            hot_keys: HotKeys::default(),
            panics: AtomicU64::new(0),
            suspect: Suspect::default(),
            counts: Counts::default(),
            figures: Figures::default(),
            layers: Vec::new(),
            tracer: OnceLock::new(),
            site: Site::default(),
            waiting: Queue::default(),
            lag,
            shedding: Shedding::default(),
            patience,
            hinted,
            #[cfg(feature = "simulation")]
            waits: Default::default(),
        }
    }

    /// Gives the module the application's layers, and a site of its own, so that samples of threads can name it.
    pub(crate) fn observed(self, layers: Interceptors) -> Arc<Self> {
        Arc::new(Self { site: Site::new(), layers, ..self })
    }

    /// Returns how many calls wait for the module to be on some node.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Returns the facts of a service that the cluster does not place, and that no call waits for.
    pub(crate) fn plain(name: ModuleName) -> Arc<Self> {
        let facts =
            Self::new(name, false, Exposed::Public, CallPolicy::default(), Patience::default(), Arc::default(), None);
        Arc::new(facts)
    }
}

/// The place where calls to a service go.
#[derive(Debug)]
pub(crate) enum Target {
    /// The module's factory has not returned yet. Calls wait.
    Starting,
    Local(Local),
    /// The service is on other nodes.
    Hosts(Arc<Hosts>),
    /// Each call waits for a host with room.
    Pool(Arc<Pooled>),
    /// The service is outside the program.
    External(Opaque<External>),
    /// The service is behind a transport that the program gave to [`Handle::over`](crate::Handle::over).
    Remote(Remote),
    /// The service is on no node now, for this reason. Calls wait for a while.
    Nowhere(Arc<str>),
    /// The slot's shard is split. Calls go to the slots of the new shards.
    Split,
    Stopped,
}

impl Target {
    /// Returns the service in this process, if it is one of the places.
    #[inline]
    pub(crate) fn here(&self) -> Option<&Local> {
        match self {
            Self::Local(local) => Some(local),
            Self::Hosts(hosts) => hosts.here.as_ref(),
            Self::Pool(pooled) => pooled.hosts.here.as_ref(),
            _ => None,
        }
    }
}

/// A service in this process. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Local {
    /// The trait behind the server, for direct calls. A server has one only if `outpost-build` generated its code and
    /// no interceptor or layer wraps it: to bypass those would change what a call means.
    direct: Option<Direct>,
    wire: Arc<dyn GrpcService>,
    /// The gate of the instance that the service belongs to.
    pub(crate) gate: Arc<Gate>,
    /// The answers that the instance keeps, for methods that ask for it. The node's own services have none.
    pub(crate) kept: Option<Arc<Dedupe>>,
    pub(crate) bulkhead: Option<Arc<Bulkhead>>,
}

debug_fields!(Local { direct });

impl Local {
    pub(crate) fn new(direct: Option<Direct>, wire: Box<dyn GrpcService>) -> Self {
        Self { direct, wire: wire.into(), gate: Arc::default(), kept: None, bulkhead: None }
    }

    pub(crate) fn without_direct(self) -> Self {
        Self { direct: None, ..self }
    }

    /// Puts the service behind a bulkhead, if its module has a limiter or threads.
    pub(crate) fn within(self, limiter: Option<Arc<Limiter>>, executor: Option<Executor>) -> Self {
        if limiter.is_none() && executor.is_none() {
            return self;
        }
        Self { bulkhead: Some(Arc::new(Bulkhead { direct: self.direct, limiter, executor })), direct: None, ..self }
    }

    /// Puts the service behind the gate that all services of its instance share.
    pub(crate) fn behind(self, gate: Arc<Gate>) -> Self {
        Self { gate, ..self }
    }

    /// Makes the service keep answers in the table that all services of its instance share.
    pub(crate) fn keeping(self, kept: Arc<Dedupe>) -> Self {
        Self { kept: Some(kept), ..self }
    }

    /// Returns the service without its table of answers, for a run that the table itself started.
    pub(crate) fn not_keeping(&self) -> Self {
        Self { kept: None, ..self.clone() }
    }

    #[inline]
    pub(crate) fn direct<L: ?Sized + 'static>(&self) -> Option<&L> {
        self.direct.as_ref()?.get::<L>().map(|local| &**local)
    }

    /// Returns the service's methods on encoded messages, and the size of the largest message that they take. `None` if
    /// the trait behind the server is unknown.
    pub(crate) fn carries(&self) -> Option<&(Arc<dyn Carries>, usize)> {
        self.direct.as_ref()?.carries.as_ref()
    }

    pub(crate) fn call(&self, request: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
        self.wire.call(request)
    }
}

/// An `Arc` of a service's generated, object-safe trait.
#[derive(Clone)]
pub struct Direct {
    local: Arc<dyn Any + Send + Sync>,
    carries: Option<(Arc<dyn Carries>, usize)>,
}

impl Direct {
    /// Erases the type of the trait.
    #[must_use]
    pub fn new<L: ?Sized + Send + Sync + 'static>(local: Arc<L>) -> Self {
        Self { local: Arc::new(local), carries: None }
    }

    #[inline]
    pub(crate) fn get<L: ?Sized + 'static>(&self) -> Option<&Arc<L>> {
        self.local.downcast_ref()
    }

    /// Adds the service's methods on encoded messages. They take messages of at most `most` bytes.
    #[must_use]
    pub fn carrying(self, carries: Arc<dyn Carries>, most: Option<usize>) -> Self {
        Self { carries: Some((carries, most.unwrap_or(usize::MAX))), ..self }
    }
}

debug_fields!(Direct {});

/// A gRPC server with its type erased.
pub(crate) trait GrpcService: Send + Sync {
    fn call(&self, request: Request) -> BoxFuture<'static, Result<Response, BoxError>>;
}

/// Any server that a stock tonic `Router` would take.
pub(crate) struct Tonic<S>(pub(crate) S);

impl<S, B> GrpcService for Tonic<S>
where
    S: tower::Service<Request, Response = http::Response<B>> + Clone + Send + Sync + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    fn call(&self, request: Request) -> BoxFuture<'static, Result<Response, BoxError>> {
        let service = self.0.clone();
        Box::pin(async move {
            let response = service.oneshot(request).await.map_err(Into::into)?;
            Ok(response.map(Body::new))
        })
    }
}

impl Slot {
    pub(crate) fn starting(service: String, module: Arc<ModuleFacts>, waits: Arc<StartupWaits>) -> Self {
        Self::with(service, module, waits, Target::Starting)
    }

    /// Returns the slot of one of the node's own services, such as health.
    pub(crate) fn built_in(service: &str, wire: Box<dyn GrpcService>) -> Self {
        let module = ModuleFacts::plain(ModuleName::node());
        let target = Target::Local(Local::new(None, wire));
        Self { built_in: true, ..Self::with(service.to_owned(), module, Arc::default(), target) }
    }

    pub(crate) fn remote(service: &str, remote: Remote) -> Self {
        let module = ModuleFacts::plain(ModuleName::node());
        Self::with(service.to_owned(), module, Arc::default(), Target::Remote(remote))
    }

    fn with(service: String, module: Arc<ModuleFacts>, waits: Arc<StartupWaits>, target: Target) -> Self {
        Self {
            deliveries: Arc::new(Deliveries::known(&service)),
            service,
            shard: Arc::clone(&module.whole),
            children: OnceLock::new(),
            module,
            built_in: false,
            target: ArcSwap::from_pointee(target),
            changed: Notify::new(),
            waits,
            budget: Arc::default(),
        }
    }

    pub(crate) fn service(&self) -> &str {
        &self.service
    }

    pub(crate) fn is_built_in(&self) -> bool {
        self.built_in
    }

    /// Returns the name of the module, with the shard if the slot is one of a shard.
    pub(crate) fn module(&self) -> &ModuleName {
        &self.shard.name
    }

    pub(crate) fn shard(&self) -> &Shard {
        &self.shard
    }

    #[inline]
    pub(crate) fn router(&self) -> Option<&Router> {
        self.module.router.get()
    }

    /// Replaces this slot by one for each new shard. Calls that wait here go on there.
    pub(crate) fn split(&self, count: u16) -> &[Arc<Self>] {
        let child = |shard: &Arc<Shard>| {
            Arc::new(Self {
                service: self.service.clone(),
                module: Arc::clone(&self.module),
                shard: Arc::clone(shard),
                children: OnceLock::new(),
                built_in: false,
                target: ArcSwap::from_pointee(Target::Starting),
                changed: Notify::new(),
                waits: Arc::clone(&self.waits),
                deliveries: Arc::clone(&self.deliveries),
                budget: Arc::clone(&self.budget),
            })
        };
        let children = self.children.get_or_init(|| self.shard.split(count).iter().map(child).collect());
        self.set(Target::Split);
        children
    }

    /// Returns the slot of the shard that owns a hash.
    #[inline]
    pub(crate) fn shard_of(self: &Arc<Self>, hash: u16) -> &Arc<Self> {
        let mut slot = self;
        while let Some(children) = slot.children.get() {
            slot = &children[slot.shard.range.index_of(hash, children.len())];
        }
        slot
    }

    /// Returns the slots of the shards that own a part of a range.
    pub(crate) fn shards_in(self: &Arc<Self>, range: HashRange) -> Vec<&Arc<Self>> {
        let Some(children) = self.children.get() else { return vec![self] };
        children.iter().filter(|slot| slot.shard.range.overlaps(range)).flat_map(|slot| slot.shards_in(range)).collect()
    }

    /// Returns a hash of a shard on this node, or else of a shard whose node is up.
    pub(crate) fn near_hash(self: &Arc<Self>) -> u16 {
        let start: u16 = rand::random();
        let (mut hash, mut reachable, mut seen) = (start, None, 0);
        while seen < HashRange::ALL.size() {
            let slot = self.shard_of(hash);
            match &**slot.target() {
                Target::Local(_) => return hash,
                Target::Hosts(hosts) if hosts.links.iter().any(|link| !link.is_down()) => {
                    reachable = reachable.or(Some(hash))
                }
                _ => {}
            }
            (hash, seen) = (slot.shard.range.last().wrapping_add(1), seen + slot.shard.range.size());
        }
        reachable.unwrap_or(start)
    }

    /// Returns the module as an element of a call path.
    #[inline]
    pub(crate) fn call_path(&self) -> CallPath {
        self.module.call_path
    }

    /// Checks whether a module that has a handle on this one may call a method.
    ///
    /// # Errors
    /// The module may not call the method.
    #[inline]
    pub(crate) fn admits_caller(&self, from: &CallingModule, path: &str) -> Result<(), CallError> {
        Ok(self.module.callers.admits_caller(from, &self.module.name, path)?)
    }

    /// Checks whether a module that declares this one as a dependency may call a method.
    ///
    /// # Errors
    /// The module may not call the method.
    pub(crate) fn admits_module(&self, from: &ModuleName, path: &str) -> Result<(), CallError> {
        Ok(self.module.callers.admits_module(from, &self.module.name, path)?)
    }

    /// Refuses a call from a module that does not declare this one as a dependency.
    ///
    /// # Errors
    /// The call is refused. Where refusals are only logged, there is no error.
    pub(crate) fn undeclared(&self, from: &ModuleName, path: &str) -> Result<(), CallError> {
        Ok(self.module.callers.undeclared(from, &self.module.name, path)?)
    }

    /// Returns whether clients may call the module.
    pub(crate) fn exposed(&self) -> Exposed {
        self.module.exposed
    }

    /// Returns whether the answers that an instance keeps move with the module.
    pub(crate) fn answers_travel(&self) -> bool {
        self.module.answers_travel
    }

    /// Returns the epoch of the module's assignment, if this node knows one.
    pub(crate) fn epoch(&self) -> Option<Epoch> {
        Some(self.shard.epoch()).filter(|epoch| *epoch > Epoch::default())
    }

    /// Returns the error that ends a stream because its module moves. The stream was served at `epoch`. The error names
    /// the epoch at which the caller gets the rest: this node knows it before it ends a stream.
    pub(crate) fn goes_on(&self, epoch: Epoch) -> CallError {
        let epoch = self.epoch().map_or(epoch, |known| known.max(epoch));
        CallError::Moved { module: self.module().clone(), epoch }
    }

    /// Returns the epoch of the last take-over. Answers of earlier epochs do not count.
    pub(crate) fn fence(&self) -> Epoch {
        self.shard.fence()
    }

    /// Rejects answers of epochs before this one from now on.
    pub(crate) fn fence_off(&self, epoch: Epoch) {
        self.shard.fence_off(epoch);
    }

    /// Returns whether another node has taken over from the owner at this epoch without a handover.
    pub(crate) fn is_fenced_off(&self, epoch: Epoch) -> bool {
        if probes::is_broken(Rule::CallerLooksAtTheFence) {
            return false;
        }
        epoch < self.shard.fence()
    }

    pub(crate) fn facts(&self) -> &Arc<ModuleFacts> {
        &self.module
    }

    pub(crate) fn set(&self, target: Target) {
        self.target.store(Arc::new(target));
        self.changed.notify_waiters();
    }

    /// Returns where calls go now. Takes no reference count, unless very many guards are held.
    #[inline]
    pub(crate) fn target(&self) -> arc_swap::Guard<Arc<Target>> {
        self.target.load()
    }

    /// Notes where the module is, as another node has reported in an answer.
    #[cold]
    pub(crate) fn moved(&self, epoch: Epoch, node: &NodeId) {
        if self.shard.moved(epoch, node) {
            self.module.hinted.notify_one();
        }
    }

    /// Wakes the calls that wait, since a gate of this slot may admit them now.
    pub(crate) fn opened(&self) {
        self.changed.notify_waiters();
    }

    /// Returns a future that is ready when the target changes, or a gate opens, after this call.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Begins the wait of a call for a module that is not there.
    ///
    /// # Errors
    /// Too many calls wait. Or a factory makes the call, and factories would wait for each other in a circle.
    #[cold]
    pub(crate) fn wait(&self, context: CallContext) -> Result<Waiting<'_>, CallError> {
        // A wait within a factory is an edge between two modules. A circle of edges would never end.
        let edge = self.waits.wait(context.starting, &self.module.name)?;
        self.module.counts.waited.fetch_add(1, Ordering::Relaxed);
        // The start of a node has a limit of its own.
        let Patience { wait, most, .. } = self.module.patience;
        let until = edge.is_none().then(|| Instant::now() + wait);
        let (most, until) = if probes::is_broken(Rule::WaitingAreFew) {
            (usize::MAX, until)
        } else {
            (most, until.filter(|_| !probes::is_broken(Rule::WaitingEnds)))
        };
        let (counted, waiting) = self.module.waiting.join();
        if edge.is_none() && waiting > most {
            return Err(CallError::TooManyWaiting { module: self.module().clone(), most });
        }
        Ok(Waiting {
            slot: self,
            until,
            #[cfg(feature = "simulation")]
            since: Instant::now(),
            counted,
            edge,
        })
    }

    /// Waits until calls no longer go through this limiter and this gate.
    pub(crate) async fn leaves(&self, gate: &Arc<Gate>, limiter: &Arc<Limiter>) {
        let same = |local: &Local| {
            let own = local.bulkhead.as_ref().and_then(|bulkhead| bulkhead.limiter.as_ref());
            Arc::ptr_eq(&local.gate, gate) && own.is_some_and(|own| Arc::ptr_eq(own, limiter))
        };
        loop {
            let changed = self.changed();
            if !self.target().here().is_some_and(same) {
                return;
            }
            changed.await;
        }
    }

    /// Counts a call that the budget has no room for, and returns its error.
    pub(crate) fn over_budget(&self, exceeded: Exceeded) -> CallError {
        self.module.counts.over_budget.fetch_add(1, Ordering::Relaxed);
        CallError::OverBudget { module: self.module.name.clone(), exceeded }
    }

    /// Checks whether a call should begin that has waited for a thread from `arrived` until `now`.
    ///
    /// # Errors
    /// The threads are overloaded, and the answer would miss the deadline.
    #[inline]
    pub(crate) fn shed(&self, arrived: Instant, now: Instant, deadline: Option<Instant>) -> Result<(), CallError> {
        let (Some(deadline), Some(lag)) = (deadline, &self.module.lag) else { return Ok(()) };
        let waited = lag.get(now).max(now - arrived);
        if !self.module.shedding.refuses(now, waited, || deadline - arrived) {
            return Ok(());
        }
        self.module.counts.shed.fetch_add(1, Ordering::Relaxed);
        Err(CallError::Overloaded { module: self.module().clone(), waited })
    }

    /// Counts a direct call that an instance here has admitted, and that has failed.
    #[cold]
    pub(crate) fn failed(&self, path: &str, from: &str, code: Code) {
        self.module.counts.errors.count(code);
        self.series(path, from).at(Locality::Direct).codes.count(code);
    }

    /// Counts a client's call that was refused before it began.
    pub(crate) fn refused_client(&self, path: &str, code: Code) {
        self.module.counts.refused(code);
        self.series(path, Source::Clients.as_str()).at(Locality::Local).codes.count(code);
    }

    /// Returns the series of a method and a caller. Unknown methods share one, so callers can't add series.
    pub(crate) fn series(&self, path: &str, from: &str) -> Arc<Series> {
        let figures = &self.module.figures;
        figures
            .find(path, from)
            .unwrap_or_else(|| figures.open(if self.deliveries.knows(path) { path } else { &self.service }, from))
    }

    #[cold]
    pub(crate) fn panicked(&self, path: &str, message: &str) {
        self.module.panics.fetch_add(1, Ordering::Relaxed);
        self.shard.panics.fetch_add(1, Ordering::Relaxed);
        tracing::error!(module = %self.shard.name, method = path, panic = message, "a call panicked");
    }
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let target = match **self.target.load() {
            Target::Starting => "starting",
            Target::Nowhere(_) => "nowhere",
            Target::Hosts(_) => "placed",
            Target::Pool(_) => "pool",
            Target::External(_) => "external",
            Target::Local(_) => "local",
            Target::Remote(_) => "remote",
            Target::Stopped => "stopped",
            Target::Split => "split",
        };
        f.debug_struct("Slot").field("service", &self.service).field("target", &target).finish_non_exhaustive()
    }
}

/// A call that waits for a module.
pub(crate) struct Waiting<'a> {
    slot: &'a Slot,
    /// The call may wait until then. A call from within a factory may wait for as long as the factory runs.
    until: Option<Instant>,
    #[cfg(feature = "simulation")]
    since: Instant,
    counted: Queued<'a>,
    edge: Option<Edge<'a>>,
}

impl Waiting<'_> {
    /// Waits for a change, but no longer than `pause`. Reads the request meanwhile, as far as it can be remembered.
    ///
    /// `starts` says that the module starts on this node. Such a wait has no limit, since the start has one.
    ///
    /// # Errors
    /// The wait has taken too long, for the reason that `why` returns. Or the waiting requests have too many bytes.
    pub(crate) async fn wait(
        &mut self,
        changed: Notified<'_>,
        pause: Option<Duration>,
        starts: bool,
        request: &Outgoing,
        why: impl FnOnce() -> String,
    ) -> Result<(), CallError> {
        let now = Instant::now();
        let until = self.until.filter(|_| !starts);
        if until.is_some_and(|until| until <= now) {
            let (module, epoch) = (self.slot.module().clone(), self.slot.epoch());
            return Err(CallError::Nowhere { module, epoch, why: why() });
        }
        #[cfg(feature = "simulation")]
        let _noted = self.slot.module.waits.note(self.since, starts);
        let Self { slot, counted, edge, .. } = self;
        let most = if edge.is_none() { slot.module.patience.most_bytes } else { usize::MAX };
        let too_much =
            poll_fn(|cx| if counted.holds(request.read_ahead(cx), most) { Poll::Pending } else { Poll::Ready(()) });
        let pause = pause.map(|pause| now + pause);
        let until = until.into_iter().chain(pause).min();
        let over = async {
            match until {
                Some(until) => tokio::time::sleep_until(until).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            () = too_much => Err(CallError::TooMuchWaiting { module: slot.module().clone(), most }),
            () = changed => Ok(()),
            // The caller looks again. If the wait was too long, the next wait fails.
            () = over => Ok(()),
        }
    }
}

impl Local {
    /// Admits a call that has come through the modules of `call_path`, until the pass is dropped. `None` if the gate is
    /// closed to the call.
    pub(crate) fn pass(&self, call_path: CallPath, origin: Origin) -> Option<Pass> {
        self.gate.pass(call_path, origin)
    }
}
