//! Reads and writes the well-known types whose JSON is a string: `Timestamp`, `Duration` and `FieldMask`.

use std::ops::RangeInclusive;

use chrono::{DateTime, SecondsFormat};

/// The fields of a `Timestamp` or a `Duration`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Time {
    pub(crate) seconds: i64,
    pub(crate) nanos: i32,
}

/// The seconds since 1970 of the years 1 to 9999.
const YEARS: RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// The seconds of 10,000 years.
const LONGEST: u64 = 315_576_000_000;
const SECOND: u32 = 1_000_000_000;

pub(crate) fn read_timestamp(text: &str) -> Option<Time> {
    // RFC 3339 allows more than protobuf does: small letters, a space, leap seconds, and any number of digits.
    let digits = text.split_once('.').map_or(0, |(_, rest)| rest.bytes().take_while(u8::is_ascii_digit).count());
    let is_plain = digits <= 9 && text.is_ascii() && !text.contains(['t', 'z', ' ']);
    let time = DateTime::parse_from_rfc3339(text).ok().filter(|_| is_plain)?;
    let seconds = time.timestamp();
    let nanos = time.timestamp_subsec_nanos();
    (YEARS.contains(&seconds) && nanos < SECOND).then_some(Time { seconds, nanos: nanos.cast_signed() })
}

pub(crate) fn write_timestamp(Time { seconds, nanos }: Time) -> Option<String> {
    let nanos = u32::try_from(nanos).ok().filter(|nanos| *nanos < SECOND && YEARS.contains(&seconds))?;
    Some(DateTime::from_timestamp(seconds, nanos)?.to_rfc3339_opts(SecondsFormat::AutoSi, true))
}

pub(crate) fn read_duration(text: &str) -> Option<Time> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |text| (-1, text));
    let text = text.strip_suffix('s')?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, "0"));
    if !(1..=9).contains(&fraction.len()) || !seconds.bytes().chain(fraction.bytes()).all(|it| it.is_ascii_digit()) {
        return None;
    }
    let seconds = seconds.parse::<u64>().ok().filter(|seconds| *seconds <= LONGEST)?.cast_signed();
    let nanos = format!("{fraction:0<9}").parse::<i32>().ok()?;
    Some(Time { seconds: seconds * i64::from(sign), nanos: nanos * sign })
}

pub(crate) fn write_duration(Time { seconds, nanos }: Time) -> Option<String> {
    let whole = seconds.unsigned_abs();
    let part = nanos.unsigned_abs();
    let is_valid = whole <= LONGEST && part < SECOND && seconds.signum() * i64::from(nanos.signum()) >= 0;
    let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
    let fraction = format!(".{part:09}");
    is_valid.then(|| format!("{sign}{whole}{}s", fraction.trim_end_matches("000").trim_end_matches('.')))
}

/// Turns a path of a field mask from `user.displayName` into `user.display_name`.
pub(crate) fn read_path(text: &str) -> Option<String> {
    let mut path = String::new();
    for sign in text.chars() {
        path.extend(sign.is_ascii_uppercase().then_some('_'));
        path.push(sign.to_ascii_lowercase());
    }
    (!text.is_empty() && !text.contains(['_', ','])).then_some(path)
}

/// Turns a path of a field mask into its JSON, if that reads back as the same path.
pub(crate) fn write_path(path: &str) -> Option<String> {
    let pairs = std::iter::once('.').chain(path.chars()).zip(path.chars()).filter(|(_, sign)| *sign != '_');
    let text: String =
        pairs.map(|(before, sign)| if before == '_' { sign.to_ascii_uppercase() } else { sign }).collect();
    (read_path(&text)? == path).then_some(text)
}
