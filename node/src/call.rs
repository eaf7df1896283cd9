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
//! common [`steps`], and every attempt produces an [`attempt::Attempt`].
//!
//! If a response is lost, the method's options determine what happens next. [`retry`] decides whether the call is
//! retried, and [`stream::resume`] resumes an interrupted response stream.

pub(crate) mod activity;
pub(crate) mod attempt;
pub(crate) mod balance;
pub(crate) mod call_response;
pub(crate) mod cancellation;
pub(crate) mod channel;
pub(crate) mod dispatch;
mod external;
pub(crate) mod fast_path;
pub(crate) mod handle;
pub(crate) mod incoming;
pub(crate) mod memory;
pub(crate) mod module;
pub(crate) mod outliers;
pub(crate) mod pool;
pub(crate) mod retry;
pub(crate) mod route;
pub(crate) mod service;
pub(crate) mod shard;
pub(crate) mod slot;
pub(crate) mod startup;
mod steps;
pub(crate) mod stream;
pub(crate) mod table;
pub(crate) mod target;
mod unreached;
pub(crate) mod upload;
pub(crate) mod waiting;
