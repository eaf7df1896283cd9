//! Says why a JSON text is no message.

use std::fmt;

/// A fault in a JSON text. Each of its texts has a bounded length, whatever the JSON is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadError {
    /// The path of the field with the fault, such as `parts[1].name`. It is empty for a fault of the whole message.
    pub field: String,
    /// The description of the fault, without its position.
    pub problem: String,
    /// The line of the last byte that was read, from 1.
    pub line: usize,
    /// The column of that byte, in bytes, from 1.
    pub column: usize,
    /// The full name of the innermost message with the fault. `None` if the text is no JSON at all.
    pub message: Option<String>,
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.field.is_empty() {
            write!(f, "field `{}`: ", self.field)?;
        }
        write!(f, "{} at line {} column {}", self.problem, self.line, self.column)
    }
}

impl std::error::Error for ReadError {}

impl ReadError {
    /// Describes a text whose first `valid` bytes are UTF-8, and whose next byte is not.
    pub(crate) fn not_utf8(json: &[u8], valid: usize) -> Self {
        let lines = || json[..=valid].split(|byte| *byte == b'\n');
        Self {
            field: String::new(),
            problem: "the JSON is not UTF-8".to_owned(),
            line: lines().count(),
            column: lines().next_back().map_or(0, <[u8]>::len),
            message: None,
        }
    }
}

/// Returns the text of an error without its position.
pub(crate) fn problem(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    format!("{:.300}", text.strip_suffix(&position).unwrap_or(&text))
}
