//! Renders lists, tables, numbers and errors for people.

use comfy_table::{Table, presets};

use crate::id::ModuleName;

/// Joins the names of modules with arrows: `cart -> pricing -> cart`.
pub fn chain(modules: &[ModuleName]) -> String {
    modules.iter().map(ModuleName::as_str).collect::<Vec<_>>().join(" -> ")
}

/// Joins errors, each on a line of its own.
pub fn lines<E: std::fmt::Display>(errors: &[E]) -> String {
    errors.iter().map(E::to_string).collect::<Vec<_>>().join("\n")
}

/// Renders an error and its causes on one line: `can't open the store: no such file`.
pub fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        cause = error.source();
    }
    text
}

/// Joins the names of modules with commas: `cart, orders`.
pub fn names<'a>(modules: impl IntoIterator<Item = &'a ModuleName>) -> String {
    modules.into_iter().map(ModuleName::as_str).collect::<Vec<_>>().join(", ")
}

/// Formats a table without lines, so that other tools can parse it.
pub fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header);
    for row in rows {
        table.add_row(row);
    }
    let mut text = table.trim_fmt();
    text.push('\n');
    text
}

/// Formats a rate: `0`, `0.3`, `4,100`.
pub fn rate(rate: f64) -> String {
    if rate > 0.0 && rate < 9.95 {
        return format!("{:.1}", rate.max(0.1));
    }
    let mut digits = (rate.round() as u64).to_string();
    for at in (1..digits.len().saturating_sub(2)).rev().step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

/// Formats seconds with few digits: `400 us`, `2.5 ms`, `12 s`.
pub fn seconds(seconds: f64) -> String {
    match seconds {
        ..0.001 => format!("{} us", rate(seconds * 1e6)),
        ..1.0 => format!("{} ms", rate(seconds * 1e3)),
        _ => format!("{} s", rate(seconds)),
    }
}
