//! Parsing and formatting of the well-known types that map to JSON strings: `Timestamp`, `Duration` and `FieldMask`.

use std::ops::RangeInclusive;

use prost_types::Timestamp;

/// The fields of a `Timestamp` or a `Duration`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SecondsAndNanos {
    pub(crate) seconds: i64,
    pub(crate) nanos: i32,
}

/// Valid range of Unix timestamps in seconds, covering the years 1 through 9999.
const TIMESTAMP_RANGE: RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// Maximum length of a `Duration` in seconds (10,000 years).
const MAX_DURATION_SECS: u64 = 315_576_000_000;
const NANOS_PER_SECOND: u32 = 1_000_000_000;

pub(crate) fn read_timestamp(text: &str) -> Option<SecondsAndNanos> {
    // The JSON mapping is stricter than prost's parser, which also allows lowercase letters, a space separator, leap
    // seconds, arbitrary precision, and a missing time or offset.
    let (date_time, rest) = text.split_at_checked(19)?;
    let offset = rest.strip_prefix('.').map_or(rest, |rest| rest.trim_start_matches(|it: char| it.is_ascii_digit()));
    let is_valid = has_shape(date_time, "0000-00-00T00:00:00")
        && !date_time.ends_with("60")
        && matches!(rest.len() - offset.len(), 0 | 2..=10)
        && ["Z", "+00:00", "-00:00"].iter().any(|shape| has_shape(offset, shape));
    if !is_valid {
        return None;
    }
    let Timestamp { seconds, nanos } = text.parse().ok()?;
    TIMESTAMP_RANGE.contains(&seconds).then_some(SecondsAndNanos { seconds, nanos })
}

/// Returns `true` if `text` equals `shape`, in which `0` stands for any digit.
fn has_shape(text: &str, shape: &str) -> bool {
    text.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte }).eq(shape.bytes())
}

pub(crate) fn write_timestamp(SecondsAndNanos { seconds, nanos }: SecondsAndNanos) -> Option<String> {
    let is_valid = TIMESTAMP_RANGE.contains(&seconds) && (0..NANOS_PER_SECOND.cast_signed()).contains(&nanos);
    is_valid.then(|| Timestamp { seconds, nanos }.to_string())
}

pub(crate) fn read_duration(text: &str) -> Option<SecondsAndNanos> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |text| (-1, text));
    let text = text.strip_suffix('s')?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, "0"));
    if !(1..=9).contains(&fraction.len()) || !seconds.bytes().chain(fraction.bytes()).all(|it| it.is_ascii_digit()) {
        return None;
    }
    let seconds = seconds.parse::<u64>().ok().filter(|seconds| *seconds <= MAX_DURATION_SECS)?.cast_signed();
    let nanos = format!("{fraction:0<9}").parse::<i32>().ok()?;
    Some(SecondsAndNanos { seconds: seconds * i64::from(sign), nanos: nanos * sign })
}

pub(crate) fn write_duration(SecondsAndNanos { seconds, nanos }: SecondsAndNanos) -> Option<String> {
    let whole = seconds.unsigned_abs();
    let part = nanos.unsigned_abs();
    let is_valid =
        whole <= MAX_DURATION_SECS && part < NANOS_PER_SECOND && seconds.signum() * i64::from(nanos.signum()) >= 0;
    let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
    let fraction = format!(".{part:09}");
    // Trim zeros in groups of three, since the JSON mapping requires 0, 3, 6 or 9 fractional digits.
    is_valid.then(|| format!("{sign}{whole}{}s", fraction.trim_end_matches("000").trim_end_matches('.')))
}

/// Converts a field mask path from camel case (`user.displayName`) to snake case (`user.display_name`).
pub(crate) fn read_path(text: &str) -> Option<String> {
    let mut path = String::new();
    for ch in text.chars() {
        path.extend(ch.is_ascii_uppercase().then_some('_'));
        path.push(ch.to_ascii_lowercase());
    }
    (!text.is_empty() && !text.contains(['_', ','])).then_some(path)
}

/// Converts a field mask path to camel case. Returns `None` if the conversion would not round-trip.
pub(crate) fn write_path(path: &str) -> Option<String> {
    let pairs = std::iter::once('.').chain(path.chars()).zip(path.chars()).filter(|(_, ch)| *ch != '_');
    let text: String = pairs.map(|(before, ch)| if before == '_' { ch.to_ascii_uppercase() } else { ch }).collect();
    (read_path(&text)? == path).then_some(text)
}
