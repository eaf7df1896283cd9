//! Keeps a module within its budget (M. Nygard, Release It!, "Bulkheads").
//!
//! ```text
//! call ─▶ limiter: waits for a permit ─▶ gate ─▶ executor: crosses to the module's threads ─▶ module
//!            └─▶ refused: no room, or no time           └─▶ shedding: refused, since the threads are overloaded
//! ```
//!
//! **Invariant:** a call waits for its permit outside the gate. So a move never waits for the queue, and the queue
//! follows the module. A module without a budget has no bulkhead, and its calls run none of this code.

pub(crate) mod executor;
pub(crate) mod limiter;
pub(crate) mod shedding;

use std::{sync::Arc, task::Context};

use tokio::time::Instant;

use super::{
    gate::{Gate, Pass},
    local::Direct,
    shard::Shard,
};
use crate::context::{CallContext, caller::BaggageGuard, error::CallError, origin::Origin};
use executor::Executor;
use limiter::Limiter;

/// The budget of a service in this process.
#[derive(Debug)]
pub(crate) struct Bulkhead {
    /// The trait behind the server. Calls must not reach it past the bulkhead, so the service itself does not show it.
    pub(crate) direct: Option<Direct>,
    pub(crate) limiter: Option<Arc<Limiter>>,
    pub(crate) executor: Option<Executor>,
}

/// A call that asks for admission.
#[derive(Clone, Copy)]
pub(crate) struct AdmissionRequest<'a> {
    pub(crate) shard: &'a Shard,
    pub(crate) context: CallContext,
    pub(crate) origin: Origin,
    pub(crate) unary: bool,
}

impl Bulkhead {
    /// Waits for the call's turn, and admits the call. Returns `None` if the gate is closed, or the slot leads elsewhere
    /// by now. `size` returns the bytes of the request that are in this process; it is called only if the call waits.
    ///
    /// # Errors
    /// The budget has no room for the call.
    /// # Cancel safety
    /// Dropping the future gives up the call's place.
    pub(crate) async fn admit(
        &self,
        gate: &Arc<Gate>,
        call: AdmissionRequest<'_>,
        mut size: impl FnMut(&mut Context<'_>) -> usize,
        replaced: impl Future<Output = ()>,
    ) -> Result<Option<Pass>, CallError> {
        let AdmissionRequest { shard, context, origin, unary } = call;
        let Some(limiter) = &self.limiter else { return Ok(gate.pass(context.call_path, origin)) };
        let mut since = None;
        let size = |cx: &mut Context<'_>| {
            since.get_or_insert_with(Instant::now);
            size(cx)
        };
        tokio::select! {
            biased;
            permit = limiter.acquire(context.deadline, size) => {
                if let Some(since) = since {
                    shard.module.observer.metrics.queued(since);
                }
                let permit = permit.map_err(|exceeded| shard.module.over_budget(exceeded))?;
                Ok(gate.pass(context.call_path, origin).map(|pass| pass.with(permit.used(unary))))
            }
            () = replaced => Ok(None),
        }
    }
}

/// A call on its way to the threads of its module. The call stays inside the gate until its code has ended there, even
/// if the caller has gone.
pub(crate) struct Crossing {
    shard: Arc<Shard>,
    pub(crate) context: CallContext,
    pass: Pass,
    sent: Instant,
    _client: Option<BaggageGuard>,
}

impl Crossing {
    pub(crate) fn new(shard: &Arc<Shard>, context: CallContext, pass: &Pass) -> Self {
        let client = BaggageGuard::again(context.baggage);
        let context = context.begun_by(client.as_ref().map(BaggageGuard::id)).within(shard.module.call_path);
        Self { shard: Arc::clone(shard), context, pass: pass.again(), sent: Instant::now(), _client: client }
    }

    /// Checks whether the call should still begin, now that it has a thread.
    ///
    /// # Errors
    /// The call was cut off, the lease is lost, or the module's threads are overloaded.
    pub(crate) fn arrive(&self) -> Result<(), CallError> {
        self.pass.may_answer().map_err(|refusal| refusal.of(&self.shard.name, self.pass.epoch()))?;
        self.shard.module.shed(&self.shard.name, self.sent, Instant::now(), self.context.deadline)
    }
}
