//! Gossip encryption keys, which are derived from the [cluster secret](crate::secret).

use std::fmt;

use sha2::{Digest as _, Sha256};

use crate::hex;

/// A 256-bit gossip encryption key.
///
/// The `Debug` implementation only prints the key ID.
#[derive(Clone, PartialEq, Eq)]
pub struct GossipKey([u8; 32]);

/// A key identifier, consisting of the first four bytes of the key's SHA-256 digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(pub [u8; 4]);

impl GossipKey {
    /// Creates a key from random bytes.
    #[must_use]
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the raw key material.
    #[must_use]
    pub fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the key ID, which is safe to log.
    #[must_use]
    pub fn id(&self) -> KeyId {
        let digest: [u8; 32] = Sha256::digest(self.0).into();
        KeyId([digest[0], digest[1], digest[2], digest[3]])
    }
}

impl fmt::Debug for GossipKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GossipKey({})", self.id())
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::render(&self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_hides_gossip_key() {
        let key = GossipKey::new([9; 32]);
        assert_eq!(format!("{key:?}"), format!("GossipKey({})", key.id()));
    }
}
