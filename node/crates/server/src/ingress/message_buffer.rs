//! A buffer for reassembling a message that spans multiple frames.

use bytes::Bytes;
use memmap2::MmapMut;

/// Under memory pressure, a buffer that reaches this capacity switches to a dedicated memory mapping.
const MMAP_THRESHOLD: usize = 64 << 10;

/// A partially received message.
pub(super) enum MessageBuffer {
    Heap(Vec<u8>),
    /// An anonymous memory mapping that can hold the entire message, paired with the number of bytes written so far.
    ///
    /// Pages only consume memory once they are written, and are returned to the OS on drop. In contrast, the allocator
    /// retains freed memory per thread, which doubles memory usage during a flood of large messages.
    Pages(MmapMut, usize),
}

impl MessageBuffer {
    pub(super) fn bytes(&mut self) -> &mut [u8] {
        match self {
            Self::Heap(bytes) => bytes,
            Self::Pages(pages, length) => &mut pages[..*length],
        }
    }

    /// Returns how much memory the buffer would use after appending `more` bytes, given a final length of at most
    /// `size`.
    pub(super) fn memory_with(&self, more: usize, size: usize) -> usize {
        match self {
            Self::Heap(bytes) if bytes.len() + more <= bytes.capacity() => bytes.capacity(),
            Self::Heap(bytes) => (bytes.len() + more).max(2 * bytes.capacity()).min(size),
            Self::Pages(_, length) => length + more,
        }
    }

    /// Reserves capacity for a message of `size` bytes to avoid reallocating later.
    pub(super) fn reserve(&mut self, size: usize) {
        if let Self::Heap(bytes) = self {
            bytes.reserve_exact(size - bytes.len());
        }
    }

    /// Appends `part` to a message whose final length is at most `size`.
    ///
    /// Freshly mapped pages are slower than the heap, so a mapping is only used if `is_busy` is set.
    pub(super) fn append(&mut self, part: &[u8], size: usize, is_busy: bool) {
        let memory = self.memory_with(part.len(), size);
        if let Self::Heap(bytes) = self
            && is_busy
            && memory >= MMAP_THRESHOLD
            && let Ok(mut pages) = MmapMut::map_anon(size)
        {
            pages[..bytes.len()].copy_from_slice(bytes);
            *self = Self::Pages(pages, bytes.len());
        }
        match self {
            Self::Heap(bytes) => {
                bytes.reserve_exact(memory - bytes.len());
                bytes.extend_from_slice(part);
            }
            Self::Pages(pages, length) => {
                pages[*length..][..part.len()].copy_from_slice(part);
                *length += part.len();
            }
        }
    }

    pub(super) fn freeze(self) -> Bytes {
        match self {
            Self::Heap(bytes) => bytes.into(),
            Self::Pages(pages, length) => Bytes::from_owner(pages).slice(..length),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switching_to_mmap_preserves_contents() {
        let message: Vec<u8> = (0..=250).cycle().take(300_000).collect();
        let mut buffer = MessageBuffer::Heap(Vec::new());
        for (index, part) in message.chunks(7000).enumerate() {
            buffer.append(part, 400_000, index > 20);
        }
        assert!(matches!(buffer, MessageBuffer::Pages(..)));
        assert_eq!(buffer.freeze(), message);
    }
}
