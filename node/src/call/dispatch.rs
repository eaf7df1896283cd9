//! Finds the instance that serves a call, and has the call served there.
//!
//! ```text
//! Dispatch::respond ─▶ once, or again while the answer is lost and the method allows it (repeat)
//!     └─▶ find: makes attempts, and waits between them
//!             ├─▶ here: the room `host` admits and runs the call
//!             ├─▶ on other nodes: hosts sends the call, remote_answer judges the answer
//!             ├─▶ outside the program: external
//!             ├─▶ in a pool: pooled waits for a seat, and goes on here or on that node
//!             └─▶ split: at the shards that have replaced the slot
//! ```
//! The body of the answer is a `response::CallBody`, which ends with the call.

pub(crate) mod external;
pub(crate) mod hosts;
pub(crate) mod pooled;
pub(crate) mod remote_response;
pub(crate) mod repeat;
pub(crate) mod response;
#[cfg(test)]
mod tests;

use std::{borrow::Cow, sync::Arc, time::Duration};

use arc_swap::Guard;
use futures_util::future::BoxFuture;
use outpost_proto::{id::NodeId, options::MethodDelivery, v1::Delivery};
use tokio::time::Instant;
use tonic::Status;

use super::{
    attempt::{Attempt, AttemptResponse, Retry},
    retry::pending::PendingRequest,
    shard::{Address, fan_out},
    slot::Slot,
    target::Target,
    waiting::ModuleWait,
};
use crate::{
    context::{CallContext, arrival::Arrival, error::CallError, message::Request, origin::Origin},
    host::{fair_queue::Claim, local::Local},
    observe::recorder::CallLocation,
};

/// A call that a module is to answer.
pub(crate) struct Dispatch<'a> {
    pub(crate) slot: &'a Arc<Slot>,
    pub(crate) path: &'a str,
    pub(crate) method: MethodDelivery,
    pub(crate) context: CallContext,
    pub(crate) origin: Origin,
    pub(crate) arrival: Arrival,
    pub(crate) location: &'a CallLocation,
    /// When the call has begun at this node, or its present try if it is repeated.
    pub(crate) began: Instant,
    /// The shards that the call is for, if its module has keys.
    pub(crate) address: Option<Address>,
    /// Whether the call waits for its module only for a [`MOMENT`].
    pub(crate) fails_fast: bool,
}

/// The pause before the hosts of a module are tried again. A host that can't be reached may be about to be replaced.
const RETRY_PAUSE: Duration = Duration::from_millis(25);

/// The time that a call from another node waits for this node to learn what the other node knows.
const CATCH_UP: Duration = Duration::from_secs(2);

/// A time that most moves end in.
const MOMENT: Duration = Duration::from_millis(200);

/// The progress of a call that looks for its module.
struct Search<'a> {
    request: PendingRequest,
    /// The nodes that were tried since the call last waited.
    nodes: Vec<NodeId>,
    /// The reason why no host has served the call yet.
    why: Cow<'static, str>,
    /// The call's place among those that wait for the module, once it has waited.
    wait: Option<ModuleWait<'a>>,
}

impl Search<'_> {
    fn new(request: Request) -> Self {
        Self { request: PendingRequest::new(request), nodes: Vec::new(), why: Cow::Borrowed(""), wait: None }
    }

    /// Notes why the module did not run.
    fn missed(&mut self, why: impl Into<Cow<'static, str>>, retry: Retry) -> Attempt {
        self.why = why.into();
        Attempt::NotRun(retry)
    }
}

/// Most calls that miss their module are dropped, at their deadline or by their caller.
impl Drop for Search<'_> {
    fn drop(&mut self) {
        if let Some(wait) = &self.wait {
            wait.was_in_vain(&self.why);
        }
    }
}

impl<'a> Dispatch<'a> {
    /// Has the call served, wherever its module is. `first` is the end of a try that the fast path has made, and that
    /// the method allows to repeat.
    pub(crate) async fn respond(
        &self,
        request: Request,
        first: Option<Box<Result<AttemptResponse, Status>>>,
    ) -> Result<AttemptResponse, Status> {
        if self.method.delivery != Delivery::Once && self.arrival.hops == 0 {
            return Box::pin(self.repeat(request, first.map(|first| *first))).await;
        }
        let target = Guard::into_inner(self.slot.target());
        let mut search = Search::new(request);
        // In the common case the module is here, and the call needs no box for the state of a wait.
        if let Target::Local(local) = &*target
            && let Ok(response) = self.attempt_here(local, &mut search).await?.into_attempt_response()
        {
            return Ok(response);
        }
        drop(target);
        Box::pin(self.find(search)).await
    }

    /// Makes attempts until one is answered, for as long as the call may wait.
    async fn find(&self, mut search: Search<'a>) -> Result<AttemptResponse, Status> {
        let max_wait = if self.arrival.hops > 0 { Some(CATCH_UP) } else { self.fails_fast.then_some(MOMENT) };
        let gives_up = max_wait.map(|max_wait| Instant::now() + max_wait);
        loop {
            // Taken before the target is read, so that no change is missed.
            let changed = self.slot.changed();
            let retry = match self.attempt(&mut search).await?.into_attempt_response() {
                Ok(response) => {
                    search.wait = None;
                    return Ok(response);
                }
                Err(Retry::AtOnce) => continue,
                Err(retry) => retry,
            };
            if gives_up.is_some_and(|gives_up| gives_up <= Instant::now()) {
                if self.arrival.hops > 0 {
                    // The call has not failed yet: the sending node retries it, and records it if it fails.
                    search.wait = None;
                }
                return Err(self.nowhere().into());
            }
            let Search { request, nodes, wait, .. } = &mut search;
            let wait = match wait {
                Some(wait) => wait,
                None => wait.insert(ModuleWait::begin(self.slot, self.context, self.began)?),
            };
            let wakes = if retry == Retry::AfterPause { Some(Instant::now() + RETRY_PAUSE) } else { gives_up };
            wait.wait(changed, wakes, retry == Retry::AfterStart, request.remember()).await?;
            nodes.clear();
        }
    }

    /// Makes one attempt at the place that the slot leads to now.
    async fn attempt(&self, search: &mut Search<'a>) -> Result<Attempt, Status> {
        let slot = self.slot;
        let target = Guard::into_inner(slot.target());
        let is_forwarded = self.arrival.hops > 0;
        // A node that has sent the call has chosen among the hosts.
        if is_forwarded
            && !matches!(*target, Target::Local(_))
            && let Some(local) = target.here()
            && let responded @ Attempt::Response(_) = self.attempt_here(local, search).await?
        {
            return Ok(responded);
        }
        match &*target {
            Target::Local(local) => self.attempt_here(local, search).await,
            Target::Hosts(hosts) if hosts.may_forward(self.arrival) => self.attempt_hosts(hosts, search).await,
            // The sending node should choose another host. This node waits only if the sender knows of a newer epoch.
            Target::Hosts(hosts) if hosts.replicated && self.arrival.epoch <= hosts.epoch => {
                Err(self.not_here().into())
            }
            Target::Hosts(_) => Ok(search.missed("this node has yet to hear where it is", Retry::AfterChange)),
            Target::External(external) => self.attempt_external(external, search).await,
            Target::Pool(_) if is_forwarded => Err(self.not_here().into()),
            Target::Pool(hosts) => {
                // The wait for a seat may be long, and must not keep an instance that has left.
                let pool = Arc::clone(&hosts.pool);
                drop(target);
                Box::pin(self.attempt_pool(&pool, search)).await
            }
            Target::Split => self.attempt_shards(search).await.map(Attempt::Response),
            Target::Nowhere(why) => Ok(search.missed(why.to_string(), Retry::AfterChange)),
            Target::Starting => Ok(search.missed("it has yet to start", Retry::AfterStart)),
            // A handle sends to its own transport itself, so that target never comes here.
            Target::Stopped | Target::Remote(_) => {
                Err(CallError::ModuleStopped { module: slot.module().clone(), epoch: slot.epoch() }.into())
            }
        }
    }

    fn claim(&self) -> Claim {
        Claim { requester: self.arrival.requester, is_stream: self.slot.service.is_stream(self.path, self.method) }
    }

    /// Has the call served by an instance in this process.
    async fn attempt_here(&self, local: &Local, search: &mut Search<'a>) -> Result<Attempt, Status> {
        let call = self.slot.admission(self.path, self.context, self.origin, self.claim(), self.location);
        let Some(mut execution) = self.slot.admit(local, &call, &mut search.request).await? else {
            return Ok(search.missed("it is starting or moving", Retry::AfterChange));
        };
        search.wait = None;
        // The delivery is looked up again: a call that waited may have arrived before this node knew it.
        let delivery = self.slot.service.deliveries.of(self.path).delivery;
        let response = execution.serve(self.take(search)?, delivery, self.address.and_then(Address::hash)).await?;
        Ok(Attempt::Response(AttemptResponse { pass: Some(execution.pass), ..AttemptResponse::of(response) }))
    }

    /// Continues the call at the shards that have replaced its slot.
    fn attempt_shards(&self, search: &mut Search<'a>) -> BoxFuture<'_, Result<AttemptResponse, Status>> {
        search.wait = None;
        let request = self.take(search);
        Box::pin(async move {
            match self.address {
                Some(Address::Key(hash) | Address::Any(hash)) => {
                    let slot = self.slot.shard_of(hash);
                    let response = Dispatch { slot, ..*self }.find(Search::new(request?)).await?;
                    Ok(AttemptResponse { shard: response.shard.or_else(|| Some(Arc::clone(slot))), ..response })
                }
                Some(Address::Each(range)) => fan_out::each(self, range, request?).await.map(AttemptResponse::of),
                None => Err(CallError::UnknownService(self.path.to_owned()).into()),
            }
        })
    }

    /// Returns the whole request, for the next attempt.
    ///
    /// # Errors
    /// A part of the request was sent, and is not remembered.
    fn take(&self, search: &mut Search<'_>) -> Result<Request, CallError> {
        search.request.take().ok_or_else(|| self.nowhere())
    }

    fn not_here(&self) -> CallError {
        CallError::WrongNode { module: self.slot.module().clone(), epoch: self.slot.epoch() }
    }

    fn nowhere(&self) -> CallError {
        CallError::NoHost { module: self.slot.module().clone(), epoch: self.slot.epoch() }
    }
}
