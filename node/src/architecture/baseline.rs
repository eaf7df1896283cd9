//! Exceptions for known violations.
//!
//! Every exception needs a reason and an expiry date. The baseline works as a ratchet: exceptions can be removed or
//! narrowed, but not added or extended.

use std::{fmt, str::FromStr};

use serde::Deserialize;
use toml::value::{Date, Datetime};

use super::{ArchitectureRules, CheckFinding};

/// A calendar date in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "toml::Value")]
pub(crate) struct UtcDate(Date);

impl FromStr for UtcDate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let date = text.parse::<Datetime>().ok().and_then(|time| time.date);
        date.map(Self).ok_or_else(|| format!("invalid date `{text}`: expected YYYY-MM-DD, such as 2030-12-31"))
    }
}

impl TryFrom<toml::Value> for UtcDate {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        // Accept both a native TOML date and a quoted string.
        value.as_datetime().map_or_else(|| value.to_string(), Datetime::to_string).trim_matches('"').parse()
    }
}

impl fmt::Display for UtcDate {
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
    /// Last day on which the exception applies.
    until: UtcDate,
}

impl Exception {
    fn covers(&self, rule: &str, at: &str, count: Option<usize>) -> bool {
        // Rules without a numeric limit have no count on either side, and `None >= None` holds.
        self.rule == rule && self.at == at && self.count >= count
    }

    /// Returns a finding if this exception is stale, has expired, lacks a reason, or has grown since `earlier`.
    fn validate(
        &self,
        violations: &[CheckFinding],
        today: UtcDate,
        earlier: Option<&ArchitectureRules>,
    ) -> Option<CheckFinding> {
        let Self { rule, at, count, reason, until } = self;
        let finding = |kind, problem: &str, remedy: &str| {
            Some(CheckFinding::new(kind, at, format!("exception to rule `{rule}` {problem}"), remedy))
        };
        let existed_before = |old: &Self| old.covers(rule, at, *count) && old.until >= *until;
        match violations.iter().find(|it| it.rule == rule && it.at == *at) {
            None => finding("stale", "does not match any violation", "remove the `[[exception]]`"),
            Some(CheckFinding { count: Some(now), .. }) if Some(*now) < *count => {
                finding("stale", "allows a higher count than needed", &format!("set its `count` to {now}"))
            }
            Some(violation) if *until < today => {
                finding("expired", &format!("expired on {until} ({reason})"), &violation.remedy)
            }
            Some(_) if reason.trim().is_empty() => {
                finding("reason", "has an empty `reason`", "set `reason` to explain why the violation is allowed")
            }
            Some(violation) if earlier.is_some_and(|earlier| !earlier.exception.iter().any(existed_before)) => {
                finding("grown", "was added or extended since the earlier rules file", &violation.remedy)
            }
            Some(_) => None,
        }
    }
}

impl ArchitectureRules {
    pub(crate) fn exception_count(&self) -> usize {
        self.exception.len()
    }

    /// Returns the violations that are not covered by an exception, followed by any invalid exceptions.
    ///
    /// If `earlier` is given, every exception must also be covered by an exception in those rules.
    pub(crate) fn findings(
        &self,
        violations: &[CheckFinding],
        today: UtcDate,
        earlier: Option<&Self>,
    ) -> Vec<CheckFinding> {
        let is_new = |it: &&CheckFinding| !self.exception.iter().any(|known| known.covers(it.rule, &it.at, it.count));
        let faults = self.exception.iter().filter_map(|exception| exception.validate(violations, today, earlier));
        violations.iter().filter(is_new).cloned().chain(faults).collect()
    }
}

/// Renders an `[[exception]]` table for each violation.
pub(crate) fn render_exceptions(violations: &[CheckFinding], until: UtcDate) -> String {
    let render = |CheckFinding { rule, at, count, .. }: &CheckFinding| {
        let count = count.map(|count| format!("count = {count}\n")).unwrap_or_default();
        format!(
            "\n[[exception]]\nrule = \"{rule}\"\nat = \"{at}\"\n{count}reason = \"predates the rule\"\nuntil = \
             {until}\n"
        )
    };
    violations.iter().map(render).collect()
}
