//! Tracks WebSocket frame boundaries (RFC 6455, section 5.2).
//!
//! A node can only inject a frame of its own, such as a close frame, at a frame boundary.

/// A close frame with status code 1012 (Service Restart), which prompts the client to reconnect.
pub const CLOSE: [u8; 4] = [0x88, 2, 0x03, 0xf4];

/// Tracks the current position within a server-to-client stream of WebSocket frames.
#[derive(Debug, Default)]
pub struct FrameCursor {
    head: [u8; 14],
    /// Number of header bytes seen so far, while the frame header is incomplete.
    head_len: usize,
    /// Number of payload bytes remaining in the current frame.
    payload: u64,
}

impl FrameCursor {
    pub fn is_between_frames(&self) -> bool {
        self.head_len == 0 && self.payload == 0
    }

    /// Advances past all of `bytes` and returns the offset of the last frame boundary within them.
    pub fn pass(&mut self, bytes: &[u8]) -> usize {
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

    /// Advances to the end of the current frame and returns the number of bytes consumed.
    pub fn finish_frame(&mut self, bytes: &[u8]) -> usize {
        let mut passed = 0;
        while passed < bytes.len() && !self.is_between_frames() {
            passed += self.step(&bytes[passed..]);
        }
        passed
    }

    /// Consumes one header byte or a run of payload bytes, and returns the number of bytes consumed.
    fn step(&mut self, bytes: &[u8]) -> usize {
        if self.payload > 0 {
            let part = self.payload.min(bytes.len() as u64);
            self.payload -= part;
            return part as usize;
        }
        self.head[self.head_len] = bytes[0];
        self.head_len += 1;
        if let Some(length) = payload_length(&self.head[..self.head_len]) {
            self.payload = length;
            self.head_len = 0;
        }
        1
    }
}

/// Returns the payload length from a frame header, or `None` if the header is incomplete.
fn payload_length(head: &[u8]) -> Option<u64> {
    let [_, second, rest @ ..] = head else { return None };
    // If the mask bit is set, the header ends with a four-byte masking key.
    let mask = if second & 0x80 == 0 { 0 } else { 4 };
    // The values 126 and 127 indicate an extended length of 2 and 8 bytes, respectively.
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
    fn frame_boundaries_are_found_for_any_split_point() {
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
            let mut position = FrameCursor::default();
            assert_eq!(Some(&position.pass(&all[..cut])), ends.iter().rfind(|end| **end <= cut));
            assert_eq!(position.is_between_frames(), ends.contains(&cut));
            assert_eq!(Some(&(cut + position.finish_frame(&all[cut..]))), ends.iter().find(|end| **end >= cut));
        }
    }
}
