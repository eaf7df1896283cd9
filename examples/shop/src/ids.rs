//! ID generation for orders, charges and parcels.

use std::sync::atomic::{AtomicU64, Ordering};

use outpost::Context;
use sha2::{Digest as _, Sha256};

use crate::clock;

/// Derives an ID such as `ORDER-5F0C2A9E41D37B68A0C4E1F2` from an idempotency key.
///
/// The same key always yields the same ID, so a retried request finds the record that the first attempt created.
pub(crate) fn from_key(kind: &str, idempotency_key: &str) -> String {
    let digits = Sha256::digest(idempotency_key).into_iter().take(12).map(|byte| format!("{byte:02X}"));
    format!("{kind}-{}", digits.collect::<String>())
}

/// A generator of unique IDs such as `PARCEL-00000003-19A3F0C2B1E-00000001`.
///
/// An ID consists of a prefix, the module's epoch, the start time of this instance and a counter. No two instances of a
/// module serve at the same epoch, and epochs only increase, so IDs are unique and ordered regardless of where the
/// module runs or of clock skew. The start time keeps IDs unique if the cluster is recreated and its epochs start over.
#[derive(Debug)]
pub(crate) struct IdGenerator {
    kind: &'static str,
    ctx: Context,
    started_ms: i64,
    count: AtomicU64,
}

impl IdGenerator {
    pub(crate) fn new(kind: &'static str, ctx: Context) -> Self {
        Self { kind, ctx, started_ms: clock::unix_ms(), count: AtomicU64::new(0) }
    }

    pub(crate) fn next_id(&self) -> String {
        let count = self.count.fetch_add(1, Ordering::Relaxed) + 1;
        format!("{}-{:08X}-{:X}-{count:08}", self.kind, self.ctx.epoch(), self.started_ms)
    }
}
