//! Separates unary calls by size to avoid head-of-line blocking of small calls.

/// One of the two mux streams to a peer, each of which uses its own connection.
///
/// Calls that are too large for either lane use a dedicated HTTP/2 stream. At that size, the per-stream overhead is
/// negligible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    Small,
    Bulk,
}

impl Lane {
    /// Returns the lane for a request of the given size. The size must not exceed the limit of the bulk lane.
    #[inline]
    pub fn of(size: usize) -> Self {
        if size <= Self::Small.max_size() { Self::Small } else { Self::Bulk }
    }

    /// Returns the maximum request or response size for this lane, in bytes.
    #[inline]
    pub const fn max_size(self) -> usize {
        match self {
            Self::Small => 32 << 10,
            Self::Bulk => 256 << 10,
        }
    }
}
