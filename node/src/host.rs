//! Runs a call in an instance of a module.
//!
//! ```text
//! call ─▶ admit: budget ─▶ gate ─▶ layers ─▶ run: own threads, panics, cut-off, lease ─┬─▶ a gRPC server      (grpc)
//!                                                                                      ├─▶ an encoded method  (encoded)
//!                                                                                      └─▶ a typed method     (execution)
//! ```
//! A path supplies only its request and its work. [`admission`] and [`execution`] have the steps.
//!
//! **Invariant:** each call passes `admit` and `run`. The one exception is the direct call of a module without a budget,
//! which the handle inlines: each function on its way would copy the request and the response once more.
//!
//! This room knows a module by its [`shard::Shard`], and never by a slot.

pub(crate) mod admission;
pub(crate) mod bulkhead;
pub(crate) mod census;
pub(crate) mod dedupe;
pub(crate) mod deliveries;
pub(crate) mod encoded;
pub(crate) mod execution;
pub(crate) mod fair_queue;
pub(crate) mod gate;
pub(crate) mod grpc;
pub(crate) mod inbox;
pub(crate) mod instances;
pub(crate) mod lag;
pub(crate) mod local;
pub(crate) mod module;
pub(crate) mod panics;
pub(crate) mod queue;
pub(crate) mod shard;
pub(crate) mod web;
