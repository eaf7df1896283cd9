//! The send queue of a shared stream: encoded frames, one after the other.
//!
//! Callers write their frames here. So the connection only forwards bytes, many frames at a time, and the memory is used
//! again.

use std::{collections::VecDeque, mem, ops::Range};

use bytes::{Bytes, BytesMut};

/// The size of a full chunk, in bytes. The connection takes one chunk at a time; frames in the other chunks were not sent.
const CHUNK: usize = 32 << 10;
/// The first capacity of a chunk, in bytes: room for the frames that mostly go out together.
const FIRST: usize = 8 << 10;

/// The frames that wait to be sent.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// The chunks that are full, oldest first.
    full: VecDeque<Chunk>,
    /// The chunk that new frames go into.
    open: Chunk,
    /// The tail of the chunk that the connection has taken last.
    tail: Option<Bytes>,
    /// The number of chunks that the connection has taken.
    taken: u64,
    size: usize,
}

#[derive(Debug)]
struct Chunk {
    bytes: BytesMut,
    /// The rest of the last frame, if that is too large to copy.
    tail: Option<Bytes>,
    /// The frames that must not be sent any more.
    withdrawn: Vec<Range<usize>>,
}

/// The place of a frame in the queue.
#[derive(Debug, Clone)]
pub(crate) struct Place {
    chunk: u64,
    bytes: Range<usize>,
}

impl Outbox {
    /// Adds a frame to the queue. `write` may return the rest of the frame, which is not copied.
    pub(crate) fn put(&mut self, write: impl FnOnce(&mut BytesMut) -> Option<Bytes>) -> Place {
        let start = self.open.bytes.len();
        self.open.tail = write(&mut self.open.bytes);
        let end = self.open.size();
        self.size += end - start;
        let place = Place { chunk: self.taken + self.full.len() as u64, bytes: start..end };
        if end >= CHUNK || self.open.tail.is_some() {
            self.full.push_back(self.open.split());
        }
        place
    }

    /// Removes the bytes that go to the connection next, and returns them.
    pub(crate) fn take(&mut self) -> Option<Bytes> {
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
            let (bytes, tail) = chunk.left();
            self.size += tail.as_ref().map_or(0, Bytes::len);
            self.tail = tail;
            if !bytes.is_empty() {
                return Some(bytes);
            }
        }
    }

    /// Returns whether the connection has taken a frame.
    pub(crate) fn is_taken(&self, place: &Place) -> bool {
        place.chunk < self.taken
    }

    /// Withdraws a frame that was not sent. Returns `false` if the connection has already taken it.
    pub(crate) fn withdraw(&mut self, place: Place) -> bool {
        let Some(index) = place.chunk.checked_sub(self.taken) else { return false };
        let chunk = usize::try_from(index).ok().and_then(|index| self.full.get_mut(index)).unwrap_or(&mut self.open);
        chunk.withdrawn.push(place.bytes);
        true
    }

    /// Returns the number of bytes in the queue.
    pub(crate) fn size(&self) -> usize {
        self.size
    }
}

impl Default for Chunk {
    fn default() -> Self {
        // Memory that is reserved later gets this capacity too, instead of growing bit by bit.
        Self { bytes: BytesMut::with_capacity(FIRST), tail: None, withdrawn: Vec::new() }
    }
}

impl Chunk {
    fn size(&self) -> usize {
        self.bytes.len() + self.tail.as_ref().map_or(0, Bytes::len)
    }

    /// Removes the frames of the chunk, and returns them. Their memory is used again once they are sent.
    fn split(&mut self) -> Self {
        Self { bytes: self.bytes.split(), tail: self.tail.take(), withdrawn: mem::take(&mut self.withdrawn) }
    }

    /// Returns the frames that were not withdrawn, and the tail of the last one.
    fn left(mut self) -> (Bytes, Option<Bytes>) {
        if self.withdrawn.is_empty() {
            return (self.bytes.freeze(), self.tail);
        }
        self.withdrawn.sort_unstable_by_key(|frame| frame.start);
        let mut left = BytesMut::with_capacity(self.bytes.len());
        let mut from = 0;
        for frame in self.withdrawn {
            left.extend_from_slice(&self.bytes[from..frame.start]);
            from = frame.end;
        }
        // Only the frame with the tail ends behind the bytes.
        let rest = self.bytes.get(from..);
        left.extend_from_slice(rest.unwrap_or_default());
        (left.freeze(), rest.and(self.tail))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn put(outbox: &mut Outbox, frame: &[u8]) -> Place {
        // Each seventh size has a tail.
        let (head, tail) = frame.split_at(if frame.len().is_multiple_of(7) { 3 } else { frame.len() });
        outbox.put(|to| {
            to.extend_from_slice(head);
            (!tail.is_empty()).then(|| Bytes::copy_from_slice(tail))
        })
    }

    #[test]
    fn small_frames_are_sent_together() {
        let mut outbox = Outbox::default();
        let places = [&b"one"[..], b"two"].map(|frame| put(&mut outbox, frame));
        assert_eq!((outbox.size(), places.iter().any(|place| outbox.is_taken(place))), (6, false));
        assert_eq!(outbox.take().unwrap(), "onetwo");
        assert_eq!((outbox.size(), places.iter().all(|place| outbox.is_taken(place))), (0, true));
        assert_eq!(outbox.take(), None);
    }

    proptest! {
        /// Each frame is sent once and whole, in its turn, unless it was withdrawn before it was taken.
        #[test]
        fn frames_not_withdrawn_are_sent_once_in_order(
            steps in proptest::collection::vec((0..4_u8, 1..2 * CHUNK, any::<prop::sample::Index>()), 1..60),
        ) {
            let mut outbox = Outbox::default();
            let mut sent = Vec::new();
            let mut expected = Vec::<Vec<u8>>::new();
            let mut waiting: Vec<(usize, Place)> = Vec::new();
            for (number, (step, size, which)) in steps.into_iter().enumerate() {
                match step {
                    0 => sent.extend(outbox.take().into_iter().flatten()),
                    1 if !waiting.is_empty() => {
                        let (index, place) = waiting.swap_remove(which.index(waiting.len()));
                        let was_taken = outbox.is_taken(&place);
                        prop_assert_eq!(outbox.withdraw(place), !was_taken);
                        if !was_taken {
                            expected[index].clear();
                        }
                    }
                    _ => {
                        let frame = vec![number as u8; if step == 2 { size } else { size % 100 + 1 }];
                        waiting.push((expected.len(), put(&mut outbox, &frame)));
                        expected.push(frame);
                    }
                }
            }
            while let Some(bytes) = outbox.take() {
                prop_assert!(!bytes.is_empty());
                sent.extend(bytes);
            }
            prop_assert!(sent == expected.concat());
            prop_assert_eq!(outbox.size(), 0);
        }
    }
}
