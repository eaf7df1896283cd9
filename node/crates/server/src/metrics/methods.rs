//! Call metrics broken down by method and caller.

use std::fmt::{self, Write as _};

use outpost_call::observe::stats::{CallStats, Exemplar, Locality};
use outpost_core::histogram::BOUNDS_US;
use outpost_proto::codes;

use super::page::{Labels, MetricDescriptor, MetricsEncoder};
use crate::NodeInfo;

const DURATION: &str = "outpost_method_call_duration_seconds";

/// Calls `write` for each series, passing its labels, its statistics and whether it is sampled.
fn with_call_stats<T>(node_info: &NodeInfo, write: impl FnOnce(&[(Labels<'_, 4>, bool, &CallStats)]) -> T) -> T {
    let modules: Vec<_> =
        node_info.modules().map(|module| (module.name.as_str(), module.observer.methods.all())).collect();
    let mut by_locality = Vec::new();
    for (module, series) in modules.iter().flat_map(|(module, all)| all.iter().map(move |series| (*module, series))) {
        by_locality.extend(series.by_locality().map(|(locality, stats)| {
            let labels = [
                ("module", module),
                ("method", &*series.method),
                ("from", &*series.from),
                ("route", locality.as_str()),
            ];
            (labels, locality == Locality::Direct, stats)
        }));
    }
    write(&by_locality)
}

pub(super) fn calls(page: &mut MetricsEncoder<'_>, node_info: &NodeInfo) -> fmt::Result {
    with_call_stats(node_info, |by_locality| {
        let values = by_locality.iter().flat_map(|&([module, method, from, route], is_sampled, stats)| {
            codes::NAMES.into_iter().zip(stats.codes.counts()).filter(|(_, count)| *count > 0).map(
                move |(code, count)| {
                    // Only successful direct calls are sampled. Errors are always counted exactly.
                    let estimated = if is_sampled && code == "OK" { "true" } else { "false" };
                    ([module, method, from, route, ("code", code), ("estimated", estimated)], count)
                },
            )
        });
        page.counter(
            MetricDescriptor(
                "method_calls",
                "Total number of completed calls that originated on this node, by method and caller.",
            ),
            values,
        )
    })
}

/// Writes the latency histograms directly as text, because prometheus-client does not support exemplars in collectors.
///
/// None of the label values need escaping.
pub(super) fn durations(page: &mut String, node_info: &NodeInfo, is_openmetrics: bool) -> fmt::Result {
    with_call_stats(node_info, |by_locality| {
        for (index, (labels, is_sampled, stats)) in
            by_locality.iter().filter(|it| !it.2.durations.is_empty()).enumerate()
        {
            if index == 0 {
                writeln!(page, "# HELP {DURATION} Latency of unary calls that originated on this node.")?;
                writeln!(page, "# TYPE {DURATION} histogram")?;
            }
            let labels: String = labels.iter().map(|(name, value)| format!("{name}=\"{value}\",")).collect();
            let labels = format!("{labels}estimated=\"{is_sampled}\"");
            let (counts, sum) = stats.durations.counts();
            let exemplars = stats.exemplars();
            let mut count = 0;
            for (bucket, own) in counts.into_iter().enumerate() {
                // Prometheus buckets are cumulative.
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
