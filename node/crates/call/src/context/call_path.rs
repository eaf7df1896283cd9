//! A compact set of the modules that a call has passed through.

use std::sync::atomic::{AtomicU64, Ordering};

/// A set of modules, stored as a 128-bit Bloom filter with a single hash function.
///
/// Two modules can hash to the same bit, so users of this type must tolerate false positives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CallPath(u128);

impl CallPath {
    /// The empty set.
    pub const NONE: Self = Self(0);

    /// Creates a set containing a single module.
    ///
    /// The bits are sent to other nodes, so the hash function must be stable across versions.
    pub fn of(module: &str) -> Self {
        // FNV-1a (Fowler, Noll and Vo).
        let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
        for byte in module.bytes() {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        Self(1 << ((hash ^ (hash >> 32)) % u64::from(u128::BITS)))
    }

    /// Returns the union of two sets.
    #[inline]
    pub fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns `true` if this set may contain every module in `other`. False positives are possible.
    pub(crate) fn may_contain(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns the low and high 64 bits of the set.
    pub fn to_bits(self) -> (u64, u64) {
        (self.0 as u64, (self.0 >> 64) as u64)
    }

    /// Creates a set from its low and high 64 bits. This is the inverse of [`CallPath::to_bits`].
    pub(crate) fn from_bits(low: u64, high: u64) -> Self {
        Self(u128::from(low) | u128::from(high) << 64)
    }

    /// Encodes the set as a hexadecimal string for use in metadata.
    pub fn to_text(self) -> String {
        format!("{:x}", self.0)
    }

    /// Parses a set from a hexadecimal string. Returns the empty set if the string is invalid.
    pub(crate) fn from_text(text: &str) -> Self {
        u128::from_str_radix(text, 16).map(Self).unwrap_or_default()
    }
}

/// This node's view of the modules that are being sealed anywhere in the cluster.
///
/// A module that is being sealed cannot move until its in-flight calls complete. Those calls may make nested calls to
/// other modules that are also being sealed, which must admit them to avoid a deadlock. All other calls are held back,
/// because the modules would otherwise never drain.
#[derive(Debug, Default)]
pub struct SealingModules([AtomicU64; 2]);

impl SealingModules {
    pub fn set(&self, modules: CallPath) {
        let (low, high) = modules.to_bits();
        self.0[0].store(low, Ordering::SeqCst);
        self.0[1].store(high, Ordering::SeqCst);
    }

    /// Returns `true` if the call may have passed through a module that is being sealed.
    pub(crate) fn intersects(&self, call: CallPath) -> bool {
        let [low, high] = self.0.each_ref().map(|half| half.load(Ordering::SeqCst));
        CallPath::from_bits(low, high).0 & call.0 != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_path_round_trips_as_text_and_bits() {
        let set = CallPath::of("cart").with(CallPath::of("orders"));
        assert_eq!(CallPath::from_text(&set.to_text()), set);
        let (low, high) = set.to_bits();
        assert_eq!(CallPath::from_bits(low, high), set);
        assert_eq!(CallPath::from_text("no number"), CallPath::default());
        assert_eq!(CallPath::from_text(""), CallPath::default());
        assert!(CallPath::default().is_empty());
    }

    #[test]
    fn sealing_only_matches_calls_through_sealing_modules() {
        let sealing = SealingModules::default();
        assert!(!sealing.intersects(CallPath::of("cart")));
        sealing.set(CallPath::of("cart").with(CallPath::of("pricing")));
        assert!(sealing.intersects(CallPath::of("pricing").with(CallPath::of("catalog"))));
        assert!(!sealing.intersects(CallPath::of("catalog")));
        assert!(!sealing.intersects(CallPath::default()));
    }
}
