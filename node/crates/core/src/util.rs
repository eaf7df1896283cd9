//! General-purpose utilities that do not depend on nodes, calls or modules.

mod backoff;
mod latch;
mod log_throttle;
mod opaque;
mod requeue;

pub use backoff::Backoff;
pub use latch::first_value;
pub use log_throttle::LogThrottle;
pub use opaque::Opaque;
pub use requeue::requeue;
