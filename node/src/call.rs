//! Finds the instance that serves a call, on every path that the call can take.
//!
//! ```text
//! handle ───────────────┐             ┌─▶ the service trait's method             (direct: no encoding, no queue, no task)
//! channel ──▶ table ──▶ slot ─▶ host ─┴─▶ the tonic server, in process           (gRPC: interceptors, layers, other clients)
//! ingress ──▶ table ────┤  └─▶ link ═══▶ the node that hosts the module          (bytes are forwarded, never decoded)
//! a node  ══▶ table ────┘       └─▶ shared stream ═══▶                           (small unary calls, many in one stream)
//! handle ──▶ slot ─▶ fast path ─▶ shared stream ═══▶ host ─▶ the trait's method  (the same, without HTTP)
//! ```
//!
//! **Invariant:** whatever path a call takes, it has the same result, status, deadline, cancellation and metadata. All
//! paths share the rooms [`context`](crate::context) and [`host`](crate::host) and the [`steps`] around a module,
//! and each try ends in an [`attempt::Attempt`].
//!
//! The method says what happens to a call whose answer was lost: [`retry`] decides whether the call is made again,
//! [`dedupe`](crate::host::dedupe) keeps answers, so that no call is executed twice, and [`stream::resume`] continues a
//! stream.

pub(crate) mod activity;
pub(crate) mod attempt;
pub(crate) mod balance;
pub(crate) mod call_response;
pub(crate) mod channel;
pub(crate) mod dispatch;
pub(crate) mod ending;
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
