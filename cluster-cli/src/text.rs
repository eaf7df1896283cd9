//! Text formatting helpers shared by several commands.

use std::{
    io::{self, IsTerminal as _},
    time::{Duration, UNIX_EPOCH},
};

use outpost_proto::admin::v1::ClusterModule;
pub(crate) use outpost_proto::text::table;

/// Joins `items` with commas. An empty list is shown as `-`, so that table cells are never blank.
pub(crate) fn list<S: AsRef<str>>(items: &[S]) -> String {
    let items: Vec<&str> = items.iter().map(AsRef::as_ref).collect();
    dash(&items.join(", "))
}

pub(crate) fn dash(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.to_owned() }
}

/// Formats a note for each node or shard that is missing from a result.
pub(crate) fn no_response(problems: &[String]) -> String {
    problems.iter().map(|problem| format!("results are incomplete: {problem}\n")).collect()
}

/// Formats a count with a pluralized noun, such as `1 node` or `2 nodes`.
pub(crate) fn count(count: usize, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

/// Formats a Unix timestamp in milliseconds as an RFC 3339 time in UTC.
pub(crate) fn time(at_ms: u64) -> String {
    // RFC 3339 can't represent years after 9999.
    match UNIX_EPOCH.checked_add(Duration::from_millis(at_ms)) {
        Some(at) if at_ms < 253_402_300_800_000 => humantime::format_rfc3339_seconds(at).to_string(),
        _ => format!("{at_ms} ms since 1970"),
    }
}

/// Formats a duration compactly, such as `34 ms` or `12.3 s`.
pub(crate) fn elapsed(elapsed: Duration) -> String {
    match elapsed.as_millis() {
        milliseconds @ 0..10_000 => format!("{milliseconds} ms"),
        _ => format!("{:.1} s", elapsed.as_secs_f64()),
    }
}

/// Formats a size in binary units, such as `512 B` or `12.3 MiB`.
pub(crate) fn bytes(bytes: u64) -> String {
    bytesize::ByteSize(bytes).display().iec().to_string()
}

/// Returns `true` if a module is durable or sharded. Epochs and shards mean nothing to the operator of any other module.
pub(crate) fn is_durable_or_sharded(module: &ClusterModule) -> bool {
    module.state_class == "durable" || matches!(module.kind.as_str(), "sharded" | "shard")
}

/// Formats the suffix ` (epoch 3)`, which is empty unless the module is durable or sharded.
pub(crate) fn epoch_suffix(module: &ClusterModule) -> String {
    if is_durable_or_sharded(module) { format!(" (epoch {})", module.epoch) } else { String::new() }
}

/// An ANSI foreground color. The discriminant is the SGR code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Color {
    Red = 31,
    Green = 32,
    Yellow = 33,
    Blue = 34,
    Magenta = 35,
    Cyan = 36,
}

/// Wraps `text` in ANSI color codes, unless colors are disabled.
pub(crate) fn paint(text: &str, color: Color, colors: bool) -> String {
    if colors { format!("\u{1b}[{}m{text}\u{1b}[0m", color as u8) } else { text.to_owned() }
}

/// Returns `true` if stdout is a terminal and [`NO_COLOR`](https://no-color.org) is not set.
pub(crate) fn colors() -> bool {
    io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_has_no_empty_cells_or_trailing_whitespace() {
        let text =
            table(["NAME", "LABELS"], [["a".to_owned(), list::<&str>(&[])], ["bc".to_owned(), list(&["x", "y"])]]);
        assert_eq!(text, " NAME  LABELS\n a     -\n bc    x, y\n");
    }

    #[test]
    fn times_print_in_readable_units() {
        assert_eq!(time(1_700_000_000_000), "2023-11-14T22:13:20Z");
        assert_eq!(time(u64::MAX), "18446744073709551615 ms since 1970");
        assert_eq!(elapsed(Duration::from_micros(34_900)), "34 ms");
        assert_eq!(elapsed(Duration::from_millis(12_340)), "12.3 s");
    }

    #[test]
    fn sizes_use_binary_units() {
        let kib = 1024;
        let mib = 1024 * 1024;
        let shown = [0, 512, 3 * kib / 2, 64 * mib, 123 * mib / 10].map(bytes);
        assert_eq!(shown, ["0 B", "512 B", "1.5 KiB", "64.0 MiB", "12.3 MiB"]);
    }

    #[test]
    fn text_is_colored_only_when_enabled() {
        assert_eq!(paint("+", Color::Green, true), "\u{1b}[32m+\u{1b}[0m");
        assert_eq!(paint("+", Color::Green, false), "+");
    }
}
