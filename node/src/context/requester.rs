//! Tells the clients of a module apart, so that they get their turns and their shares.

use std::hash::{BuildHasher as _, Hash};

/// The client and the connection that a call has come from. The default stands for the program itself.
///
/// The upper 32 bits are a hash of the client's name or address, which is the same on each node. The lower ones are the
/// number of the connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Requester(pub(crate) u64);

impl Requester {
    pub(crate) fn new(client: impl Hash, connection: u32) -> Self {
        let hash = foldhash::quality::FixedState::default().hash_one(client) | 1;
        Self(hash << 32 | u64::from(connection))
    }

    /// Returns another client of the same connection.
    pub(crate) fn with_client(self, client: impl Hash) -> Self {
        Self::new(client, self.0 as u32)
    }

    /// Returns the client, unless the call is the program's own.
    pub(crate) fn client(self) -> Option<u32> {
        Some((self.0 >> 32) as u32).filter(|client| *client != 0)
    }
}
