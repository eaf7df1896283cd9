//! Routes each call to the module instance that serves it.
//!
//! ```text
//! handle ───────────────┐             ┌─▶ the service trait's method             (direct: no encoding, no queue, no task)
//! channel ──▶ table ──▶ slot ─▶ host ─┴─▶ the tonic server, in process           (gRPC: interceptors, layers, other clients)
//! ingress ──▶ table ────┤  └─▶ link ═══▶ the node that hosts the module          (bytes are forwarded, never decoded)
//! a node  ══▶ table ────┘       └─▶ shared stream ═══▶                           (small unary calls, many in one stream)
//! handle ──▶ slot ─▶ fast path ─▶ shared stream ═══▶ host ─▶ the trait's method  (the same, without HTTP)
//! ```
//!
//! A call has the same result, status, deadline, cancellation behavior and metadata regardless of the path it takes
//! (INV-5). To guarantee this, all paths share the [`context`](crate::context) and [`host`](crate::host) layers and the
//! common `steps`, and every attempt produces an `attempt::Attempt`.
//!
//! If a response is lost, the method's options determine what happens next. [`retry`] decides whether the call is
//! retried, and `stream::resume` resumes an interrupted response stream.

pub mod activity;
pub(crate) mod attempt;
pub mod balance;
pub mod cancellation;
pub mod channel;
pub(crate) mod dispatch;
mod external;
pub mod fast_path;
pub mod handle;
pub mod incoming;
pub mod memory;
pub mod module;
pub(crate) mod outliers;
pub mod pool;
pub mod receivers;
pub mod response;
pub mod retry;
pub mod route;
pub(crate) mod service;
pub mod shard;
mod silent_host;
pub mod slot;
pub mod startup;
mod steps;
pub mod stream;
pub mod table;
pub mod target;
mod unreached;
pub mod upload;
pub(crate) mod waiting;
