//! Incremental parsing of JSON input into protobuf messages, and pretty-printing of JSON output.

use outpost_json::{Mapping, UnknownNames, wrap_json};
use prost_reflect::{DescriptorPool, Kind, MessageDescriptor};

/// UTF-8 byte order mark, which some editors write at the start of a file.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// A position in the input. Lines and columns are 1-based, and columns are measured in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    line: usize,
    column: usize,
}

impl Position {
    const START: Self = Self { line: 1, column: 1 };

    fn advance(&mut self, bytes: &[u8]) {
        for byte in bytes {
            match byte {
                b'\n' => *self = Self { line: self.line + 1, column: 1 },
                0x80..=0xbf => {} // UTF-8 continuation byte
                _ => self.column += 1,
            }
        }
    }
}

/// The text of a single JSON value, along with its position in the input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JsonDocument {
    text: Vec<u8>,
    at: Position,
}

/// Splits a stream of concatenated JSON values, yielding each value as soon as it is complete.
///
/// The splitter only finds value boundaries. Validation is left to [`MessageParser`].
#[derive(Debug)]
pub(crate) struct JsonSplitter {
    buffer: Vec<u8>,
    /// Offset of the first byte that has not been returned yet.
    start: usize,
    /// Offset of the first byte that has not been scanned yet.
    scanned: usize,
    at: Position,
    depth: usize,
    in_string: bool,
    escaped: bool,
}

impl JsonSplitter {
    pub(crate) fn new() -> Self {
        Self {
            buffer: Vec::new(),
            start: 0,
            scanned: 0,
            at: Position::START,
            depth: 0,
            in_string: false,
            escaped: false,
        }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        // Discard the values that have already been returned, so that a long stream doesn't accumulate in memory.
        self.buffer.drain(..self.start);
        self.scanned -= self.start;
        self.start = 0;
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next complete value, or `None` if more input is needed.
    pub(crate) fn next(&mut self) -> Option<JsonDocument> {
        // Skip leading whitespace if we are between values.
        if self.scanned == self.start {
            if self.at == Position::START && self.buffer[self.start..].starts_with(BYTE_ORDER_MARK) {
                self.start += BYTE_ORDER_MARK.len();
            }
            let rest = &self.buffer[self.start..];
            let blank = rest.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
            self.at.advance(&rest[..blank]);
            self.start += blank;
            self.scanned = self.start;
        }
        while let Some(&byte) = self.buffer.get(self.scanned) {
            let first = self.scanned == self.start;
            if self.in_string {
                match byte {
                    _ if self.escaped => self.escaped = false,
                    b'\\' => self.escaped = true,
                    b'"' => self.in_string = false,
                    _ => {}
                }
                self.scanned += 1;
                if !self.in_string && self.depth == 0 {
                    return Some(self.cut());
                }
                continue;
            }
            // A top-level literal or number has no closing delimiter, so it ends at whitespace or at the start of the
            // next value.
            let bare = !first && self.depth == 0;
            if bare && (byte.is_ascii_whitespace() || b"{[\"".contains(&byte)) {
                return Some(self.cut());
            }
            self.scanned += 1;
            match byte {
                b'"' => self.in_string = true,
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => {
                    self.depth = self.depth.saturating_sub(1);
                    if self.depth == 0 {
                        return Some(self.cut());
                    }
                }
                _ => {}
            }
        }
        None
    }

    /// Returns any remaining input at EOF, which is either a literal, a number or an incomplete value.
    pub(crate) fn finish(mut self) -> Option<JsonDocument> {
        (self.scanned > self.start).then(|| self.cut())
    }

    fn cut(&mut self) -> JsonDocument {
        let text = self.buffer[self.start..self.scanned].to_vec();
        let document = JsonDocument { at: self.at, text };
        self.at.advance(&document.text);
        self.start = self.scanned;
        self.depth = 0;
        self.in_string = false;
        self.escaped = false;
        document
    }
}

/// Splits a complete input into its JSON values.
pub(crate) fn split(text: &[u8]) -> Vec<JsonDocument> {
    let mut splitter = JsonSplitter::new();
    splitter.push(text);
    let mut documents: Vec<JsonDocument> = std::iter::from_fn(|| splitter.next()).collect();
    documents.extend(splitter.finish());
    documents
}

/// Error returned when JSON input cannot be parsed as the expected message type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid JSON at line {}, column {}{}: {problem}{}", .at.line, .at.column, field(.path), known(.fields))]
pub(crate) struct ParseJsonError {
    at: Position,
    path: String,
    problem: String,
    /// The name of the message that contains the error, along with the names of its fields.
    fields: Option<(String, Vec<String>)>,
}

fn field(path: &str) -> String {
    if path.is_empty() { String::new() } else { format!(", field `{path}`") }
}

fn known(fields: &Option<(String, Vec<String>)>) -> String {
    match fields {
        None => String::new(),
        Some((message, names)) if names.is_empty() => format!("; `{message}` has no fields"),
        Some((message, names)) => format!("; valid fields of `{message}`: {}", names.join(", ")),
    }
}

/// Parses JSON into messages of a single type.
///
/// Unknown fields and enum values are rejected, since in handwritten input they are most likely typos.
#[derive(Debug)]
pub(crate) struct MessageParser {
    mapping: Mapping,
    types: DescriptorPool,
}

impl MessageParser {
    pub(crate) fn new(message: &MessageDescriptor) -> Self {
        Self { mapping: Mapping::new(message), types: message.parent_pool().clone() }
    }

    /// Parses `document` and returns the protobuf-encoded message.
    pub(crate) fn parse(&self, document: &JsonDocument) -> Result<Vec<u8>, ParseJsonError> {
        self.mapping.read(&document.text, UnknownNames::Reject).map_err(|error| {
            let mut at = document.at;
            at.advance(before(&document.text, error.line, error.column));
            let message = error.message.and_then(|name| self.types.get_message_by_name(&name));
            let fields = message.map(|message| (message.full_name().to_owned(), field_names(&message)));
            ParseJsonError { at, path: error.field, problem: error.problem, fields }
        })
    }
}

/// Returns the request for a Rust method. Only the syntax of its arguments is checked, since their types are unknown.
pub(crate) fn rust_request(key: &str, arguments: &JsonDocument) -> Result<Vec<u8>, ParseJsonError> {
    if let Err(error) = serde_json::from_slice::<serde::de::IgnoredAny>(&arguments.text) {
        let mut at = arguments.at;
        at.advance(before(&arguments.text, error.line(), error.column()));
        let problem = error.to_string().split(" at line ").next().unwrap_or_default().to_owned();
        return Err(ParseJsonError { at, path: String::new(), problem, fields: None });
    }
    let mut request = Vec::new();
    wrap_json(key.as_bytes(), &arguments.text, &mut request);
    Ok(request)
}

/// Returns the part of `text` that precedes a `serde_json` error position.
///
/// `serde_json` measures columns in bytes and includes the last byte that it read.
fn before(text: &[u8], line: usize, column: usize) -> &[u8] {
    let line_start: usize =
        text.split_inclusive(|byte| *byte == b'\n').take(line.saturating_sub(1)).map(<[u8]>::len).sum();
    let end = (line_start + column.saturating_sub(1)).min(text.len());
    &text[..end]
}

fn field_names(message: &MessageDescriptor) -> Vec<String> {
    message.fields().map(|field| field.name().to_owned()).collect()
}

/// Pretty-prints compact JSON.
///
/// This works on the text directly, because parsing into a `serde_json::Value` would reorder the fields.
pub(crate) fn indent(json: &str) -> String {
    let mut text = String::with_capacity(json.len() * 2);
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut chars = json.chars().peekable();
    let new_line = |depth: usize| format!("\n{}", "  ".repeat(depth));
    while let Some(ch) = chars.next() {
        if !in_string && matches!(ch, '}' | ']') {
            depth = depth.saturating_sub(1);
            text += &new_line(depth);
        }
        text.push(ch);
        match ch {
            '"' => in_string = !in_string,
            // Copy the escaped character too, so that an escaped quote doesn't end the string.
            '\\' => text.extend(chars.next()),
            _ if in_string => {}
            '{' | '[' if matches!(chars.peek(), Some('}' | ']')) => text.extend(chars.next()),
            '{' | '[' => {
                depth += 1;
                text += &new_line(depth);
            }
            ',' => text += &new_line(depth),
            ':' => text.push(' '),
            _ => {}
        }
    }
    text
}

/// Returns a valid example of `message` as JSON.
///
/// Every field is given a placeholder value, except that only the first field of each oneof is set.
pub(crate) fn example(message: &MessageDescriptor) -> String {
    example_within(message, &mut Vec::new())
}

// Builds a string rather than a `Value` in order to preserve the field order.
fn example_within(message: &MessageDescriptor, ancestors: &mut Vec<String>) -> String {
    let name = message.full_name();
    match name {
        "google.protobuf.Timestamp" => return "\"2030-01-31T12:00:00Z\"".to_owned(),
        "google.protobuf.Duration" => return "\"1.5s\"".to_owned(),
        "google.protobuf.FieldMask" => return "\"field,otherField\"".to_owned(),
        "google.protobuf.Struct" | "google.protobuf.Empty" => return "{}".to_owned(),
        "google.protobuf.ListValue" => return "[]".to_owned(),
        // We can't know what an `Any` should contain, and expanding a recursive message would never terminate.
        "google.protobuf.Value" | "google.protobuf.Any" => return "null".to_owned(),
        _ if ancestors.iter().any(|it| it == name) => return "null".to_owned(),
        _ => {}
    }
    // Wrapper types are represented in JSON by their inner value.
    if name.starts_with("google.protobuf.") && name.ends_with("Value") {
        return message.fields().next().map_or("null".to_owned(), |field| example_of(&field.kind(), ancestors));
    }
    ancestors.push(name.to_owned());
    let fields = message.fields().filter(|field| {
        let first_of_oneof = field.containing_oneof().and_then(|oneof| oneof.fields().next());
        first_of_oneof.is_none_or(|first| first == *field)
    });
    let fields = fields.map(|field| {
        let kind = field.kind();
        let value = match &kind {
            Kind::Message(entry) if field.is_map() => {
                // JSON object keys are always strings, even for integer and boolean map keys.
                let key = match example_of(&entry.map_entry_key_field().kind(), ancestors) {
                    text if text.starts_with('"') => text,
                    other => format!("\"{other}\""),
                };
                match example_of(&entry.map_entry_value_field().kind(), ancestors).as_str() {
                    "null" => "{}".to_owned(),
                    value => format!("{{{key}: {value}}}"),
                }
            }
            kind if field.is_list() => match example_of(kind, ancestors).as_str() {
                "null" => "[]".to_owned(),
                value => format!("[{value}]"),
            },
            kind => example_of(kind, ancestors),
        };
        format!("\"{}\": {value}", field.name())
    });
    let text = format!("{{{}}}", fields.collect::<Vec<_>>().join(", "));
    ancestors.pop();
    text
}

fn example_of(kind: &Kind, ancestors: &mut Vec<String>) -> String {
    match kind {
        Kind::Message(message) => example_within(message, ancestors),
        // Prefer the second value, since by convention the first one means "unspecified".
        Kind::Enum(values) => {
            format!("\"{}\"", values.values().nth(1).unwrap_or_else(|| values.default_value()).name())
        }
        Kind::Bool => "true".to_owned(),
        Kind::String => "\"text\"".to_owned(),
        Kind::Bytes => "\"YmFzZTY0\"".to_owned(),
        Kind::Double | Kind::Float => "0.5".to_owned(),
        _ => "1".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(documents: &[JsonDocument]) -> Vec<&str> {
        documents.iter().map(|document| std::str::from_utf8(&document.text).unwrap()).collect()
    }

    #[test]
    fn byte_order_mark_is_skipped() {
        assert_eq!(split("\u{feff}{} {}".as_bytes()), split(b"{} {}"));
    }

    #[test]
    fn concatenated_json_values_are_split() {
        let documents = split(
            br#" {"a": "}\"{"}{"b":[1,{}]}

[2] "x y"true
12{"c":0}"#,
        );
        let expected = [r#"{"a": "}\"{"}"#, r#"{"b":[1,{}]}"#, "[2]", r#""x y""#, "true", "12", r#"{"c":0}"#];
        assert_eq!(texts(&documents), expected);
        assert_eq!(split(b" \n "), []);
    }

    #[test]
    fn value_is_yielded_as_soon_as_it_is_complete() {
        let mut splitter = JsonSplitter::new();
        let mut seen = Vec::new();
        for byte in b"{\"a\":{}} {\"b\"" {
            splitter.push(&[*byte]);
            seen.extend(splitter.next());
        }
        assert_eq!(texts(&seen), ["{\"a\":{}}"]);
        assert_eq!(splitter.finish().map(|rest| rest.at), Some(Position { line: 1, column: 10 }));
    }

    #[test]
    fn positions_count_lines_and_characters() {
        let positions: Vec<Position> =
            split("{\"ä\":1} {}\n  {}".as_bytes()).iter().map(|document| document.at).collect();
        assert_eq!(
            positions,
            [Position { line: 1, column: 1 }, Position { line: 1, column: 9 }, Position { line: 2, column: 3 }]
        );
    }

    fn message(name: &str) -> MessageDescriptor {
        let mut pool = prost_reflect::DescriptorPool::global();
        pool.decode_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET).unwrap();
        pool.get_message_by_name(name).unwrap()
    }

    fn parse(document: &JsonDocument, message: &MessageDescriptor) -> Result<Vec<u8>, ParseJsonError> {
        MessageParser::new(message).parse(document)
    }

    #[test]
    fn indentation_matches_serde_json() {
        let value = serde_json::json!({"a": [1, {}, [], {"b": "\"{[,:\\"}], "c": {"d": null}});
        assert_eq!(indent(&value.to_string()), serde_json::to_string_pretty(&value).unwrap());
    }

    #[test]
    fn integers_may_have_an_exponent() {
        let quota = |text: &str| {
            let documents = split(text.as_bytes());
            let violation = message("google.rpc.QuotaFailure.Violation");
            let bytes = parse(&documents[0], &violation).unwrap();
            let message = prost_reflect::DynamicMessage::decode(violation, &*bytes).unwrap();
            message.get_field_by_name("future_quota_value").and_then(|value| value.as_i64()).unwrap_or_default()
        };
        assert_eq!(quota(r#"{"futureQuotaValue": "1e2"}"#), 100);
        assert_eq!(quota(r#"{"futureQuotaValue": 5.0}"#), 5);
    }

    fn parse_error(text: &str) -> String {
        let documents = split(text.as_bytes());
        parse(documents.last().unwrap(), &message("google.rpc.BadRequest")).unwrap_err().to_string()
    }

    #[test]
    fn json_error_includes_position_and_field() {
        assert_eq!(
            parse_error("{}\n{\"fieldViolations\": [{\"field\": 7}]}"),
            "invalid JSON at line 2, column 32, field `fieldViolations[0].field`: invalid type: integer `7`, expected \
             a string; valid fields of `google.rpc.BadRequest.FieldViolation`: field, description, reason, \
             localized_message"
        );
        let unknown = parse_error("{\"violations\": []}");
        assert!(unknown.contains("field `violations`: unknown field"), "{unknown}");
        assert!(unknown.ends_with("valid fields of `google.rpc.BadRequest`: field_violations"), "{unknown}");
        let unfinished = parse_error("{\"fieldViolations\": [");
        assert!(unfinished.starts_with("invalid JSON at line 1, column 21"), "{unfinished}");
        assert!(unfinished.contains("EOF"), "{unfinished}");
    }

    #[test]
    fn field_names_may_be_snake_case_or_camel_case() {
        for text in ["{\"field_violations\": []}", "{\"fieldViolations\": []}"] {
            assert!(parse(&split(text.as_bytes())[0], &message("google.rpc.BadRequest")).is_ok(), "{text}");
        }
    }

    #[test]
    fn generated_example_parses_as_its_message() {
        for name in ["BadRequest", "RetryInfo", "ErrorInfo", "Status", "QuotaFailure", "Help"] {
            let message = message(&format!("google.rpc.{name}"));
            let text = example(&message);
            assert!(parse(&split(text.as_bytes())[0], &message).is_ok(), "{text}");
        }
        assert_eq!(
            example(&message("google.rpc.ErrorInfo")),
            "{\"reason\": \"text\", \"domain\": \"text\", \"metadata\": {\"text\": \"text\"}}"
        );
    }
}
