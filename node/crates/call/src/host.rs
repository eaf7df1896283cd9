//! Executes calls in a local module instance.
//!
//! ```text
//! call ─▶ admit: budget ─▶ gate ─▶ layers ─▶ run: threads, panics, cancellation, lease ─┬─▶ a gRPC server      (grpc)
//!                                                                                       ├─▶ an encoded method  (encoded)
//!                                                                                       └─▶ a typed method     (execution)
//! ```
//!
//! Each call path supplies only a request and the work to run. The steps that all paths share are implemented in
//! `admission` and `execution`.
//!
//! **Invariant:** every call goes through `admit` and `run`. The only exception is a direct call to a module without a
//! budget. The handle inlines the same steps in that case, because every extra function would add another copy of the
//! request and the response.
//!
//! This layer refers to a module through its [`shard::Shard`] and does not depend on slots.

pub(crate) mod admission;
pub mod bulkhead;
pub mod deliveries;
pub mod encoded;
pub mod entity_admin;
pub(crate) mod execution;
pub mod fair_queue;
pub mod gate;
pub(crate) mod grpc;
pub mod inbox;
pub(crate) mod instances;
pub mod lag;
pub mod local;
pub(crate) mod module;
pub(crate) mod panics;
pub mod queue_limits;
pub mod shard;
