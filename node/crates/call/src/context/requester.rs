//! Client identification for fair queuing and per-client limits.

use std::hash::{BuildHasher as _, Hash};

/// Identifies the client and connection from which a call originated.
///
/// The high 32 bits are a hash of the client's name or address, and are the same on every node. The low 32 bits are the
/// connection number. The default value represents the application itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Requester(pub(crate) u64);

impl Requester {
    /// The application itself, when it delivers an event, a one-way call, a reply or a reminder.
    ///
    /// A client cannot assume this identity, because its hash is never zero. Nested calls don't inherit it.
    pub(crate) const DELIVERY: Self = Self(1);

    pub fn new(client: impl Hash, connection: u32) -> Self {
        // Set the low bit so that the hash is never zero, which is reserved for the application itself.
        let hash = foldhash::quality::FixedState::default().hash_one(client) | 1;
        Self(hash << 32 | u64::from(connection))
    }

    /// Returns an identifier for a different client on the same connection.
    pub fn with_client(self, client: impl Hash) -> Self {
        Self::new(client, self.0 as u32)
    }

    /// Replaces a client with the application itself. Other requesters are returned unchanged.
    pub(crate) fn without_client(self) -> Self {
        if self.client().is_some() { Self::default() } else { self }
    }

    /// Returns the client hash, or `None` if the call was made by the application itself.
    pub fn client(self) -> Option<u32> {
        Some((self.0 >> 32) as u32).filter(|client| *client != 0)
    }
}
