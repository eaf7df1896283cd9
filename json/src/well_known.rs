//! Parsing and formatting of the well-known types that map to JSON strings: `Timestamp`, `Duration` and `FieldMask`.

use std::ops::RangeInclusive;

use chrono::{DateTime, SecondsFormat};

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
    // Protobuf is stricter than RFC 3339, which also allows lowercase letters, a space separator, leap seconds and
    // arbitrary precision.
    let digits = text.split_once('.').map_or(0, |(_, rest)| rest.bytes().take_while(u8::is_ascii_digit).count());
    let is_plain = digits <= 9 && text.is_ascii() && !text.contains(['t', 'z', ' ']);
    let time = DateTime::parse_from_rfc3339(text).ok().filter(|_| is_plain)?;
    let seconds = time.timestamp();
    let nanos = time.timestamp_subsec_nanos();
    (TIMESTAMP_RANGE.contains(&seconds) && nanos < NANOS_PER_SECOND)
        .then_some(SecondsAndNanos { seconds, nanos: nanos.cast_signed() })
}

pub(crate) fn write_timestamp(SecondsAndNanos { seconds, nanos }: SecondsAndNanos) -> Option<String> {
    let nanos =
        u32::try_from(nanos).ok().filter(|nanos| *nanos < NANOS_PER_SECOND && TIMESTAMP_RANGE.contains(&seconds))?;
    Some(DateTime::from_timestamp(seconds, nanos)?.to_rfc3339_opts(SecondsFormat::AutoSi, true))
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
