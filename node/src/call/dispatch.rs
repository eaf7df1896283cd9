//! Finds the instance that serves a call, and has the call served there.
//!
//! ```text
//! Call::answer ─▶ once, or again while the answer is lost and the method allows it
//!     └─▶ find: waits until the module is somewhere
//!             ├─▶ here: execution, inside the module's gate
//!             ├─▶ outside the program: external
//!             ├─▶ in a pool: pooled waits for a seat, and goes on here or on that node
//!             └─▶ on other nodes: balance chooses a host, attempt sends the call, remote_answer judges the answer
//! ```
//! The body of the answer is a `response::CallBody`, which ends with the call.

pub(crate) mod attempt;
pub(crate) mod external;
pub(crate) mod pooled;
pub(crate) mod remote_answer;
pub(crate) mod response;

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use http_body_util::BodyExt as _;
use outpost_proto::{id::NodeId, options::MethodDelivery, text::with_causes, v1::Delivery};
use tokio::time::Instant;
use tonic::Status;
use tower::ServiceExt as _;

use super::{
    balance::{Choice, Hosts},
    retry::{self, lost_hosts::LostHosts},
    shard::{Address, fan_out},
    slot::Slot,
    target::Target,
    waiting::ModuleWait,
};
use crate::{
    BoxError,
    context::{
        CallContext,
        arrival::Arrival,
        caller::BaggageGuard,
        deadline, delivery,
        direct_answer::as_from_wire,
        error::CallError,
        headers,
        message::{Reply, Request, Response},
        origin::Origin,
    },
    host::{
        bulkhead::{AdmissionRequest, Crossing, executor::Executor},
        dedupe::{Dedupe, EarlierTries, REPEATED_WITHIN, RunResult},
        execution::{may_answer, run_inside},
        gate::{Pass, Refusal},
        local::Local,
    },
    machine::probes,
    observe::{figures::Locality, recorder::CallLocation},
};
use attempt::{Attempt, PendingRequest, RememberedRequest, Tried};
use remote_answer::{Responder, told};

/// A call that a module is to answer.
pub(crate) struct Dispatch<'a> {
    pub(crate) slot: &'a Arc<Slot>,
    pub(crate) path: &'a str,
    pub(crate) method: MethodDelivery,
    pub(crate) context: CallContext,
    pub(crate) origin: Origin,
    pub(crate) arrival: Arrival,
    pub(crate) location: &'a CallLocation,
    /// The shards that the call is for, if its module has keys.
    pub(crate) address: Option<Address>,
}

pub(crate) struct Answer {
    pub(crate) response: Response,
    /// The call's place at the gate, if the module is here. Held until the body of the response ends.
    pub(crate) pass: Option<Pass>,
    /// The process that answered, if that is another one.
    pub(crate) from: Option<Responder>,
    /// The slot that answered, if the call's own slot was split meanwhile.
    pub(crate) shard: Option<Arc<Slot>>,
}

impl Answer {
    /// Keeps a value until the body of the response is dropped.
    fn holding(self, held: impl Send + 'static) -> Self {
        let hold = move |frame| {
            let _held = &held;
            frame
        };
        Self { response: self.response.map(|body| tonic::body::Body::new(body.map_frame(hold))), ..self }
    }
}

/// The pause before the hosts of a module are tried again. A host that can't be reached may be about to be replaced.
const RETRY_PAUSE: Duration = Duration::from_millis(25);

/// The time that a call from another node waits for this node to learn what the other node knows.
const CATCH_UP: Duration = Duration::from_secs(2);

/// The progress of a call that looks for its module.
#[derive(Default)]
struct Search {
    /// The nodes that were tried since the call last waited.
    nodes: Vec<NodeId>,
    /// The reason why no host has served the call yet.
    why: String,
}

impl Dispatch<'_> {
    /// Has the call served, wherever its module is.
    pub(crate) async fn answer(&self, mut request: Request) -> Result<Answer, Status> {
        let target = self.slot.target();
        let is_remote = matches!(&**target, Target::Remote(_));
        if self.method.delivery != Delivery::Once && self.arrival.hops == 0 && !is_remote {
            drop(target);
            return Box::pin(self.repeat(request)).await;
        }
        // The common case: the module is here and admits the call. It needs no state for calls that are forwarded or
        // wait.
        if let Target::Local(local) = &**target
            && local.bulkhead.is_none()
            && let Some(pass) = local.pass(self.context.call_path, self.origin)
        {
            let local = local.clone();
            drop(target);
            return self.deliver(&local, pass, request).await;
        }
        if let Target::Remote(remote) = &**target {
            if let Some(deadline) = self.context.deadline {
                deadline::write(deadline, request.headers_mut());
            }
            let remote = remote.clone();
            drop(target);
            self.location.elsewhere(self.slot.shard().place(Locality::Remote));
            let response = remote.oneshot(request).await.map_err(Status::from_error)?;
            return Ok(Answer { response, pass: None, from: None, shard: None });
        }
        drop(target);
        Box::pin(self.find(request)).await
    }

    /// Makes the call until it is known to have run, or may not be made again.
    async fn repeat(&self, request: Request) -> Result<Answer, Status> {
        let outgoing = RememberedRequest::new(request);
        let mut tries = retry::Tries::default();
        let mut lost_hosts = LostHosts::default();
        // The result of the last try, if the module may have run.
        let mut lost = None;
        // No try runs at a lower epoch.
        let first_epoch = self.slot.epoch().unwrap_or_default();
        let began = Instant::now();
        loop {
            let Some(mut request) = outgoing.request() else {
                // The request is too large to remember, so it was sent once.
                return lost.unwrap_or_else(|| Err(CallError::Panicked.into()));
            };
            if lost.is_some() && self.method.delivery == Delivery::Dedupe {
                headers::write_repeat(request.headers_mut(), first_epoch);
            }
            let ended = match self.find(request).await {
                Ok(answer) => self.whole(answer).await,
                Err(status) => Err(status),
            };
            let pause =
                match (retry::TryOutcome::of(ended.as_ref().map(|answer| answer.response.headers())), lost.take()) {
                    // This try did not run, but an earlier one may have.
                    (retry::TryOutcome::NotRun, Some(lost)) => return lost,
                    (retry::TryOutcome::NotRun, None) => return ended,
                    (retry::TryOutcome::Answered, _) => {
                        self.slot.service.retries.answered();
                        return ended;
                    }
                    (retry::TryOutcome::MayHaveRun, _) => {
                        let fields =
                            ended.as_ref().map_or_else(|it| it.metadata().as_ref(), |it| it.response.headers());
                        lost_hosts.note(fields, self.slot, self.path)?;
                        let replicated = match &**self.slot.target() {
                            Target::Hosts(hosts) => hosts.replicated,
                            other => matches!(other, Target::Pool(_) | Target::External(_)),
                        };
                        let found =
                            !replicated && self.slot.facts().answers_travel && began.elapsed() < REPEATED_WITHIN;
                        tries.again(self.method.delivery, found, &self.slot.service.retries)
                    }
                };
            match pause {
                Some(pause) if self.context.deadline.is_none_or(|deadline| Instant::now() + pause < deadline) => {
                    lost = Some(ended);
                    tokio::time::sleep(pause).await;
                }
                _ => return ended,
            }
        }
    }

    /// Waits for all of a unary answer from another node, up to the size that is worth remembering. An answer that breaks off
    /// later is lost like one that never came.
    async fn whole(&self, answer: Answer) -> Result<Answer, Status> {
        let Some(from) = answer.from.as_ref().filter(|_| self.method.unary) else { return Ok(answer) };
        match retry::arrived(answer.response).await {
            Ok(response) => Ok(Answer { response, ..answer }),
            Err(error) => Err(from.broken(self.slot, error).into()),
        }
    }

    /// Looks for an instance that serves the call, for as long as the call may wait.
    async fn find(&self, request: Request) -> Result<Answer, Status> {
        let slot = &**self.slot;
        let mut sending = PendingRequest::new(request);
        let mut search = Search::default();
        let mut waiting: Option<ModuleWait<'_>> = None;
        let arrived = Instant::now();
        loop {
            // Taken before the target is read, so that no change is missed.
            let changed = slot.changed();
            let target = slot.target();
            let starts = matches!(&**target, Target::Starting);
            let is_external = matches!(&**target, Target::External(_));
            let own = match &**target {
                Target::Local(local) => Some(local),
                // The node that sent the call has chosen among the hosts.
                other if self.arrival.hops > 0 => other.here(),
                _ => None,
            };
            if let Some(local) = own
                && let Some(pass) = self.admit(local, &mut sending).await?
            {
                let local = local.clone();
                drop((target, waiting));
                let request = sending.take().ok_or_else(|| self.nowhere(search.why))?;
                return self.deliver(&local, pass, request).await;
            }
            match &**target {
                Target::Local(_) => "it is about to move".clone_into(&mut search.why),
                Target::Hosts(hosts) if hosts.may_forward(self.arrival) => {
                    let hosts = Arc::clone(hosts);
                    drop(target);
                    sending.remember();
                    if let Some(answer) = self.try_hosts(&hosts, &mut sending, &mut search).await? {
                        return Ok(answer);
                    }
                }
                // The sending node should choose another host. This node waits only if the sender knows of a newer
                // epoch.
                Target::Hosts(hosts) if hosts.replicated && self.arrival.epoch <= hosts.epoch => {
                    return Err(CallError::NotHere { module: slot.module().clone(), epoch: slot.epoch() }.into());
                }
                Target::Hosts(_) => "this node has yet to hear where it is".clone_into(&mut search.why),
                Target::External(external) => {
                    let external = external.clone();
                    drop(target);
                    if let Some(answer) = self.try_external(&external, &mut sending, &mut search).await? {
                        return Ok(answer);
                    }
                }
                Target::Pool(pooled) if self.arrival.hops == 0 => {
                    let pool = Arc::clone(&pooled.pool);
                    drop((target, waiting.take()));
                    match Box::pin(self.try_pool(&pool, &mut sending)).await? {
                        Some(answer) => return Ok(answer),
                        None => continue,
                    }
                }
                Target::Pool(_) => {
                    return Err(CallError::NotHere { module: slot.module().clone(), epoch: slot.epoch() }.into());
                }
                Target::Nowhere(why) => why.as_ref().clone_into(&mut search.why),
                Target::Starting => "it has yet to start".clone_into(&mut search.why),
                Target::Split => {
                    drop((target, waiting));
                    let request = sending.take().ok_or_else(|| self.nowhere(search.why))?;
                    return self.descend(request).await;
                }
                Target::Stopped | Target::Remote(_) => {
                    return Err(CallError::Stopped { module: slot.module().clone(), epoch: slot.epoch() }.into());
                }
            }
            if self.arrival.hops > 0 && arrived.elapsed() >= CATCH_UP {
                return Err(self.nowhere(search.why).into());
            }
            let waiting = match &mut waiting {
                Some(waiting) => waiting,
                None => waiting.insert(ModuleWait::begin(slot, self.context)?),
            };
            let pause = match self.arrival.hops {
                _ if is_external => Some(RETRY_PAUSE),
                0 => (!search.nodes.is_empty()).then_some(RETRY_PAUSE),
                _ => Some(CATCH_UP),
            };
            waiting.wait(changed, pause, starts, sending.remember(), || search.why.clone()).await?;
            search.nodes.clear();
        }
    }

    /// Continues the call at the shards that have replaced its slot.
    fn descend(&self, request: Request) -> BoxFuture<'_, Result<Answer, Status>> {
        Box::pin(async move {
            match self.address {
                Some(Address::Key(hash) | Address::Any(hash)) => {
                    let slot = self.slot.shard_of(hash);
                    let answer = Dispatch { slot, ..*self }.find(request).await?;
                    Ok(Answer { shard: answer.shard.or_else(|| Some(Arc::clone(slot))), ..answer })
                }
                Some(Address::Each(range)) => Ok(Answer {
                    response: fan_out::each(self, range, request).await?,
                    pass: None,
                    from: None,
                    shard: None,
                }),
                None => Err(CallError::UnknownService(self.path.to_owned()).into()),
            }
        })
    }

    /// Tries each host that the placement names once. `None` when no host ran the call.
    async fn try_hosts(
        &self,
        hosts: &Hosts,
        sending: &mut PendingRequest,
        search: &mut Search,
    ) -> Result<Option<Answer>, Status> {
        loop {
            let Some(mut request) = sending.take() else {
                // Part of the request was sent, and is not remembered.
                return Err(self.nowhere(std::mem::take(&mut search.why)).into());
            };
            let link = match hosts.choose(&search.nodes) {
                Choice::There(link) => link,
                Choice::Here(local) => {
                    sending.put_back(request);
                    let _counted = hosts.count_here();
                    let Some(pass) = self.admit(local, sending).await? else { return Ok(None) };
                    let request = sending.take().ok_or_else(|| self.nowhere(std::mem::take(&mut search.why)))?;
                    return self.deliver(local, pass, request).await.map(Some);
                }
                Choice::Nowhere => {
                    sending.put_back(request);
                    return Ok(None);
                }
            };
            if let Some(deadline) = self.context.deadline {
                deadline::write(deadline, request.headers_mut());
            }
            let attempt = Attempt {
                module: &self.slot.facts().name,
                link,
                way: Arrival {
                    range: self.address.and_then(Address::told),
                    ..self.arrival.next(hosts.epoch, &self.context)
                },
                unary: self.method.unary,
            };
            self.location.elsewhere(self.slot.shard().place(Locality::Remote));
            probes::hops(self.slot.module(), &link.node, self.arrival.way(), attempt.way.way(), request.headers());
            match attempt.send(request).await {
                Tried::Answered(mut response) => {
                    let told = told(self.slot, link, hosts.epoch, self.arrival.hops, response.headers_mut())?;
                    if let Some(told) = told {
                        return Ok(Some(Answer {
                            response,
                            pass: None,
                            from: Some(Responder::Node(Arc::clone(link), told.epoch)),
                            shard: None,
                        }));
                    }
                    // That node does not know yet that it serves the module, and has sent the call back.
                    search.why = format!("node `{}` does not serve it yet", link.node);
                }
                Tried::NotRun { again, why } => {
                    search.why = format!("node `{}` can't be reached: {why}", link.node);
                    if let Some(mut request) = again {
                        headers::strip_request(request.headers_mut());
                        sending.put_back(request);
                    }
                }
                Tried::Broken(error) => {
                    let (module, node) = (self.slot.module().clone(), link.node.clone());
                    return Err(CallError::Broken { module, node, epoch: Some(hosts.epoch), error }.into());
                }
            }
            search.nodes.push(link.node.clone());
        }
    }

    /// Lets the call into an instance here, once its budget has room. `None` if the gate is closed to the call.
    async fn admit(&self, local: &Local, sending: &mut PendingRequest) -> Result<Option<Pass>, CallError> {
        let Some(bulkhead) = &local.bulkhead else { return Ok(local.pass(self.context.call_path, self.origin)) };
        let call = AdmissionRequest {
            shard: self.slot.shard(),
            context: self.context,
            origin: self.origin,
            unary: self.method.unary,
        };
        bulkhead.admit(&local.gate, call, |cx| sending.remember().read_ahead(cx), self.slot.leaves(local)).await
    }

    fn nowhere(&self, why: String) -> CallError {
        CallError::Nowhere { module: self.slot.module().clone(), epoch: self.slot.epoch(), why }
    }

    /// Calls the module in this process. A call that the module has answered under the same id gets that answer.
    async fn deliver(&self, local: &Local, pass: Pass, mut request: Request) -> Result<Answer, Status> {
        self.location.here();
        if let Some(observation) = &self.location.observation {
            let extensions = std::mem::take(request.extensions_mut());
            *request.extensions_mut() = observation.serve(
                self.slot.shard().place(Locality::Local),
                self.context,
                request.headers_mut(),
                extensions,
            )?;
        }
        match &local.kept {
            // The delivery is looked up again: a call that waited may have arrived before this node knew it.
            Some(kept) if self.slot.service.deliveries.of(self.path).delivery == Delivery::Dedupe => {
                Box::pin(self.deduplicate(kept, local, pass, request)).await
            }
            _ => self.run(local, pass, request, Pass::may_answer).await,
        }
    }

    /// Runs the call in a task of the table of answers, unless the table knows the call.
    async fn deduplicate(
        &self,
        kept: &Arc<Dedupe>,
        local: &Local,
        pass: Pass,
        mut request: Request,
    ) -> Result<Answer, Status> {
        delivery::identify(request.headers_mut(), true)?;
        let earlier = match headers::take_repeat(request.headers_mut()) {
            None => EarlierTries::None,
            // A take-over has begun with other answers than the ones that the earlier try has left.
            Some(epoch) if epoch < self.slot.shard().fence() => EarlierTries::Lost,
            Some(_) => EarlierTries::Remembered,
        };
        let (key, request) = kept.take_in(self.path, self.context.baggage, request).await?;
        let key = key.with_hash(self.address.and_then(Address::hash));
        let run = || {
            let (slot, path, local, pass) =
                (Arc::clone(self.slot), self.path.to_owned(), local.not_keeping(), pass.again());
            // The run may outlast its caller, so the run holds the client too.
            let held = BaggageGuard::again(self.context.baggage);
            let context = self.context.begun_by(held.as_ref().map(BaggageGuard::id));
            let (method, origin, arrival) = (self.method, self.origin, self.arrival);
            async move {
                let _held = held;
                // The caller's recorder counts the call.
                let location = CallLocation::default();
                let call = Dispatch {
                    slot: &slot,
                    path: &path,
                    method,
                    context,
                    origin,
                    arrival,
                    location: &location,
                    address: None,
                };
                match call.run(&local, pass, request, Pass::is_in_time).await {
                    Ok(answer) => context.around(RunResult::read(answer.response)).await,
                    Err(status) => Reply::of(status).into(),
                }
            }
        };
        let reply = kept.answer(key, earlier, run).await?;
        may_answer(&pass, self.slot.shard())?;
        Ok(Answer { response: reply.response(), pass: Some(pass), from: None, shard: None })
    }

    /// Runs the call on the module's own threads. The inner error is the service's.
    async fn cross(
        &self,
        executor: &Executor,
        local: &Local,
        pass: &mut Pass,
        request: Request,
    ) -> Result<Result<Response, BoxError>, CallError> {
        let (crossing, local) = (Crossing::new(self.slot.shard(), self.context, pass), local.not_keeping());
        let answer = executor.respond(self.slot.facts().host.site.at(self.path), crossing.context, async move {
            crossing.arrive()?;
            Ok::<_, BoxError>((local.call(request).await?, crossing))
        });
        let answer = run_inside(self.slot.shard(), self.path, self.context, pass, || Box::pin(answer)).await?;
        match answer.map_err(|error| error.downcast::<CallError>()) {
            Ok(response) => Ok(Ok(response)),
            Err(Ok(refused)) => Err(*refused),
            Err(Err(error)) => Ok(Err(error)),
        }
    }

    /// Runs the call in the module. The answer counts if `counts` says so.
    async fn run(
        &self,
        local: &Local,
        mut pass: Pass,
        request: Request,
        counts: fn(&Pass) -> Result<(), Refusal>,
    ) -> Result<Answer, Status> {
        let answer = match local.bulkhead.as_ref().and_then(|bulkhead| bulkhead.executor.as_ref()) {
            None => run_inside(self.slot.shard(), self.path, self.context, &mut pass, || local.call(request)).await?,
            Some(executor) => Box::pin(self.cross(executor, local, &mut pass, request)).await?,
        };
        counts(&pass).map_err(|refusal| refusal.of(self.slot.module(), pass.epoch()))?;
        let mut response = answer.map_err(|error| match Status::try_from_error(error) {
            Ok(status) => as_from_wire(status),
            Err(error) => {
                let error = with_causes(&*error);
                CallError::Service { module: self.slot.module().clone(), error }.into()
            }
        })?;
        // The module may hand on a status that it got from a call of its own, with a node's report on that call.
        if CallError::inside(&response).is_none() {
            headers::strip(response.headers_mut());
        }
        Ok(Answer { response, pass: Some(pass), from: None, shard: None })
    }
}
