//! Parses TOML and JSON into a common value tree that preserves line numbers.

use toml::de::{DeTable, DeValue};

/// A value together with its location in the source text.
#[derive(Debug, PartialEq)]
pub(crate) struct LocatedValue {
    /// One-based line number of the value's key, or of the start of the value if it has no key.
    pub(crate) line: usize,
    pub(crate) value: Value,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Value {
    Text(String),
    Number(i64),
    Bool(bool),
    List(Vec<LocatedValue>),
    /// A TOML table or JSON object. JSON entries are in source order and may contain duplicate keys.
    Table(Vec<(String, LocatedValue)>),
    /// A value whose type is not valid in a placement document. Contains a description for use in error messages.
    Other(&'static str),
}

impl Value {
    /// Returns a description of the value's type for use in error messages.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Self::Text(_) => "a string",
            Self::Number(_) => "an integer",
            Self::Bool(_) => "a boolean",
            Self::List(_) => "an array",
            Self::Table(_) => "a table",
            Self::Other(type_name) => type_name,
        }
    }
}

/// A list of syntax errors, each with its line number.
pub(crate) type SyntaxErrors = Vec<(usize, String)>;

/// An index of newline offsets, used to map byte offsets to line numbers without rescanning the text.
struct LineIndex(Vec<usize>);

impl LineIndex {
    fn of(text: &str) -> Self {
        Self(text.bytes().enumerate().filter(|(_, byte)| *byte == b'\n').map(|(at, _)| at).collect())
    }

    fn at(&self, byte: usize) -> usize {
        self.0.partition_point(|end| *end < byte) + 1
    }
}

/// Maximum nesting depth of tables. A valid document only needs four levels.
///
/// Tables are processed recursively, so unbounded nesting could overflow the stack. The TOML parser limits brackets and
/// dotted keys separately, which is not enough because every bracket can contain a dotted key.
const MAX_DEPTH: usize = 64;

/// Returns the first line on which the nesting depth exceeds the limit, if any.
fn too_deep(text: &str) -> Option<usize> {
    // For each open bracket, the number of dots in the key that precedes it.
    let mut open: Vec<usize> = Vec::new();
    let mut depth = 0_usize;
    let mut dots = 0;
    let mut line = 1;
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        let mut taken = c.len_utf8();
        match c {
            '.' => {
                dots += 1;
                depth += 1;
            }
            '[' | '{' => {
                open.push(dots);
                dots = 0;
                depth += 1;
            }
            ']' | '}' => {
                let before = open.pop().unwrap_or_default();
                depth = depth.saturating_sub(dots + 1);
                dots = before;
            }
            ',' | '\n' => {
                depth = depth.saturating_sub(dots);
                dots = 0;
            }
            // Skip strings and comments, since dots and brackets inside them do not add nesting.
            '"' | '\'' => taken = string(rest, c),
            '#' => taken = rest.find('\n').unwrap_or(rest.len()),
            _ => {}
        }
        if depth > MAX_DEPTH {
            return Some(line);
        }
        line += rest[..taken].matches('\n').count();
        rest = &rest[taken..];
    }
    None
}

/// Returns the length in bytes of the string literal at the start of `text`.
fn string(text: &str, quote: char) -> usize {
    let long = [quote; 3].iter().collect::<String>();
    let (end, start) = if text.starts_with(&long) { (long.as_str(), 3) } else { (&long[..1], 1) };
    let mut at = start;
    while let Some(c) = text[at..].chars().next() {
        match c {
            '\\' if quote == '"' => at += 1 + text[at + 1..].chars().next().map_or(0, char::len_utf8),
            '\n' if start == 1 => return at,
            _ if text[at..].starts_with(end) => return at + end.len(),
            c => at += c.len_utf8(),
        }
    }
    text.len()
}

pub(crate) fn from_toml(text: &str) -> Result<LocatedValue, SyntaxErrors> {
    if let Some(line) = too_deep(text) {
        return Err(vec![(
            line,
            "tables are nested too deeply; a placement document has at most four levels".to_owned(),
        )]);
    }
    let lines = LineIndex::of(text);
    let (table, errors) = DeTable::parse_recoverable(text);
    let mut broken: SyntaxErrors = Vec::new();
    for error in errors {
        let line = lines.at(error.span().map_or(0, |span| span.start));
        // A single mistake can cause follow-up errors on the same line, so report only the first.
        if broken.iter().all(|(known, _)| *known != line) {
            broken.push((line, error.message().replace('\n', ", ")));
        }
    }
    broken.sort_unstable();
    if broken.is_empty() { Ok(LocatedValue { line: 1, value: table_of(table.get_ref(), &lines) }) } else { Err(broken) }
}

fn table_of(table: &DeTable<'_>, lines: &LineIndex) -> Value {
    let entry = |(key, value): (&toml::Spanned<toml::de::DeString<'_>>, &toml::Spanned<DeValue<'_>>)| {
        let item = LocatedValue { line: lines.at(key.span().start), value: value_of(value.get_ref(), lines) };
        (key.get_ref().to_string(), item)
    };
    Value::Table(table.iter().map(entry).collect())
}

fn value_of(value: &DeValue<'_>, lines: &LineIndex) -> Value {
    match value {
        DeValue::String(text) => Value::Text(text.to_string()),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map_or(Value::Other("an out-of-range integer"), Value::Number),
        DeValue::Float(_) => Value::Other("a floating-point number"),
        DeValue::Boolean(flag) => Value::Bool(*flag),
        // Treat TOML datetimes as strings, so that timestamps can be written with or without quotes.
        DeValue::Datetime(time) => Value::Text(time.to_string()),
        DeValue::Array(items) => {
            let item = |item: &toml::Spanned<DeValue<'_>>| LocatedValue {
                line: lines.at(item.span().start),
                value: value_of(item.get_ref(), lines),
            };
            Value::List(items.iter().map(item).collect())
        }
        DeValue::Table(table) => table_of(table, lines),
    }
}

pub(crate) fn from_json(text: &str) -> Result<LocatedValue, SyntaxErrors> {
    // `serde_json` does not expose the position of values, so we only use it to validate the syntax and nesting depth.
    // The scanner below can then assume valid input.
    if let Err(error) = serde_json::from_str::<serde_json::Value>(text) {
        return Err(vec![(error.line().max(1), format!("invalid JSON at column {}: {error}", error.column()))]);
    }
    let mut scanner = JsonScanner { text, at: 0, line: 1 };
    scanner.item().ok_or_else(|| vec![(scanner.line, "invalid JSON".to_owned())])
}

/// A minimal JSON parser that tracks line numbers.
///
/// The input is expected to have been validated already. Methods return `None` if it turns out to be malformed.
struct JsonScanner<'a> {
    text: &'a str,
    at: usize,
    line: usize,
}

impl JsonScanner<'_> {
    /// Skips whitespace and returns the next byte without consuming it.
    fn peek(&mut self) -> Option<u8> {
        loop {
            let byte = *self.text.as_bytes().get(self.at)?;
            match byte {
                b'\n' => self.line += 1,
                b' ' | b'\t' | b'\r' => {}
                _ => return Some(byte),
            }
            self.at += 1;
        }
    }

    fn take(&mut self, wanted: u8) -> Option<()> {
        (self.peek()? == wanted).then(|| self.at += 1)
    }

    fn item(&mut self) -> Option<LocatedValue> {
        let first = self.peek()?;
        let line = self.line;
        let value = match first {
            b'{' => Value::Table(self.entries(b'}', |scanner| {
                scanner.peek()?;
                let line = scanner.line;
                let key = scanner.string()?;
                scanner.take(b':')?;
                let value = scanner.item()?.value;
                Some((key, LocatedValue { line, value }))
            })?),
            b'[' => Value::List(self.entries(b']', Self::item)?),
            b'"' => Value::Text(self.string()?),
            _ => self.literal(),
        };
        Some(LocatedValue { line, value })
    }

    /// Parses a comma-separated sequence of entries, from the opening bracket through the closing bracket `end`.
    fn entries<T>(&mut self, end: u8, entry: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        self.at += 1;
        let mut entries = Vec::new();
        while self.peek()? != end {
            if !entries.is_empty() {
                self.take(b',')?;
            }
            entries.push(entry(self)?);
        }
        self.take(end)?;
        Some(entries)
    }

    fn string(&mut self) -> Option<String> {
        let rest = self.text.get(self.at..)?;
        let mut escaped = false;
        let end = rest.bytes().skip(1).position(|byte| {
            let ends = byte == b'"' && !escaped;
            escaped = byte == b'\\' && !escaped;
            ends
        })?;
        let quoted = rest.get(..end + 2)?;
        self.at += quoted.len();
        serde_json::from_str(quoted).ok()
    }

    /// Parses a number, a boolean or `null`.
    fn literal(&mut self) -> Value {
        let rest = &self.text[self.at..];
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && !"+-.".contains(c)).unwrap_or(rest.len());
        self.at += end;
        match &rest[..end] {
            "true" => Value::Bool(true),
            "false" => Value::Bool(false),
            "null" => Value::Other("null"),
            number if number.contains(['.', 'e', 'E']) => Value::Other("a floating-point number"),
            number => number.parse().map_or(Value::Other("an out-of-range integer"), Value::Number),
        }
    }
}
