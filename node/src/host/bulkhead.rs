//! Keeps a module within its budget (M. Nygard, Release It!, "Bulkheads").
//!
//! ```text
//! call ─▶ limiter: waits for a permit ─▶ gate ─▶ crossing: goes over to the module's threads ─▶ module
//!            └─▶ refused: no room, or no time           └─▶ shedding: refused, since the threads are overloaded
//! ```
//!
//! **Invariant:** a call waits for its permit outside the gate. So a move never waits for the queue, and the queue
//! follows the module. A module without a budget has no bulkhead, and its calls run none of this code.

pub(crate) mod crossing;
pub(crate) mod executor;
pub(crate) mod limiter;
pub(crate) mod shedding;

use std::sync::Arc;

use executor::Executor;
use limiter::Limiter;

/// The budget of a service in this process.
#[derive(Debug)]
pub(crate) struct Bulkhead {
    pub(crate) limiter: Option<Arc<Limiter>>,
    pub(crate) executor: Option<Executor>,
}
