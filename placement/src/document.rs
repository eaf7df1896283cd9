//! Reads and writes placement documents, in TOML or JSON with the same schema.
//!
//! ```text
//! text ─▶ tree (keys, values, lines) ─▶ read ─▶ Document ─▶ check (against the modules and nodes there are) ─▶ Spec
//! Spec ─▶ render ─▶ TOML, which reads back as the same Spec
//! ```
//! Each step reports all its faults at once, with the line, the rule and the remedy.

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

/// The largest size of a document, in bytes.
pub const MAX_SIZE: usize = 256 * 1024;
/// The largest number of modules that a document may name.
pub const MAX_MODULES: usize = 10_000;
/// The largest number of faults that are reported at once.
const MAX_FAULTS: usize = 100;
/// The number of characters of a name or a value that a fault shows.
const SHOWN: usize = 80;

/// The format of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Toml,
    Json,
}

impl Format {
    /// Returns the format with this name: "toml" or "json".
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "toml" => Some(Self::Toml),
            "json" => Some(Self::Json),
            _ => None,
        }
    }
}

/// A spec, with the lines of its rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document {
    /// The name for messages, such as "placement.toml".
    pub name: String,
    pub spec: Spec,
    /// The line of each rule, such as "module.cart.replicas".
    lines: BTreeMap<String, usize>,
    /// The rules that could not be read. They are missing in `spec`.
    unread: Vec<Fault>,
}

impl Document {
    /// Creates a document from a spec without text. Its faults have no line.
    pub fn of(name: &str, spec: Spec) -> Self {
        Self { name: name.to_owned(), spec, lines: BTreeMap::new(), unread: Vec::new() }
    }

    /// Returns the line of a rule, or else of the table that holds the rule; 0 if there is none.
    fn line(&self, rule: &str) -> usize {
        let mut outwards = std::iter::successors(Some(rule), |rule| rule.rsplit_once('.').map(|(table, _)| table));
        outwards.find_map(|rule| self.lines.get(rule).copied()).unwrap_or(0)
    }
}

/// A fault in a document.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Fault {
    /// The name of the document.
    pub name: String,
    /// The line, from 1; 0 if the fault has none.
    pub line: usize,
    /// The rule, such as "module.cart.replicas"; empty if the fault is about the text as a whole.
    pub rule: String,
    /// The problem, with its remedy.
    pub problem: String,
}

impl fmt::Display for Fault {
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

/// Reads a document. Only [`check`] finds out whether the modules and nodes that it names exist, and reports the rules that
/// could not be read.
///
/// # Errors
/// The faults of a text that is not TOML or JSON, in the order of their lines.
pub fn read(text: &str, format: Format, name: &str) -> Result<Document, Vec<Fault>> {
    let broken = |line: usize, problem: String| Fault { name: name.to_owned(), line, rule: String::new(), problem };
    if text.len() > MAX_SIZE {
        let problem = format!("{} bytes are too many; a placement has {MAX_SIZE} at the most", text.len());
        return Err(vec![broken(0, problem)]);
    }
    // Some editors on Windows write a byte order mark.
    let text = text.trim_start_matches('\u{feff}');
    let tree = match format {
        Format::Toml => tree::from_toml(text),
        Format::Json => tree::from_json(text),
    };
    let tree =
        tree.map_err(|faults| faults.into_iter().map(|(line, problem)| broken(line, problem)).collect::<Vec<_>>())?;
    Ok(read::document(&tree, name))
}

/// Reads a document, and refuses it if a rule can't be read.
///
/// # Errors
/// All faults that show without the facts of a cluster.
pub fn parse(text: &str, format: Format, name: &str) -> Result<Document, Vec<Fault>> {
    let document = read(text, format, name)?;
    if document.unread.is_empty() { Ok(document) } else { Err(in_order(document.unread, name)) }
}

/// Sorts faults by their lines, and drops those that are too many to read.
fn in_order(mut faults: Vec<Fault>, name: &str) -> Vec<Fault> {
    faults.sort_by_key(|fault| fault.line);
    if faults.len() > MAX_FAULTS {
        faults.truncate(MAX_FAULTS);
        let problem = format!("there are more faults; these are the first {MAX_FAULTS}");
        faults.push(Fault { name: name.to_owned(), line: 0, rule: String::new(), problem });
    }
    faults
}

/// Returns the beginning of a text, for messages.
fn clip(text: &str) -> String {
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// Returns the candidate that a name was probably meant to be.
fn alike<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let likeness = |candidate: &&str| strsim::jaro_winkler(candidate, name);
    let best = candidates.into_iter().max_by(|a, b| likeness(a).total_cmp(&likeness(b)));
    best.filter(|candidate| likeness(candidate) > 0.8)
}

/// Returns the remedy for an unknown name: "did you mean `cart`?", or else the known names.
fn meant<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str> + Clone) -> String {
    if let Some(candidate) = alike(name, candidates.clone()) {
        return format!("did you mean `{candidate}`?");
    }
    let known: Vec<&str> = candidates.into_iter().collect();
    match known.len() {
        0 => "there are none yet".to_owned(),
        1..=12 => format!("there are {}", known.join(", ")),
        more => format!("there are {} and {} others", known[..10].join(", "), more - 10),
    }
}
