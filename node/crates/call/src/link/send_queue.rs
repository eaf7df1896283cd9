//! A queue of encoded frames waiting to be sent on a mux stream.
//!
//! Callers encode their frames directly into the queue. This lets the connection task write many frames at once without
//! doing any encoding itself, and allows buffers to be reused.

use std::{collections::VecDeque, mem, ops::Range};

use bytes::{Bytes, BytesMut};

/// Size at which a chunk is considered full, in bytes. The connection takes one chunk at a time, so frames in the
/// remaining chunks are known to be unsent.
const CHUNK_SIZE: usize = 32 << 10;
/// Initial capacity of a chunk, in bytes. This is enough for a typical batch of frames.
const INITIAL_CAPACITY: usize = 8 << 10;

/// A queue of encoded frames, grouped into chunks.
#[derive(Debug, Default)]
pub struct SendQueue {
    /// Full chunks, oldest first.
    full: VecDeque<Chunk>,
    /// The chunk that new frames are appended to.
    open: Chunk,
    /// Unsent tail of the most recently taken chunk.
    tail: Option<Bytes>,
    /// Number of chunks taken by the connection so far.
    taken: u64,
    size: usize,
}

#[derive(Debug)]
struct Chunk {
    bytes: BytesMut,
    /// Remainder of the last frame, stored separately if it is too large to be worth copying.
    tail: Option<Bytes>,
    /// Byte ranges of frames that were withdrawn and must be skipped.
    withdrawn: Vec<Range<usize>>,
}

/// The position of a frame in the send queue.
#[derive(Debug, Clone)]
pub struct QueuePosition {
    chunk: u64,
    bytes: Range<usize>,
}

impl SendQueue {
    /// Appends a frame to the queue. To avoid a copy, `write` can return the remainder of a large frame instead of
    /// writing it to the buffer.
    pub fn put(&mut self, write: impl FnOnce(&mut BytesMut) -> Option<Bytes>) -> QueuePosition {
        let start = self.open.bytes.len();
        self.open.tail = write(&mut self.open.bytes);
        let end = self.open.size();
        self.size += end - start;
        let position = QueuePosition { chunk: self.taken + self.full.len() as u64, bytes: start..end };
        // Nothing can be appended after a tail, so a chunk that has one is full regardless of its size.
        if end >= CHUNK_SIZE || self.open.tail.is_some() {
            self.full.push_back(self.open.split());
        }
        position
    }

    /// Removes and returns the next bytes to send, or `None` if the queue is empty.
    pub fn take(&mut self) -> Option<Bytes> {
        if let Some(tail) = self.tail.take() {
            self.size -= tail.len();
            return Some(tail);
        }
        loop {
            let chunk = match self.full.pop_front() {
                Some(chunk) => chunk,
                None if self.open.bytes.is_empty() => return None,
                None => self.open.split(),
            };
            self.taken += 1;
            self.size -= chunk.size();
            let (bytes, tail) = chunk.remaining();
            // The tail is only returned by the next call, so it still counts as queued.
            self.size += tail.as_ref().map_or(0, Bytes::len);
            self.tail = tail;
            // If every frame in the chunk was withdrawn, move on to the next chunk.
            if !bytes.is_empty() {
                return Some(bytes);
            }
        }
    }

    /// Returns `true` if the frame has already been handed to the connection.
    pub(crate) fn is_taken(&self, position: &QueuePosition) -> bool {
        position.chunk < self.taken
    }

    /// Withdraws an unsent frame. Returns `false` if it has already been handed to the connection.
    pub(crate) fn withdraw(&mut self, position: QueuePosition) -> bool {
        let Some(index) = position.chunk.checked_sub(self.taken) else { return false };
        let chunk = usize::try_from(index).ok().and_then(|index| self.full.get_mut(index)).unwrap_or(&mut self.open);
        // Removing the bytes now would shift the positions of later frames, so just mark them to be skipped.
        chunk.withdrawn.push(position.bytes);
        true
    }

    /// Returns the number of bytes in the queue.
    pub fn size(&self) -> usize {
        self.size
    }
}

impl Default for Chunk {
    fn default() -> Self {
        // `BytesMut` remembers its original capacity, so later reallocations start at this size instead of growing
        // gradually.
        Self { bytes: BytesMut::with_capacity(INITIAL_CAPACITY), tail: None, withdrawn: Vec::new() }
    }
}

impl Chunk {
    fn size(&self) -> usize {
        self.bytes.len() + self.tail.as_ref().map_or(0, Bytes::len)
    }

    /// Splits off the frames in this chunk, leaving it empty. The buffer is reclaimed once they have been sent.
    fn split(&mut self) -> Self {
        Self { bytes: self.bytes.split(), tail: self.tail.take(), withdrawn: mem::take(&mut self.withdrawn) }
    }

    /// Returns the bytes and tail of the chunk, with withdrawn frames removed.
    fn remaining(mut self) -> (Bytes, Option<Bytes>) {
        if self.withdrawn.is_empty() {
            return (self.bytes.freeze(), self.tail);
        }
        self.withdrawn.sort_unstable_by_key(|frame| frame.start);
        let mut remaining = BytesMut::with_capacity(self.bytes.len());
        let mut from = 0;
        for frame in self.withdrawn {
            remaining.extend_from_slice(&self.bytes[from..frame.start]);
            from = frame.end;
        }
        // `from` is only out of bounds if the last frame was withdrawn and has a tail, in which case the tail is
        // dropped as well.
        let rest = self.bytes.get(from..);
        remaining.extend_from_slice(rest.unwrap_or_default());
        (remaining.freeze(), rest.and(self.tail))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn put(queue: &mut SendQueue, frame: &[u8]) -> QueuePosition {
        // Give some frames a tail, based on their length.
        let (head, tail) = frame.split_at(if frame.len().is_multiple_of(7) { 3 } else { frame.len() });
        queue.put(|to| {
            to.extend_from_slice(head);
            (!tail.is_empty()).then(|| Bytes::copy_from_slice(tail))
        })
    }

    #[test]
    fn small_frames_are_sent_together() {
        let mut queue = SendQueue::default();
        let positions = [&b"one"[..], b"two"].map(|frame| put(&mut queue, frame));
        assert_eq!((queue.size(), positions.iter().any(|position| queue.is_taken(position))), (6, false));
        assert_eq!(queue.take().unwrap(), "onetwo");
        assert_eq!((queue.size(), positions.iter().all(|position| queue.is_taken(position))), (0, true));
        assert_eq!(queue.take(), None);
    }

    proptest! {
        /// Every frame is sent exactly once, intact and in order, unless it is withdrawn first.
        #[test]
        fn frames_not_withdrawn_are_sent_once_in_order(
            steps in proptest::collection::vec((0..4_u8, 1..2 * CHUNK_SIZE, any::<prop::sample::Index>()), 1..60),
        ) {
            let mut queue = SendQueue::default();
            let mut sent = Vec::new();
            let mut expected = Vec::<Vec<u8>>::new();
            let mut waiting: Vec<(usize, QueuePosition)> = Vec::new();
            for (number, (step, size, which)) in steps.into_iter().enumerate() {
                match step {
                    0 => sent.extend(queue.take().into_iter().flatten()),
                    1 if !waiting.is_empty() => {
                        let (index, position) = waiting.swap_remove(which.index(waiting.len()));
                        let was_taken = queue.is_taken(&position);
                        prop_assert_eq!(queue.withdraw(position), !was_taken);
                        if !was_taken {
                            expected[index].clear();
                        }
                    }
                    _ => {
                        let frame = vec![number as u8; if step == 2 { size } else { size % 100 + 1 }];
                        waiting.push((expected.len(), put(&mut queue, &frame)));
                        expected.push(frame);
                    }
                }
            }
            while let Some(bytes) = queue.take() {
                prop_assert!(!bytes.is_empty());
                sent.extend(bytes);
            }
            prop_assert!(sent == expected.concat());
            prop_assert_eq!(queue.size(), 0);
        }
    }
}
