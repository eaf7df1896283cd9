//! Wall-clock time and calendar helpers.

use std::time::{SystemTime, UNIX_EPOCH};

const MS_PER_DAY: i64 = 24 * 60 * 60 * 1000;

/// Returns the number of milliseconds since the Unix epoch.
///
/// The wall clock is not monotonic, so use this for timestamps and expiry dates rather than for timeouts.
#[expect(clippy::disallowed_methods, reason = "this is the only place where the shop reads the wall clock")]
pub(crate) fn unix_ms() -> i64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_1970.as_millis()).unwrap_or(i64::MAX)
}

/// A calendar month in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Month {
    pub(crate) year: i64,
    /// Month of the year, from 1 to 12.
    pub(crate) month: i64,
}

impl Month {
    /// Returns the month that contains a Unix timestamp in milliseconds.
    ///
    /// This uses Howard Hinnant's `civil_from_days` algorithm. It treats March as the first month, which puts the leap
    /// day at the end of the year, and relies on every 400-year era having exactly 146,097 days.
    pub(crate) fn from_unix_ms(unix_ms: i64) -> Self {
        let days = unix_ms.div_euclid(MS_PER_DAY) + 719_468;
        let era = days.div_euclid(146_097);
        let day = days.rem_euclid(146_097);
        let year_of_era = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
        let day_of_year = day - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
        let months_since_march = (5 * day_of_year + 2) / 153;
        let month = (months_since_march + 2) % 12 + 1;
        let year = era * 400 + year_of_era + i64::from(month <= 2);
        Self { year, month }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_converts_to_its_calendar_month() {
        for (unix_s, year, month) in [
            (0, 1970, 1),
            (-1, 1969, 12),
            (951_782_400, 2000, 2), // February 29
            (951_868_800, 2000, 3), // March 1
            (1_735_689_599, 2024, 12),
            (1_735_689_600, 2025, 1),
            (4_107_542_400, 2100, 3), // 2100 is not a leap year
        ] {
            assert_eq!(Month::from_unix_ms(unix_s * 1000), Month { year, month }, "{unix_s}");
        }
    }
}
