//! Enforces a module's budget, using the bulkhead pattern (M. Nygard, *Release It!*).
//!
//! ```text
//! call ─▶ limiter: acquire a permit ─▶ gate ─▶ handoff: switch to the module's threads ─▶ module
//!            └─▶ rejected: queue full or timeout   └─▶ shedding: rejected if the threads are overloaded
//! ```
//!
//! **Invariant:** a call acquires its budget permit before it enters the admission gate. A move therefore never has to
//! wait for the queue to drain, and queued calls follow the module to its new host.
//!
//! A module without a budget has no bulkhead, so its calls skip this code entirely.

pub mod executor;
pub(crate) mod handoff;
pub mod limiter;
pub(crate) mod shedding;

use std::sync::Arc;

use executor::Executor;
use limiter::Limiter;

/// The concurrency limiter and dedicated threads that enforce a module's budget on this node.
#[derive(Debug)]
pub(crate) struct Bulkhead {
    pub(crate) limiter: Option<Arc<Limiter>>,
    pub(crate) executor: Option<Executor>,
}
