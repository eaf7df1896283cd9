//! Makes ids for the shop's objects.

use std::sync::atomic::{AtomicU64, Ordering};

use outpost::Context;
use sha2::{Digest as _, Sha256};

use crate::clock;

/// Returns the id of what an idempotency key stands for, such as `ORDER-5F0C2A9E41D37B68A0C4E1F2`. So a repeated request finds
/// its first result under the same id.
pub(crate) fn of_key(kind: &str, idempotency_key: &str) -> String {
    let digits = Sha256::digest(idempotency_key).into_iter().take(12).map(|byte| format!("{byte:02X}"));
    format!("{kind}-{}", digits.collect::<String>())
}

/// Generates ids such as `PARCEL-00000003-19A3F0C2B1E-00000001`: a kind, the epoch of the module, the start time of this
/// instance, and a counter.
///
/// No two instances of a module serve at the same epoch, and epochs only grow. So ids are unique and grow too, wherever
/// the module runs and whatever the clocks there show. The start time does the same for a new cluster, whose epochs
/// begin again.
#[derive(Debug)]
pub(crate) struct Ids {
    kind: &'static str,
    ctx: Context,
    started_ms: i64,
    count: AtomicU64,
}

impl Ids {
    pub(crate) fn new(kind: &'static str, ctx: Context) -> Self {
        Self { kind, ctx, started_ms: clock::unix_ms(), count: AtomicU64::new(0) }
    }

    pub(crate) fn fresh(&self) -> String {
        let count = self.count.fetch_add(1, Ordering::Relaxed) + 1;
        format!("{}-{:08X}-{:X}-{count:08}", self.kind, self.ctx.epoch(), self.started_ms)
    }
}
