//! Helpers for parsing options and printing results.

use std::{process, str::FromStr};

pub(crate) fn value<T: FromStr>(option: &str, text: Option<String>) -> T {
    match text.map(|text| text.parse()) {
        Some(Ok(value)) => value,
        _ => usage_error(&format!("missing or invalid value for `{option}`")),
    }
}

pub(crate) fn usage_error(message: &str) -> ! {
    eprintln!("error: {message}\n\nFor more information, try `--help`.");
    process::exit(2);
}

/// Prints a heading and the header of a Markdown table.
pub(crate) fn print_header(title: &str, columns: &[&str]) {
    println!("\n## {title}\n\n| {} |\n|{}", columns.join(" | "), "---|".repeat(columns.len()));
}
