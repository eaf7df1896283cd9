//! Writes the metrics by method and caller.

use std::fmt::{self, Write as _};

use outpost_proto::codes;

use super::page::{Description, Labels, Page};
use crate::{
    observe::{
        counters::BOUNDS_US,
        stats::{Exemplar, Locality, Stats},
    },
    server::Facts,
};

const DURATION: &str = "outpost_method_call_duration_seconds";

/// Runs `write` on each tally, with its labels.
fn with_tallies<T>(facts: &Facts, write: impl FnOnce(&[(Labels<'_, 4>, bool, &Stats)]) -> T) -> T {
    let modules: Vec<_> = facts.modules().map(|module| (module.name.as_str(), module.observer.methods.all())).collect();
    let mut tallies = Vec::new();
    for (module, series) in modules.iter().flat_map(|(module, all)| all.iter().map(move |series| (*module, series))) {
        tallies.extend(series.tallies().map(|(locality, tally)| {
            let labels = [
                ("module", module),
                ("method", &*series.method),
                ("from", &*series.from),
                ("route", locality.as_str()),
            ];
            (labels, locality == Locality::Direct, tally)
        }));
    }
    write(&tallies)
}

pub(super) fn calls(page: &mut Page<'_>, facts: &Facts) -> fmt::Result {
    with_tallies(facts, |tallies| {
        let values = tallies.iter().flat_map(|&([module, method, from, route], is_sampled, tally)| {
            codes::NAMES.into_iter().zip(tally.codes.counts()).filter(|(_, count)| *count > 0).map(
                move |(code, count)| {
                    let estimated = if is_sampled && code == "OK" { "true" } else { "false" };
                    ([module, method, from, route, ("code", code), ("estimated", estimated)], count)
                },
            )
        });
        page.counter(Description("method_calls", "Calls that began on this node, and have ended."), values)
    })
}

/// Writes the histograms as text, since prometheus-client lets no collector make an exemplar. No label needs an escape.
pub(super) fn durations(page: &mut String, facts: &Facts, is_openmetrics: bool) -> fmt::Result {
    with_tallies(facts, |tallies| {
        for (index, (labels, is_sampled, tally)) in tallies.iter().filter(|it| !it.2.durations.is_empty()).enumerate() {
            if index == 0 {
                writeln!(page, "# HELP {DURATION} How long unary calls took that began on this node.")?;
                writeln!(page, "# TYPE {DURATION} histogram")?;
            }
            let labels: String = labels.iter().map(|(name, value)| format!("{name}=\"{value}\",")).collect();
            let labels = format!("{labels}estimated=\"{is_sampled}\"");
            let (counts, sum) = tally.durations.counts();
            let exemplars = tally.exemplars();
            let mut count = 0;
            for (bucket, own) in counts.into_iter().enumerate() {
                count += own;
                let bound = BOUNDS_US.get(bucket).map_or("+Inf".to_owned(), |us| format!("{:?}", *us as f64 / 1e6));
                write!(page, "{DURATION}_bucket{{{labels},le=\"{bound}\"}} {count}")?;
                if is_openmetrics && let Some(Exemplar { trace, took, at }) = exemplars.get(&bucket) {
                    write!(page, " # {{trace_id=\"{trace}\"}} {} {}", took.as_secs_f64(), super::seconds(*at))?;
                }
                page.push('\n');
            }
            writeln!(page, "{DURATION}_sum{{{labels}}} {}\n{DURATION}_count{{{labels}}} {count}", sum.as_secs_f64())?;
        }
        Ok(())
    })
}
