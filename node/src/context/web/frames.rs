//! Finds the places between the frames of a WebSocket (RFC 6455, section 5.2), where a node may put one of its own. Pure.

/// A frame that closes a socket with code 1012, "service restart". A client should connect again after it.
pub(crate) const CLOSE: [u8; 4] = [0x88, 2, 0x03, 0xf4];

/// The place in the bytes that a server sends.
#[derive(Debug, Default)]
pub(crate) struct Position {
    head: [u8; 14],
    /// The bytes of the current frame's head that have passed, while it is not whole.
    have: usize,
    /// The bytes of the current frame's payload that have yet to pass.
    payload: u64,
}

impl Position {
    pub(crate) fn is_between_frames(&self) -> bool {
        self.have == 0 && self.payload == 0
    }

    /// Lets all bytes pass. Returns how many of them belong to frames that are whole now.
    pub(crate) fn pass(&mut self, bytes: &[u8]) -> usize {
        let mut passed = 0;
        let mut whole = 0;
        while passed < bytes.len() {
            passed += self.step(&bytes[passed..]);
            if self.is_between_frames() {
                whole = passed;
            }
        }
        whole
    }

    /// Lets bytes pass until the current frame is whole. Returns their number.
    pub(crate) fn finish_frame(&mut self, bytes: &[u8]) -> usize {
        let mut passed = 0;
        while passed < bytes.len() && !self.is_between_frames() {
            passed += self.step(&bytes[passed..]);
        }
        passed
    }

    /// Lets a byte of a head pass, or a part of a payload.
    fn step(&mut self, bytes: &[u8]) -> usize {
        if self.payload > 0 {
            let part = self.payload.min(bytes.len() as u64);
            self.payload -= part;
            return part as usize;
        }
        self.head[self.have] = bytes[0];
        self.have += 1;
        if let Some(length) = payload_length(&self.head[..self.have]) {
            self.payload = length;
            self.have = 0;
        }
        1
    }
}

/// Returns the length that a frame's head announces, once the head is whole.
fn payload_length(head: &[u8]) -> Option<u64> {
    let [_, second, rest @ ..] = head else { return None };
    let mask = if second & 0x80 == 0 { 0 } else { 4 };
    // The values 126 and 127 mean that the length follows in 2 or 8 bytes.
    let size = match second & 0x7f {
        126 => 2,
        127 => 8,
        length => return (rest.len() == mask).then_some(u64::from(length)),
    };
    if rest.len() != size + mask {
        return None;
    }
    Some(rest[..size].iter().fold(0_u64, |sum, byte| sum << 8 | u64::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_of_a_frame_is_found_wherever_the_bytes_were_divided() {
        let frame = |head: &[u8], size| [head, &vec![0x81; size]].concat();
        let frames = [
            frame(&[0x89, 0], 0),
            frame(&[0x81, 5], 5),
            frame(&[0x82, 126, 1, 0], 256),
            frame(&[0x82, 127, 0, 0, 0, 0, 0, 0, 1, 1], 257),
            frame(&[0x81, 0x82, 1, 2, 3, 4], 2),
        ];
        let all = frames.concat();
        let ends: Vec<usize> = (0..=frames.len()).map(|count| frames[..count].concat().len()).collect();
        for cut in 0..=all.len() {
            let mut position = Position::default();
            assert_eq!(Some(&position.pass(&all[..cut])), ends.iter().rfind(|end| **end <= cut));
            assert_eq!(position.is_between_frames(), ends.contains(&cut));
            assert_eq!(Some(&(cut + position.finish_frame(&all[cut..]))), ends.iter().find(|end| **end >= cut));
        }
    }
}
