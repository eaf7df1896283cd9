//! Errors that occur while parsing JSON into a message.

use std::fmt;

/// Error returned when JSON input cannot be parsed as a protobuf message.
///
/// All strings are truncated, so the size of the error does not depend on the size of the input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadError {
    /// Path to the offending field, such as `parts[1].name`. Empty if the error applies to the whole message.
    pub field: String,
    /// Description of the error, without the line and column.
    pub problem: String,
    /// One-based line number of the last byte read.
    pub line: usize,
    /// One-based column of the last byte read, measured in bytes.
    pub column: usize,
    /// Fully qualified name of the innermost message that contains the error, or `None` for a JSON syntax error.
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
    /// Creates an error for input that contains invalid UTF-8 at byte offset `valid`.
    pub(crate) fn not_utf8(json: &[u8], valid: usize) -> Self {
        let lines = || json[..=valid].split(|byte| *byte == b'\n');
        Self {
            field: String::new(),
            problem: "invalid UTF-8 in JSON input".to_owned(),
            line: lines().count(),
            column: lines().next_back().map_or(0, <[u8]>::len),
            message: None,
        }
    }
}

/// Returns the error message without the line and column suffix.
pub(crate) fn problem(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    format!("{:.300}", text.strip_suffix(&position).unwrap_or(&text))
}
