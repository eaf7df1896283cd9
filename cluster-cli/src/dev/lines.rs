//! Line buffering and prefixing for node output.

use super::flags;
use crate::text::{Color, paint};

/// Maximum line length in bytes. Longer lines are split to bound memory use.
const MAX_LINE_LEN: usize = 64 * 1024;
const COLORS: [Color; 5] = [Color::Cyan, Color::Green, Color::Magenta, Color::Blue, Color::Yellow];

/// Splits a byte stream into lines.
#[derive(Debug, Default)]
pub(super) struct LineBuffer {
    rest: Vec<u8>,
}

impl LineBuffer {
    /// Appends `bytes` to the buffer and returns any completed lines.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Vec<String> {
        let mut lines = Vec::new();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.rest.extend_from_slice(piece);
            if piece.ends_with(b"\n") || self.rest.len() >= MAX_LINE_LEN {
                lines.extend(self.finish());
            }
        }
        lines
    }

    /// Drains the buffer, returning the final unterminated line if there is one.
    pub(super) fn finish(&mut self) -> Option<String> {
        let line = std::mem::take(&mut self.rest);
        let text = String::from_utf8_lossy(&line);
        (!line.is_empty()).then(|| text.trim_end_matches(['\n', '\r']).to_owned())
    }
}

#[derive(Debug)]
pub(super) struct LinePrefix {
    /// Total number of nodes, used to align the prefixes.
    pub(super) nodes: usize,
    pub(super) colors: bool,
}

impl LinePrefix {
    /// Returns the prefix for a line from `node`, such as `node-2 | `. Pass `None` for messages from the CLI itself.
    pub(super) fn of(&self, node: Option<usize>) -> String {
        let width = flags::name(self.nodes.saturating_sub(1)).len();
        match node {
            Some(node) => {
                let name = format!("{:width$} |", flags::name(node));
                format!("{} ", paint(&name, COLORS[node % COLORS.len()], self.colors))
            }
            None => format!("{:width$} | ", "dev"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_input_is_joined_into_whole_lines() {
        let mut lines = LineBuffer::default();
        assert_eq!(lines.push(b"one\r\ntw"), ["one"]);
        assert_eq!(lines.push(b"o\n\nthree"), ["two", ""]);
        assert_eq!(lines.finish(), Some("three".to_owned()));
        assert_eq!(lines.finish(), None);
        assert_eq!(lines.push(&vec![b'x'; MAX_LINE_LEN]).len(), 1, "an overlong line should be split");
        assert_eq!(lines.push(b"\xff\n"), ["\u{fffd}"]);
    }

    #[test]
    fn node_prefixes_are_padded_to_equal_width() {
        let prefix = LinePrefix { nodes: 10, colors: false };
        assert_eq!(prefix.of(Some(1)), "node-2  | ");
        assert_eq!(prefix.of(Some(9)), "node-10 | ");
        assert_eq!(prefix.of(None), "dev     | ");
        let colored = LinePrefix { nodes: 3, colors: true };
        assert_eq!(colored.of(Some(0)), "\u{1b}[36mnode-1 |\u{1b}[0m ");
    }
}
