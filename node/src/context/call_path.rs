//! The set of modules that a call has come through, small enough for the call to carry along.

use std::sync::atomic::{AtomicU64, Ordering};

/// A set of modules, each of which stands for one of 128 bits. Two modules may share a bit, so the set may seem to hold
/// a module that it does not. Users of the set must be safe with that.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CallPath(u128);

impl CallPath {
    /// The empty set.
    pub(crate) const NONE: Self = Self(0);

    /// Returns the set of one module. All nodes compute the same set, whatever their versions.
    pub(crate) fn of(module: &str) -> Self {
        // FNV-1a (Fowler, Noll and Vo).
        let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
        for byte in module.bytes() {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        Self(1 << ((hash ^ (hash >> 32)) % u64::from(u128::BITS)))
    }

    /// Returns the union of two sets.
    #[inline]
    pub(crate) fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns whether the set seems to hold all modules of another one.
    pub(crate) fn may_have(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns the lower and the upper half of the set's bits.
    pub(crate) fn to_bits(self) -> (u64, u64) {
        (self.0 as u64, (self.0 >> 64) as u64)
    }

    /// Returns the set with these halves: the inverse of [`CallPath::to_bits`].
    pub(crate) fn from_bits(low: u64, high: u64) -> Self {
        Self(u128::from(low) | u128::from(high) << 64)
    }

    /// Returns the set as text for metadata, in hexadecimal.
    pub(crate) fn to_text(self) -> String {
        format!("{:x}", self.0)
    }

    /// Reads a set from metadata. Text that is no set gives the empty set.
    pub(crate) fn from_text(text: &str) -> Self {
        u128::from_str_radix(text, 16).map(Self).unwrap_or_default()
    }
}

/// The modules that are being sealed, on any node, as far as this node knows.
///
/// A call inside such a module must end before the module can move. So the modules that this call needs must admit it,
/// even if they are being sealed too. They admit no other calls, or they would never be empty.
#[derive(Debug, Default)]
pub(crate) struct SealingModules([AtomicU64; 2]);

impl SealingModules {
    pub(crate) fn set(&self, modules: CallPath) {
        let (low, high) = modules.to_bits();
        self.0[0].store(low, Ordering::SeqCst);
        self.0[1].store(high, Ordering::SeqCst);
    }

    /// Returns whether a call has come through a module that is being sealed.
    pub(crate) fn concerns(&self, call: CallPath) -> bool {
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
    fn sealing_concerns_only_calls_through_sealed_modules() {
        let sealing = SealingModules::default();
        assert!(!sealing.concerns(CallPath::of("cart")));
        sealing.set(CallPath::of("cart").with(CallPath::of("pricing")));
        assert!(sealing.concerns(CallPath::of("pricing").with(CallPath::of("catalog"))));
        assert!(!sealing.concerns(CallPath::of("catalog")));
        assert!(!sealing.concerns(CallPath::default()));
    }
}
