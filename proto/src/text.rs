//! Helpers for formatting lists, tables, numbers and errors in human-readable output.

use unicode_width::UnicodeWidthStr as _;

use crate::id::ModuleName;

/// Joins module names with arrows, as in `cart -> pricing -> cart`.
pub fn chain(modules: &[ModuleName]) -> String {
    modules.iter().map(ModuleName::as_str).collect::<Vec<_>>().join(" -> ")
}

/// Formats a list of errors with one error per line.
pub fn lines<E: std::fmt::Display>(errors: &[E]) -> String {
    errors.iter().map(E::to_string).collect::<Vec<_>>().join("\n")
}

/// Formats an error and its chain of sources on a single line, as in `failed to open the store: no such file`.
pub fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        // Many errors already include their source in their own message, so avoid repeating it.
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        cause = error.source();
    }
    text
}

/// Joins module names with commas, as in `cart, orders`.
pub fn names<'a>(modules: impl IntoIterator<Item = &'a ModuleName>) -> String {
    modules.into_iter().map(ModuleName::as_str).collect::<Vec<_>>().join(", ")
}

/// Formats a table without borders, so that it is easy to process with other tools.
pub fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let rows = std::iter::once(header.map(str::to_owned)).chain(rows);
    align(&rows.map(Vec::from).collect::<Vec<_>>())
}

/// Aligns rows of equal length in columns. A cell can have several lines.
pub(crate) fn align(rows: &[Vec<String>]) -> String {
    let mut widths = vec![0; rows.first().map_or(0, Vec::len)];
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.lines().map(|line| line.width()).fold(*width, usize::max);
        }
    }
    let mut text = String::new();
    for row in rows {
        let height = row.iter().map(|cell| cell.lines().count()).fold(1, usize::max);
        for index in 0..height {
            let mut line = String::new();
            for (width, cell) in widths.iter().zip(row) {
                let part = cell.lines().nth(index).unwrap_or_default();
                line += &format!(" {part}{} ", " ".repeat(width - part.width()));
            }
            text += line.trim_end();
            text.push('\n');
        }
    }
    text
}

/// Formats a rate with one decimal place if it is small, and with thousands separators otherwise, as in `0.3` or
/// `4,100`.
pub fn rate(rate: f64) -> String {
    // Values from 9.95 up would be rounded to `10.0`, so they are formatted as integers.
    if rate > 0.0 && rate < 9.95 {
        // Never round a nonzero rate down to `0.0`.
        return format!("{:.1}", rate.max(0.1));
    }
    let mut digits = (rate.round() as u64).to_string();
    for at in (1..digits.len().saturating_sub(2)).rev().step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

/// Formats a duration given in seconds using a suitable unit, as in `400 us`, `2.5 ms` or `12 s`.
pub fn seconds(seconds: f64) -> String {
    match seconds {
        ..0.001 => format!("{} us", rate(seconds * 1e6)),
        ..1.0 => format!("{} ms", rate(seconds * 1e3)),
        _ => format!("{} s", rate(seconds)),
    }
}
