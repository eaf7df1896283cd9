//! Sorts unary calls by their size, so that no small call waits behind a large message.

/// One of the two shared streams to another node. Each has a connection of its own. A call that fits neither gets a
/// stream for itself, whose cost no longer counts beside that of its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    Small,
    Bulk,
}

impl Lane {
    /// Returns the lane of a call by the size of its request, which must fit a lane.
    #[inline]
    pub(crate) fn of(size: usize) -> Self {
        if size <= Self::Small.max_size() { Self::Small } else { Self::Bulk }
    }

    /// Returns the size of the largest request or answer, in bytes.
    #[inline]
    pub(crate) const fn max_size(self) -> usize {
        match self {
            Self::Small => 32 << 10,
            Self::Bulk => 256 << 10,
        }
    }
}
