//! Collects a message that comes in parts.

use bytes::Bytes;
use memmap2::MmapMut;

/// The capacity from which a buffer of a busy node has pages of its own.
const OWN_PAGES: usize = 64 << 10;

/// The start of a message.
pub(super) enum MessageBuffer {
    Heap(Vec<u8>),
    /// Pages for the whole message, and the number of bytes in them. A page takes memory only once it is written, and goes
    /// back to the system with the buffer. The heap keeps what was freed, once for each thread: there, a flood of large
    /// messages that come and go takes twice what they have.
    Pages(MmapMut, usize),
}

impl MessageBuffer {
    pub(super) fn bytes(&mut self) -> &mut [u8] {
        match self {
            Self::Heap(bytes) => bytes,
            Self::Pages(pages, length) => &mut pages[..*length],
        }
    }

    /// Returns the memory that the buffer takes with `more` bytes, if it is to have `size` in the end.
    pub(super) fn memory_with(&self, more: usize, size: usize) -> usize {
        match self {
            Self::Heap(bytes) if bytes.len() + more <= bytes.capacity() => bytes.capacity(),
            Self::Heap(bytes) => (bytes.len() + more).max(2 * bytes.capacity()).min(size),
            Self::Pages(_, length) => length + more,
        }
    }

    /// Makes room for a message of this size, so that the buffer need not grow.
    pub(super) fn make_room(&mut self, size: usize) {
        if let Self::Heap(bytes) = self {
            bytes.reserve_exact(size - bytes.len());
        }
    }

    /// Appends a part of a message that has `size` bytes at most. Fresh pages are slower than the heap, so they are only
    /// for a node that `is_busy`.
    pub(super) fn append(&mut self, part: &[u8], size: usize, is_busy: bool) {
        let memory = self.memory_with(part.len(), size);
        if let Self::Heap(bytes) = self
            && is_busy
            && memory >= OWN_PAGES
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
    fn a_message_keeps_its_bytes_when_the_node_gets_busy() {
        let message: Vec<u8> = (0..=250).cycle().take(300_000).collect();
        let mut buffer = MessageBuffer::Heap(Vec::new());
        for (index, part) in message.chunks(7000).enumerate() {
            buffer.append(part, 400_000, index > 20);
        }
        assert!(matches!(buffer, MessageBuffer::Pages(..)));
        assert_eq!(buffer.freeze(), message);
    }
}
