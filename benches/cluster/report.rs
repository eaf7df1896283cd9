//! Prints results as Markdown and collects them for the JSON report and plots.

use std::{fmt, path::Path};

use serde_json::{Map, Value, json};

use crate::targets::Target;

/// The results collected so far.
#[derive(Debug, Default)]
pub(crate) struct Report {
    part: String,
    results: Vec<Value>,
    targets: Vec<Target>,
}

/// A table cell.
#[derive(Debug, Clone)]
pub(crate) enum Cell {
    Text(String),
    /// A number and how many decimal places to display.
    Number(f64, usize),
    /// A value that is not applicable.
    Nothing,
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Number(number, _) if number.is_nan() => f.write_str("-"),
            Self::Number(number, digits) => write!(f, "{number:.digits$}"),
            Self::Nothing => f.write_str("-"),
        }
    }
}

impl From<&str> for Cell {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Cell {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<Option<Cell>> for Cell {
    fn from(cell: Option<Cell>) -> Self {
        cell.unwrap_or(Self::Nothing)
    }
}

/// Returns a cell that displays `number` without decimal places.
pub(crate) fn whole(number: f64) -> Cell {
    Cell::Number(number, 0)
}

pub(crate) fn tenths(number: f64) -> Cell {
    Cell::Number(number, 1)
}

pub(crate) fn hundredths(number: f64) -> Cell {
    Cell::Number(number, 2)
}

impl Report {
    /// Starts a new section of the report. Subsequent tables are added to this section.
    pub(crate) fn section(&mut self, part: &str, title: &str) {
        part.clone_into(&mut self.part);
        println!("\n## `{part}`: {title}");
    }

    pub(crate) fn table(&mut self, title: &str, columns: &[&str], rows: Vec<Vec<Cell>>) {
        println!("\n### {title}\n\n| {} |\n|{}", columns.join(" | "), "---|".repeat(columns.len()));
        for row in &rows {
            println!("| {} |", row.iter().map(ToString::to_string).collect::<Vec<_>>().join(" | "));
        }
        let rows = rows.into_iter().map(|row| {
            let cells = columns.iter().zip(row).map(|(column, cell)| ((*column).to_owned(), value(cell)));
            Value::Object(cells.collect::<Map<_, _>>())
        });
        let rows: Vec<Value> = rows.collect();
        self.results.push(json!({"part": self.part, "table": title, "rows": rows}));
    }

    /// Adds a note to the current section.
    pub(crate) fn note(&mut self, text: &str) {
        println!("\n{text}");
        self.results.push(json!({"part": self.part, "note": text}));
    }

    /// Records a target for the summary table at the end of the run.
    pub(crate) fn target(&mut self, target: Target) {
        self.targets.push(target);
    }

    pub(crate) fn targets(&self) -> &[Target] {
        &self.targets
    }

    /// Returns all tables and notes as JSON values.
    pub(crate) fn results(&self) -> &[Value] {
        &self.results
    }

    /// Writes all results to a JSON file.
    pub(crate) fn write(&self, path: &Path, machine_info: &[(String, String)]) {
        let machine: Map<String, Value> =
            machine_info.iter().map(|(key, detail)| (key.clone(), json!(detail))).collect();
        let text = serde_json::to_string_pretty(&json!({"machine": machine, "results": self.results}));
        let written = std::fs::write(path, text.expect("serializing a `Value` cannot fail"));
        written.unwrap_or_else(|error| panic!("failed to write `{}`: {error}", path.display()));
    }
}

fn value(cell: Cell) -> Value {
    match cell {
        Cell::Text(text) => json!(text),
        Cell::Number(number, _) => json!(number), // NaN is not valid JSON and is written as `null`.
        Cell::Nothing => Value::Null,
    }
}
