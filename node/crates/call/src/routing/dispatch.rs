//! Locates the instance that serves a call and dispatches the call to it.
//!
//! ```text
//! Dispatch::respond ─▶ runs once, or retries lost responses if the method allows it
//!     └─▶ find: makes attempts and waits between them
//!             ├─▶ local: the `host` layer admits and runs the call
//!             ├─▶ other nodes: `hosts` sends the call, `remote_response` validates the response
//!             ├─▶ external server: `external` sends the call
//!             ├─▶ pool: `pooled` waits for a permit, then continues on the host that granted it
//!             └─▶ split: continues on the shards that replaced the slot
//! ```
//!
//! The response body is a `response::CallBody`, which keeps the call alive until the body ends.

pub(crate) mod external;
pub(crate) mod hosts;
pub(crate) mod pooled;
pub(crate) mod remote_response;
pub(crate) mod response;
pub(crate) mod retry_loop;
#[cfg(test)]
mod tests;

use std::{borrow::Cow, sync::Arc, time::Duration};

use arc_swap::Guard;
use futures_util::future::BoxFuture;
use outpost_proto::{id::NodeId, options::MethodDelivery};
use tokio::time::Instant;
use tonic::Status;

use super::{
    attempt::{Attempt, AttemptResponse, RetryWhen},
    retry::pending::PendingRequest,
    shard::{ShardAddress, fan_out},
    slot::Slot,
    target::SlotTarget,
    waiting::ModuleWait,
};
use crate::{
    context::{CallContext, arrival::ForwardedContext, error::CallError, message::Request, origin::CallOrigin},
    host::{fair_queue::QueueClaim, local::Local},
    observe::recorder::CallLocation,
};

/// The parameters needed to dispatch a call to its module.
pub(crate) struct Dispatch<'a> {
    pub(crate) slot: &'a Arc<Slot>,
    pub(crate) path: &'a str,
    pub(crate) method: MethodDelivery,
    pub(crate) context: CallContext,
    pub(crate) origin: CallOrigin,
    pub(crate) arrival: ForwardedContext,
    pub(crate) location: &'a CallLocation,
    /// Time at which the call started on this node or, for a retry, at which the current attempt started.
    pub(crate) started_at: Instant,
    /// Shards that the call is addressed to, if the module is sharded.
    pub(crate) address: Option<ShardAddress>,
    /// How long to wait if the module is unavailable. The module's own queue timeout applies as well.
    pub(crate) max_wait: Option<Duration>,
}

/// Delay before trying a module's hosts again. An unreachable host may be about to be replaced.
const RETRY_DELAY: Duration = Duration::from_millis(25);

/// How long a forwarded call waits for this node's view of the placement to catch up with the sender's.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of a call while it is looking for a host.
struct HostSearch<'a> {
    request: PendingRequest,
    /// The nodes that have already been tried. The list is reset whenever the call waits.
    nodes: Vec<NodeId>,
    /// Reason the most recent attempt did not reach the module.
    reason: Cow<'static, str>,
    /// Entry in the module's wait queue, created the first time the call has to wait.
    wait: Option<ModuleWait<'a>>,
}

impl HostSearch<'_> {
    fn new(request: Request) -> Self {
        Self { request: PendingRequest::new(request), nodes: Vec::new(), reason: Cow::Borrowed(""), wait: None }
    }

    /// Records why the attempt did not reach the module.
    fn missed(&mut self, reason: impl Into<Cow<'static, str>>, retry: RetryWhen) -> Attempt {
        self.reason = reason.into();
        Attempt::NotRun(retry)
    }
}

// The failure is recorded on drop because most calls that never reach their module don't return an error. They are
// dropped when the deadline expires or the caller cancels them.
impl Drop for HostSearch<'_> {
    fn drop(&mut self) {
        if let Some(wait) = &self.wait {
            wait.record_unreached(&self.reason);
        }
    }
}

impl<'a> Dispatch<'a> {
    /// Dispatches the call to its module and returns the response.
    ///
    /// `first` is the result of an attempt already made on the fast path. It is passed only if the method is retryable.
    pub(crate) async fn respond(
        &self,
        request: Request,
        first: Option<Box<Result<AttemptResponse, Status>>>,
    ) -> Result<AttemptResponse, Status> {
        if self.method.idempotent && self.arrival.hops == 0 {
            return Box::pin(self.respond_with_retries(request, first.map(|first| *first))).await;
        }
        let target = Guard::into_inner(self.slot.target());
        let mut search = HostSearch::new(request);
        // In the common case the module is local, and we can avoid boxing the much larger `find` future.
        if let SlotTarget::Local(local) = &*target
            && let Ok(response) = self.attempt_local(local, &mut search).await?.into_attempt_response()
        {
            return Ok(response);
        }
        // Don't keep the instance alive while the call waits.
        drop(target);
        Box::pin(self.find(search)).await
    }

    /// Attempts the call repeatedly until it gets a response or times out waiting for the module.
    async fn find(&self, mut search: HostSearch<'a>) -> Result<AttemptResponse, Status> {
        let max_wait = if self.arrival.hops > 0 { Some(CATCH_UP_TIMEOUT) } else { self.max_wait };
        let give_up_at = max_wait.map(|max_wait| Instant::now() + max_wait);
        loop {
            // Subscribe before reading the target, so that a concurrent change is not missed.
            let changed = self.slot.changed();
            let retry = match self.attempt(&mut search).await?.into_attempt_response() {
                Ok(response) => {
                    // The call reached its module, so dropping `search` must not record a failure.
                    search.wait = None;
                    return Ok(response);
                }
                Err(RetryWhen::Immediately) => continue,
                Err(retry) => retry,
            };
            if give_up_at.is_some_and(|give_up_at| give_up_at <= Instant::now()) {
                if self.arrival.hops > 0 {
                    // Don't record this as a failure. The sending node will retry the call, and will record it if it
                    // ultimately fails.
                    search.wait = None;
                }
                return Err(self.no_host().into());
            }
            let HostSearch { request, nodes, wait, .. } = &mut search;
            let wait = match wait {
                Some(wait) => wait,
                None => wait.insert(ModuleWait::begin(self.slot, self.context, self.started_at)?),
            };
            let wake_at = if retry == RetryWhen::AfterDelay { Some(Instant::now() + RETRY_DELAY) } else { give_up_at };
            wait.wait(changed, wake_at, retry == RetryWhen::AfterStart, request.make_replayable()).await?;
            // Hosts that failed earlier may have recovered during the wait, so they are all eligible again.
            nodes.clear();
        }
    }

    /// Makes a single attempt against the slot's current target.
    async fn attempt(&self, search: &mut HostSearch<'a>) -> Result<Attempt, Status> {
        let slot = self.slot;
        let target = Guard::into_inner(slot.target());
        let is_forwarded = self.arrival.hops > 0;
        // The sending node has already load balanced a forwarded call, so prefer the local instance.
        if is_forwarded
            && !matches!(*target, SlotTarget::Local(_))
            && let Some(local) = target.here()
            && let responded @ Attempt::Response(_) = self.attempt_local(local, search).await?
        {
            return Ok(responded);
        }
        match &*target {
            SlotTarget::Local(local) => self.attempt_local(local, search).await,
            SlotTarget::HostSet(hosts) if hosts.may_forward(self.arrival) => self.attempt_hosts(hosts, search).await,
            // Let the sender pick another replica. Waiting here only helps if the sender knows a newer epoch than we
            // do.
            SlotTarget::HostSet(hosts) if hosts.replicated && self.arrival.epoch <= hosts.epoch => {
                Err(self.wrong_node().into())
            }
            SlotTarget::HostSet(_) => {
                Ok(search.missed("this node has not received the latest placement yet", RetryWhen::AfterChange))
            }
            SlotTarget::External(external) => self.attempt_external(external, search).await,
            SlotTarget::Pool(_) if is_forwarded => Err(self.wrong_node().into()),
            SlotTarget::Pool(hosts) => {
                // Waiting for a permit can take a long time, so release the target. Otherwise it would keep an instance
                // alive after the module has moved away.
                let pool = Arc::clone(&hosts.pool);
                drop(target);
                Box::pin(self.attempt_pool(&pool, search)).await
            }
            SlotTarget::Split => self.attempt_shards(search).await.map(Attempt::Response),
            SlotTarget::Nowhere(reason) => Ok(search.missed(reason.to_string(), RetryWhen::AfterChange)),
            SlotTarget::Starting => Ok(search.missed("the module has not started yet", RetryWhen::AfterStart)),
            // `SlotTarget::Remote` does not occur here in practice, because handles call that transport directly.
            SlotTarget::Stopped | SlotTarget::Remote(_) => {
                Err(CallError::ModuleStopped { module: slot.module().clone(), epoch: slot.epoch() }.into())
            }
        }
    }

    fn claim(&self) -> QueueClaim {
        QueueClaim { requester: self.arrival.requester, is_stream: self.slot.service.is_stream(self.path, self.method) }
    }

    /// Attempts the call on a local instance.
    async fn attempt_local(&self, local: &Local, search: &mut HostSearch<'a>) -> Result<Attempt, Status> {
        let call = self.slot.admission(self.path, self.context, self.origin, self.claim(), self.location);
        let Some(mut execution) = self.slot.admit(local, &call, &mut search.request).await? else {
            return Ok(search.missed("the module is starting or moving", RetryWhen::AfterChange));
        };
        search.wait = None;
        let response = execution.serve(self.take(search)?).await?;
        Ok(Attempt::Response(AttemptResponse { pass: Some(execution.pass), ..AttemptResponse::of(response) }))
    }

    /// Dispatches the call to the new shards after its original target has been split.
    fn attempt_shards(&self, search: &mut HostSearch<'a>) -> BoxFuture<'_, Result<AttemptResponse, Status>> {
        search.wait = None;
        let request = self.take(search);
        Box::pin(async move {
            match self.address {
                Some(ShardAddress::Key(hash) | ShardAddress::Any(hash)) => {
                    let slot = self.slot.shard_of(hash);
                    let response = Dispatch { slot, ..*self }.find(HostSearch::new(request?)).await?;
                    Ok(AttemptResponse { shard: response.shard.or_else(|| Some(Arc::clone(slot))), ..response })
                }
                Some(ShardAddress::Each(range)) => fan_out::each(self, range, request?).await.map(AttemptResponse::of),
                None => Err(CallError::UnknownMethod {
                    module: self.slot.module_info().name.clone(),
                    path: self.path.to_owned(),
                }
                .into()),
            }
        })
    }

    /// Returns the complete request for the next attempt.
    ///
    /// # Errors
    ///
    /// Returns an error if part of the request has already been sent and was not buffered for replay.
    fn take(&self, search: &mut HostSearch<'_>) -> Result<Request, CallError> {
        search.request.take().ok_or_else(|| self.no_host())
    }

    fn wrong_node(&self) -> CallError {
        CallError::WrongNode { module: self.slot.module().clone(), epoch: self.slot.epoch() }
    }

    fn no_host(&self) -> CallError {
        CallError::NoHost { module: self.slot.module().clone(), epoch: self.slot.epoch() }
    }
}
