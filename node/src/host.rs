//! Runs a call in an instance of a module.

pub(crate) mod bulkhead;
pub(crate) mod census;
pub(crate) mod dedupe;
pub(crate) mod encoded;
pub(crate) mod execution;
pub(crate) mod gate;
pub(crate) mod instances;
pub(crate) mod local;
pub(crate) mod module;
pub(crate) mod panics;
pub(crate) mod queue;
pub(crate) mod retryable;
pub(crate) mod shard;
