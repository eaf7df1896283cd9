//! General-purpose utilities that do not depend on nodes, calls or modules.

mod backoff;
mod latch;
mod log_throttle;
mod opaque;
mod requeue;

pub(crate) use backoff::Backoff;
pub(crate) use latch::first_value;
pub(crate) use log_throttle::LogThrottle;
pub(crate) use opaque::Opaque;
pub(crate) use requeue::requeue;
