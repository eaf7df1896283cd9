//! Excuses known violations, each for a reason and until a day. The list of exceptions may only shrink.

use std::{fmt, str::FromStr};

use serde::Deserialize;
use toml::value::{Date, Datetime};

use super::{Finding, Rules};

/// A day in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "toml::Value")]
pub(crate) struct Day(Date);

impl FromStr for Day {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let date = text.parse::<Datetime>().ok().and_then(|time| time.date);
        date.map(Self).ok_or_else(|| format!("`{text}` is no day; write it like 2030-12-31"))
    }
}

impl TryFrom<toml::Value> for Day {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        value.as_datetime().map_or_else(|| value.to_string(), Datetime::to_string).trim_matches('"').parse()
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Exception {
    rule: String,
    at: String,
    count: Option<usize>,
    reason: String,
    /// The last day on which the exception holds.
    until: Day,
}

impl Exception {
    fn covers(&self, rule: &str, at: &str, count: Option<usize>) -> bool {
        self.rule == rule && self.at == at && self.count >= count
    }

    fn fault(&self, violations: &[Finding], today: Day, earlier: Option<&Rules>) -> Option<Finding> {
        let Self { rule, at, count, reason, until } = self;
        let fault = |kind, problem: &str, remedy: &str| {
            Some(Finding::new(kind, at, format!("the exception from `{rule}` {problem}"), remedy))
        };
        let was_there = |old: &Self| old.covers(rule, at, *count) && old.until >= *until;
        match violations.iter().find(|it| it.rule == rule && it.at == *at) {
            None => fault("stale", "excuses nothing", "remove the [[exception]]"),
            Some(Finding { count: Some(now), .. }) if Some(*now) < *count => {
                fault("stale", "excuses more than there is", &format!("set its `count` to {now}"))
            }
            Some(violation) if *until < today => {
                fault("expired", &format!("ended on {until} ({reason})"), &violation.remedy)
            }
            Some(_) if reason.trim().is_empty() => {
                fault("reason", "has no reason", "say in `reason` why the violation stays")
            }
            Some(violation) if earlier.is_some_and(|earlier| !earlier.exception.iter().any(was_there)) => {
                fault("grown", "is new, wider or longer than before", &violation.remedy)
            }
            Some(_) => None,
        }
    }
}

impl Rules {
    pub(crate) fn exceptions(&self) -> usize {
        self.exception.len()
    }

    /// Returns the violations that no exception covers, and the faults of exceptions. An exception must be in the `earlier`
    /// rules too.
    pub(crate) fn findings(&self, violations: &[Finding], today: Day, earlier: Option<&Self>) -> Vec<Finding> {
        let is_new = |it: &&Finding| !self.exception.iter().any(|known| known.covers(it.rule, &it.at, it.count));
        let faults = self.exception.iter().filter_map(|exception| exception.fault(violations, today, earlier));
        violations.iter().filter(is_new).cloned().chain(faults).collect()
    }
}

/// Returns an exception for each violation, as TOML.
pub(crate) fn excuses(violations: &[Finding], until: Day) -> String {
    let excuse = |Finding { rule, at, count, .. }: &Finding| {
        let count = count.map(|count| format!("count = {count}\n")).unwrap_or_default();
        format!(
            "\n[[exception]]\nrule = \"{rule}\"\nat = \"{at}\"\n{count}reason = \"older than the rule\"\nuntil = {until}\n"
        )
    };
    violations.iter().map(excuse).collect()
}
