//! Parsing, validation and rendering of placement documents. TOML and JSON documents share the same schema.
//!
//! ```text
//! text ─▶ tree (keys, values, lines) ─▶ read ─▶ Document ─▶ check (against known modules and nodes) ─▶ Spec
//! Spec ─▶ render ─▶ TOML, which parses back to the same Spec
//! ```
//!
//! Each stage collects all errors instead of stopping at the first one. An error includes the line number, the
//! offending key and a suggested fix.

mod check;
mod kinds;
mod read;
mod render;
#[cfg(test)]
mod tests;
mod tree;

use std::{collections::BTreeMap, fmt};

use super::spec::Spec;
pub use check::check;
pub use render::{diff, render};

/// Maximum size of a document, in bytes.
pub const MAX_SIZE: usize = 256 * 1024;
/// Maximum number of module sections in a document.
pub const MAX_MODULES: usize = 10_000;
/// Maximum number of errors reported for a single document.
const MAX_ERRORS: usize = 100;
/// Maximum number of characters of a name or value to include in an error message.
const MAX_DISPLAY_CHARS: usize = 80;

/// The file format of a placement document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Toml,
    Json,
}

impl Format {
    /// Parses a format name, returning `None` unless it is `"toml"` or `"json"`.
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "toml" => Some(Self::Toml),
            "json" => Some(Self::Json),
            _ => None,
        }
    }
}

/// A parsed placement document, consisting of a [`Spec`] and the source location of each rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document {
    /// Name used to identify the document in error messages, such as `placement.toml`.
    pub name: String,
    pub spec: Spec,
    /// Line number of each rule, keyed by its dotted path, such as `module.cart.replicas`.
    lines: BTreeMap<String, usize>,
    /// Errors for rules that failed to parse. The affected rules may be missing from `spec`.
    parse_failures: Vec<DocumentError>,
}

impl Document {
    /// Creates a document from an existing spec.
    ///
    /// Since there is no source text, errors for this document do not include line numbers.
    pub fn of(name: &str, spec: Spec) -> Self {
        Self { name: name.to_owned(), spec, lines: BTreeMap::new(), parse_failures: Vec::new() }
    }

    /// Returns an error that points to `rule`, which is a dotted path such as `module.cart.replicas`.
    pub fn error(&self, rule: &str, problem: impl Into<String>) -> DocumentError {
        DocumentError { name: self.name.clone(), line: self.line(rule), rule: rule.to_owned(), problem: problem.into() }
    }

    /// Returns the line number of a rule, falling back to the closest enclosing table. Returns 0 if neither is found.
    fn line(&self, rule: &str) -> usize {
        let mut outwards = std::iter::successors(Some(rule), |rule| rule.rsplit_once('.').map(|(table, _)| table));
        outwards.find_map(|rule| self.lines.get(rule).copied()).unwrap_or(0)
    }
}

/// An error found while parsing or validating a placement document.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct DocumentError {
    /// Name of the document that contains the error.
    pub name: String,
    /// One-based line number, or 0 if the location is unknown.
    pub line: usize,
    /// Dotted path of the offending rule, such as `module.cart.replicas`. This is empty if the error applies to the
    /// whole document.
    pub rule: String,
    /// Description of the error, including a suggested fix.
    pub problem: String,
}

impl fmt::Display for DocumentError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        if self.line > 0 {
            write!(f, ":{}", self.line)?;
        }
        if !self.rule.is_empty() {
            write!(f, ": {}", self.rule)?;
        }
        write!(f, ": {}", self.problem)
    }
}

/// Parses a document, deferring any errors in individual rules.
///
/// Invalid rules are recorded in the returned document and reported by [`check`], which also verifies that the
/// referenced modules and nodes exist. This allows both kinds of error to be reported together.
///
/// # Errors
///
/// Returns an error if `text` exceeds [`MAX_SIZE`] or is not syntactically valid. Errors are sorted by line number.
pub fn read(text: &str, format: Format, name: &str) -> Result<Document, Vec<DocumentError>> {
    let broken =
        |line: usize, problem: String| DocumentError { name: name.to_owned(), line, rule: String::new(), problem };
    if text.len() > MAX_SIZE {
        let problem = format!("document is {} bytes, which exceeds the limit of {MAX_SIZE}", text.len());
        return Err(vec![broken(0, problem)]);
    }
    // Strip the byte order mark that some Windows editors add.
    let text = text.trim_start_matches('\u{feff}');
    let tree = match format {
        Format::Toml => tree::from_toml(text),
        Format::Json => tree::from_json(text),
    };
    let tree =
        tree.map_err(|errors| errors.into_iter().map(|(line, problem)| broken(line, problem)).collect::<Vec<_>>())?;
    Ok(read::document(&tree, name))
}

/// Parses a document, failing if any rule is invalid.
///
/// # Errors
///
/// Returns all errors that can be detected without information about the cluster.
pub fn parse(text: &str, format: Format, name: &str) -> Result<Document, Vec<DocumentError>> {
    let document = read(text, format, name)?;
    if document.parse_failures.is_empty() {
        Ok(document)
    } else {
        Err(sort_and_truncate(document.parse_failures, name))
    }
}

/// Sorts errors by line number and truncates the list to `MAX_ERRORS` entries.
fn sort_and_truncate(mut errors: Vec<DocumentError>, name: &str) -> Vec<DocumentError> {
    errors.sort_by_key(|error| error.line);
    if errors.len() > MAX_ERRORS {
        errors.truncate(MAX_ERRORS);
        let problem = format!("too many errors; only the first {MAX_ERRORS} are shown");
        errors.push(DocumentError { name: name.to_owned(), line: 0, rule: String::new(), problem });
    }
    errors
}

/// Truncates a string for use in an error message.
fn truncate_for_display(text: &str) -> String {
    match text.char_indices().nth(MAX_DISPLAY_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// Returns the candidate that is most similar to `name`, if it is close enough to suggest a typo.
fn closest_match<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let likeness = |candidate: &&str| strsim::jaro_winkler(candidate, name);
    let best = candidates.into_iter().max_by(|a, b| likeness(a).total_cmp(&likeness(b)));
    best.filter(|candidate| likeness(candidate) > 0.8)
}

/// Returns a hint for an unknown name, which either suggests a similar name or lists the known ones.
fn suggestion<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str> + Clone) -> String {
    if let Some(candidate) = closest_match(name, candidates.clone()) {
        return format!("did you mean `{candidate}`?");
    }
    let known: Vec<&str> = candidates.into_iter().collect();
    match known.len() {
        0 => "none have been registered yet".to_owned(),
        1..=12 => format!("expected one of: {}", known.join(", ")),
        more => format!("expected one of: {} and {} more", known[..10].join(", "), more - 10),
    }
}
