//! Parses JSON into messages, one by one as the text arrives, and lays JSON out for people.

use outpost_json::{Mapping, UnknownNames};
use prost_reflect::{DescriptorPool, Kind, MessageDescriptor};

/// Some editors begin each file with these bytes.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// A position in the input. Lines and columns count from 1, and columns count characters.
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
                0x80..=0xbf => {} // a continuation byte of a character
                _ => self.column += 1,
            }
        }
    }
}

/// The text of one JSON value, and its position in the input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Document {
    text: Vec<u8>,
    at: Position,
}

/// Splits a text into consecutive JSON values, and returns each one as soon as it is complete. The splitter only finds
/// the end of a value; [`Parser`] checks the value itself.
#[derive(Debug)]
pub(crate) struct Splitter {
    buffer: Vec<u8>,
    /// The end of the text that was already returned.
    start: usize,
    /// The end of the text that was already scanned.
    scanned: usize,
    at: Position,
    depth: usize,
    in_string: bool,
    escaped: bool,
}

impl Splitter {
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
        self.buffer.drain(..self.start);
        self.scanned -= self.start;
        self.start = 0;
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next complete value.
    pub(crate) fn next(&mut self) -> Option<Document> {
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
            // A bare word ends where another value begins.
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

    /// Returns the rest at the end of the text: a bare word, or the beginning of a value.
    pub(crate) fn finish(mut self) -> Option<Document> {
        (self.scanned > self.start).then(|| self.cut())
    }

    fn cut(&mut self) -> Document {
        let text = self.buffer[self.start..self.scanned].to_vec();
        let document = Document { at: self.at, text };
        self.at.advance(&document.text);
        self.start = self.scanned;
        self.depth = 0;
        self.in_string = false;
        self.escaped = false;
        document
    }
}

/// Splits a text into all of its values.
pub(crate) fn split(text: &[u8]) -> Vec<Document> {
    let mut splitter = Splitter::new();
    splitter.push(text);
    let mut documents: Vec<Document> = std::iter::from_fn(|| splitter.next()).collect();
    documents.extend(splitter.finish());
    documents
}

/// An error in JSON that should be a message of a known type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("bad JSON at line {}, column {}{}: {problem}{}", .at.line, .at.column, field(.path), known(.fields))]
pub(crate) struct BadJson {
    at: Position,
    path: String,
    problem: String,
    /// The name of the message with the fault, and its fields.
    fields: Option<(String, Vec<String>)>,
}

fn field(path: &str) -> String {
    if path.is_empty() { String::new() } else { format!(", field `{path}`") }
}

fn known(fields: &Option<(String, Vec<String>)>) -> String {
    match fields {
        None => String::new(),
        Some((message, names)) if names.is_empty() => format!("; `{message}` has no fields"),
        Some((message, names)) => format!("; the fields of `{message}` are {}", names.join(", ")),
    }
}

/// The parser of the messages of one type. It refuses unknown names, since a person has typed them.
#[derive(Debug)]
pub(crate) struct Parser {
    mapping: Mapping,
    types: DescriptorPool,
}

impl Parser {
    pub(crate) fn new(message: &MessageDescriptor) -> Self {
        Self { mapping: Mapping::new(message), types: message.parent_pool().clone() }
    }

    /// Returns the wire bytes of a message.
    pub(crate) fn parse(&self, document: &Document) -> Result<Vec<u8>, BadJson> {
        self.mapping.read(&document.text, UnknownNames::Reject).map_err(|error| {
            let mut at = document.at;
            at.advance(before(&document.text, error.line, error.column));
            let message = error.message.and_then(|name| self.types.get_message_by_name(&name));
            let fields = message.map(|message| (message.full_name().to_owned(), field_names(&message)));
            BadJson { at, path: error.field, problem: error.problem, fields }
        })
    }
}

/// Returns the text before a position of serde_json, whose columns count bytes and include the last byte that was read.
fn before(text: &[u8], line: usize, column: usize) -> &[u8] {
    let line_start: usize =
        text.split_inclusive(|byte| *byte == b'\n').take(line.saturating_sub(1)).map(<[u8]>::len).sum();
    let end = (line_start + column.saturating_sub(1)).min(text.len());
    &text[..end]
}

fn field_names(message: &MessageDescriptor) -> Vec<String> {
    message.fields().map(|field| field.name().to_owned()).collect()
}

/// Indents JSON that has no white space. A `serde_json::Value` would lose the order of the fields.
pub(crate) fn indent(json: &str) -> String {
    let mut text = String::with_capacity(json.len() * 2);
    let mut depth = 0;
    let mut in_string = false;
    let mut signs = json.chars().peekable();
    let new_line = |depth: usize| format!("\n{}", "  ".repeat(depth));
    while let Some(sign) = signs.next() {
        if !in_string && matches!(sign, '}' | ']') {
            depth -= 1;
            text += &new_line(depth);
        }
        text.push(sign);
        match sign {
            '"' => in_string = !in_string,
            '\\' => text.extend(signs.next()),
            _ if in_string => {}
            '{' | '[' if matches!(signs.peek(), Some('}' | ']')) => text.extend(signs.next()),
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

/// Returns a message as JSON that can be sent unchanged, with a value for each field, and for the first field of each
/// oneof.
pub(crate) fn example(message: &MessageDescriptor) -> String {
    example_within(message, &mut Vec::new())
}

// The function builds text, since a `Value` would lose the order of the fields.
fn example_within(message: &MessageDescriptor, around: &mut Vec<String>) -> String {
    let name = message.full_name();
    match name {
        "google.protobuf.Timestamp" => return "\"2030-01-31T12:00:00Z\"".to_owned(),
        "google.protobuf.Duration" => return "\"1.5s\"".to_owned(),
        "google.protobuf.FieldMask" => return "\"field,otherField\"".to_owned(),
        "google.protobuf.Struct" | "google.protobuf.Empty" => return "{}".to_owned(),
        "google.protobuf.ListValue" => return "[]".to_owned(),
        // The content of an Any is unknown here, and a recursive message would have no end.
        "google.protobuf.Value" | "google.protobuf.Any" => return "null".to_owned(),
        _ if around.iter().any(|it| it == name) => return "null".to_owned(),
        _ => {}
    }
    // Wrapper types have the JSON of the value that they wrap.
    if name.starts_with("google.protobuf.") && name.ends_with("Value") {
        return message.fields().next().map_or("null".to_owned(), |field| example_of(&field.kind(), around));
    }
    around.push(name.to_owned());
    let fields = message.fields().filter(|field| {
        let first_of_oneof = field.containing_oneof().and_then(|oneof| oneof.fields().next());
        first_of_oneof.is_none_or(|first| first == *field)
    });
    let fields = fields.map(|field| {
        let kind = field.kind();
        let value = match &kind {
            Kind::Message(entry) if field.is_map() => {
                let key = match example_of(&entry.map_entry_key_field().kind(), around) {
                    text if text.starts_with('"') => text,
                    other => format!("\"{other}\""),
                };
                match example_of(&entry.map_entry_value_field().kind(), around).as_str() {
                    "null" => "{}".to_owned(),
                    value => format!("{{{key}: {value}}}"),
                }
            }
            kind if field.is_list() => match example_of(kind, around).as_str() {
                "null" => "[]".to_owned(),
                value => format!("[{value}]"),
            },
            kind => example_of(kind, around),
        };
        format!("\"{}\": {value}", field.name())
    });
    let text = format!("{{{}}}", fields.collect::<Vec<_>>().join(", "));
    around.pop();
    text
}

fn example_of(kind: &Kind, around: &mut Vec<String>) -> String {
    match kind {
        Kind::Message(message) => example_within(message, around),
        // By convention, the first value of an enum means "unspecified".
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

    fn texts(documents: &[Document]) -> Vec<&str> {
        documents.iter().map(|document| std::str::from_utf8(&document.text).unwrap()).collect()
    }

    #[test]
    fn byte_order_mark_is_passed_over() {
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
    fn a_value_is_handed_out_as_soon_as_it_is_complete() {
        let mut splitter = Splitter::new();
        let mut seen = Vec::new();
        for byte in b"{\"a\":{}} {\"b\"" {
            splitter.push(&[*byte]);
            seen.extend(splitter.next());
        }
        assert_eq!(texts(&seen), ["{\"a\":{}}"]);
        assert_eq!(splitter.finish().map(|rest| rest.at), Some(Position { line: 1, column: 10 }));
    }

    #[test]
    fn places_count_lines_and_characters() {
        let places: Vec<Position> = split("{\"ä\":1} {}\n  {}".as_bytes()).iter().map(|document| document.at).collect();
        assert_eq!(
            places,
            [Position { line: 1, column: 1 }, Position { line: 1, column: 9 }, Position { line: 2, column: 3 }]
        );
    }

    fn message(name: &str) -> MessageDescriptor {
        let mut pool = prost_reflect::DescriptorPool::global();
        pool.decode_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET).unwrap();
        pool.get_message_by_name(name).unwrap()
    }

    fn parse(document: &Document, message: &MessageDescriptor) -> Result<Vec<u8>, BadJson> {
        Parser::new(message).parse(document)
    }

    #[test]
    fn indentation_is_that_of_serde_json() {
        let value = serde_json::json!({"a": [1, {}, [], {"b": "\"{[,:\\"}], "c": {"d": null}});
        assert_eq!(indent(&value.to_string()), serde_json::to_string_pretty(&value).unwrap());
    }

    #[test]
    fn integers_may_have_an_exponent() {
        let seconds = |text: &str| {
            let documents = split(text.as_bytes());
            let violation = message("google.rpc.QuotaFailure.Violation");
            let bytes = parse(&documents[0], &violation).unwrap();
            let message = prost_reflect::DynamicMessage::decode(violation, &*bytes).unwrap();
            message.get_field_by_name("future_quota_value").and_then(|value| value.as_i64()).unwrap_or_default()
        };
        assert_eq!(seconds(r#"{"futureQuotaValue": "1e2"}"#), 100);
        assert_eq!(seconds(r#"{"futureQuotaValue": 5.0}"#), 5);
    }

    fn fault(text: &str) -> String {
        let documents = split(text.as_bytes());
        parse(documents.last().unwrap(), &message("google.rpc.BadRequest")).unwrap_err().to_string()
    }

    #[test]
    fn json_error_names_position_and_field() {
        assert_eq!(
            fault("{}\n{\"fieldViolations\": [{\"field\": 7}]}"),
            "bad JSON at line 2, column 32, field `fieldViolations[0].field`: invalid type: integer `7`, expected a \
             string; the fields of `google.rpc.BadRequest.FieldViolation` are field, description, reason, \
             localized_message"
        );
        let unknown = fault("{\"violations\": []}");
        assert!(unknown.contains("field `violations`: there is no such field"), "{unknown}");
        assert!(unknown.ends_with("the fields of `google.rpc.BadRequest` are field_violations"), "{unknown}");
        let unfinished = fault("{\"fieldViolations\": [");
        assert!(unfinished.starts_with("bad JSON at line 1, column 21"), "{unfinished}");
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
