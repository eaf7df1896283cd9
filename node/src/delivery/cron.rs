//! Defines [`Cron`]: the times of a calendar at which work is due. Pure.

use std::fmt;

use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::tz::TimeZone;
use outpost_proto::id::Timestamp;

/// A cron expression in a time zone. [`Context::cron`](crate::Context::cron) and [`Call::cron`](crate::Call::cron) take one.
///
/// The expression has five fields: minute, hour, day of the month, month, and day of the week. `@daily` and its like work too.
///
/// **Daylight saving.** A fixed time that the change skips is due right after the change. A fixed time that it repeats is due
/// the first time only. An expression with `*` or `/` in its minute or hour keeps its pace through both changes.
///
/// ```
/// use outpost::Cron;
///
/// let weekdays = Cron::new("30 9 * * MON-FRI", "Europe/Berlin")?;
/// assert!(Cron::new("0 0 30 2 *", "UTC").is_err());
/// # Ok::<_, outpost::ParseCronError>(())
/// ```
#[derive(Debug, Clone)]
pub struct Cron {
    pattern: Box<croner::Cron>,
    zone: TimeZone,
    /// The expression and the zone, as they were given.
    text: String,
}

/// The reason why a [`Cron`] can't be made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseCronError {
    /// The expression can't be read, or names no day that exists.
    #[error(
        "`{expression}` is no cron expression: {problem}; write minute, hour, day, month and weekday, as in `0 3 * * *`"
    )]
    Expression {
        /// The expression.
        expression: String,
        /// Its fault.
        problem: String,
    },
    /// The time zone is not known.
    #[error("`{0}` is no time zone; write `UTC`, or a name of the IANA database such as `Europe/Berlin`")]
    Zone(String),
}

impl ParseCronError {
    fn expression(expression: &str, problem: impl fmt::Display) -> Self {
        Self::Expression { expression: expression.to_owned(), problem: problem.to_string() }
    }
}

impl From<ParseCronError> for tonic::Status {
    fn from(error: ParseCronError) -> Self {
        Self::invalid_argument(error.to_string())
    }
}

impl Cron {
    /// Reads an expression. `zone` is a name of the IANA database, which is a part of the program.
    ///
    /// # Errors
    /// The expression or the zone can't be used.
    pub fn new(expression: &str, zone: &str) -> Result<Self, ParseCronError> {
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
        let pattern = parser.fixed_time_rule(FixedTimeRule::NoWildcard).build().parse(expression);
        let cron = Self {
            pattern: Box::new(pattern.map_err(|error| ParseCronError::expression(expression, error))?),
            zone: TimeZone::get(zone).map_err(|_| ParseCronError::Zone(zone.to_owned()))?,
            text: format!("{expression} {zone}"),
        };
        if cron.next_after(Timestamp::MIN).is_some() {
            Ok(cron)
        } else {
            Err(ParseCronError::expression(expression, "it is never due"))
        }
    }

    /// Undoes `to_string`.
    pub(crate) fn parse(text: &str) -> Result<Self, ParseCronError> {
        let (expression, zone) = text.rsplit_once(' ').unwrap_or((text, ""));
        Self::new(expression, zone)
    }

    /// Returns the first time after `after`.
    pub(crate) fn next_after(&self, after: Timestamp) -> Option<Timestamp> {
        let after =
            jiff::Timestamp::from_second((after.0 / 1000).cast_signed()).ok()?.to_zoned_datetime(self.zone.clone());
        let next = self.pattern.find_next_occurrence(&after, false).ok()?;
        next.timestamp().as_millisecond().try_into().ok().map(Timestamp)
    }
}

impl fmt::Display for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the next times in UTC, without their date.
    fn next(expression: &str, after: &str, count: usize) -> Vec<String> {
        next_in("Europe/Berlin", expression, after, count)
    }

    fn next_in(zone: &str, expression: &str, after: &str, count: usize) -> Vec<String> {
        let cron = Cron::parse(&Cron::new(expression, zone).unwrap().to_string()).unwrap();
        let after = Timestamp(after.parse::<jiff::Timestamp>().unwrap().as_millisecond().cast_unsigned());
        let times = std::iter::successors(cron.next_after(after), |last| cron.next_after(*last));
        let text = |time: Timestamp| {
            jiff::Timestamp::from_millisecond(time.0.cast_signed()).unwrap().strftime("%d %H:%M").to_string()
        };
        times.take(count).map(text).collect()
    }

    #[test]
    fn fixed_time_is_due_once_on_both_days_of_a_change_and_a_pace_is_kept() {
        assert_eq!(next("30 2 * * *", "2027-03-27T12:00Z", 2), ["28 01:00", "29 00:30"]);
        assert_eq!(next("30 2 * * *", "2027-10-30T12:00Z", 2), ["31 00:30", "01 01:30"]);
        assert_eq!(next("30 * * * *", "2027-03-28T00:00Z", 3), ["28 00:30", "28 01:30", "28 02:30"]);
        assert_eq!(next("30 * * * *", "2027-10-31T00:00Z", 3), ["31 00:30", "31 01:30", "31 02:30"]);
    }

    #[test]
    fn skipped_time_is_due_after_a_change_of_half_an_hour_or_at_midnight() {
        // 02:30 at UTC+11.
        assert_eq!(next_in("Australia/Lord_Howe", "15 2 * * *", "2027-10-02T00:00Z", 2), ["02 15:30", "03 15:15"]);
        // 01:00 at UTC-3.
        assert_eq!(next_in("America/Santiago", "0 0 * * *", "2027-09-04T12:00Z", 2), ["05 04:00", "06 03:00"]);
        assert_eq!(next_in("America/Santiago", "0 */24 * * *", "2027-09-04T12:00Z", 1), ["06 03:00"]);
    }

    /// The table in `docs/events.md`. 1 May 2027 is a Saturday.
    #[test]
    fn days_are_those_that_the_docs_name() {
        for (expression, days) in [
            ("0 0 1-2 * MON", &["01", "02", "03", "10"][..]),
            ("0 0 */2 * 1", &["01", "03", "05", "07", "09", "10"]),
            ("0 0 1-7 * +MON", &["03", "07"]),
            ("0 0 * * MON#1", &["03", "07"]),
            ("0 0 * * 0", &["02"]),
            ("0 0 * * 7", &["02"]),
            ("0 0 * * 2", &["04"]),
            ("0 0 * * 6L", &["29"]),
            ("0 0 * * 6#3", &["15"]),
            ("0 0 15W * *", &["14"]),
            ("0 0 LW * *", &["31"]),
            ("0 0 * * FRIL", &["28"]),
            ("5-59/15 22-23,0-2 * * FRI,SAT,SUN,MON", &["30"]),
        ] {
            let times = next_in("UTC", expression, "2027-04-30T12:00Z", days.len());
            assert_eq!(times.iter().map(|time| &time[..2]).collect::<Vec<_>>(), days, "{expression}");
        }
    }

    #[test]
    fn syntax_of_other_schedulers_is_refused() {
        let steps_and_ranges = ["0/5 * * * *", "5/15 * * * *", "0 22-2 * * *", "0 0 * * FRI-MON", "0 0 L-2 * *"];
        for expression in steps_and_ranges.into_iter().chain(["@every 5m", "CRON_TZ=UTC 0 0 * * *"]) {
            assert!(Cron::new(expression, "UTC").is_err(), "{expression}");
        }
    }

    /// A job begins a moment after its time, and an outage may end within the repeated hour.
    #[test]
    fn fixed_time_is_not_due_again_from_within_the_repeated_hour() {
        for after in ["2027-10-31T00:30:00.250Z", "2027-10-31T00:59:59Z", "2027-10-31T01:10Z"] {
            assert_eq!(next("30 2 * * *", after, 1), ["01 01:30"], "{after}");
        }
    }
}
