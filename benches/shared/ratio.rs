//! Collects the rounds of a measurement, and prints comparisons as rows of a Markdown table.

use std::fmt::Display;

use outpost_tests::measure::median;

/// The target for a result.
#[derive(Clone, Copy)]
pub(crate) enum Target {
    AtLeast(f64),
    AtMost(f64),
    /// The result is only shown for reference.
    None,
}

/// The result of each round of a measurement.
pub(crate) struct Series {
    label: &'static str,
    unit: &'static str,
    values: Vec<f64>,
}

impl Series {
    pub(crate) fn new(label: &'static str, unit: &'static str) -> Self {
        Self { label, unit, values: Vec::new() }
    }

    pub(crate) fn push(&mut self, value: f64) {
        self.values.push(value);
    }

    pub(crate) fn median(&self) -> f64 {
        median(self.values.iter().copied())
    }

    pub(crate) fn describe(&self) -> String {
        let value = self.median();
        let decimals = if value < 100.0 { 2 } else { 0 };
        format!("{value:.decimals$} {} ({})", self.unit, self.label)
    }
}

/// Prints the median of the rounds' ratios, which is less affected by drift than the ratio of the medians.
pub(crate) fn print_ratio(group: impl Display, work: &str, measured: &Series, baseline: &Series, target: Target) {
    let mut ratios: Vec<f64> = measured.values.iter().zip(&baseline.values).map(|(one, other)| one / other).collect();
    ratios.sort_by(f64::total_cmp);
    let ratio = median(ratios.iter().copied());
    let range = match ratios[..] {
        [lowest, .., highest] => format!(" ({lowest:.2} to {highest:.2})"),
        _ => String::new(),
    };
    let outcome = match target {
        Target::AtLeast(limit) => format!("at least {limit} | {}", verdict(ratio >= limit)),
        Target::AtMost(limit) => format!("at most {limit} | {}", verdict(ratio <= limit)),
        Target::None => "- | -".to_owned(),
    };
    println!(
        "| {group} | {work} | {} | {} | {ratio:.3}{range} | {outcome} |",
        measured.describe(),
        baseline.describe()
    );
}

/// Prints a result that has no baseline.
pub(crate) fn print_value(group: impl Display, work: &str, measured: &str, target: &str, result: &str) {
    println!("| {group} | {work} | {measured} | - | - | {target} | {result} |");
}

pub(crate) fn verdict(is_met: bool) -> &'static str {
    if is_met { "met" } else { "**missed**" }
}
