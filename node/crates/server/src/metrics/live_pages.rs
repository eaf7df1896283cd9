//! Metrics for live pages.

use std::fmt;

use outpost_proto::admin::v1::{LiveRoute, SupervisedModule};

use super::page::{Labels, MetricDescriptor, MetricsEncoder};

pub(super) fn write(page: &mut MetricsEncoder<'_>, modules: &[SupervisedModule]) -> fmt::Result {
    page.gauge(MetricDescriptor("live_pages", "Number of open live pages."), each(modules, |it| it.open_pages))?;
    page.counter(
        MetricDescriptor("live_renders", "Total number of renders for open live pages."),
        each(modules, |it| it.renders),
    )?;
    page.counter(
        MetricDescriptor(
            "live_render_failures",
            "Total number of renders that failed with a server error or timed out.",
        ),
        each(modules, |it| it.failures),
    )
}

/// Returns one labeled sample per route.
fn each(modules: &[SupervisedModule], value: fn(&LiveRoute) -> u64) -> impl Iterator<Item = (Labels<'_, 2>, u64)> {
    modules.iter().flat_map(move |module| {
        module.live_routes.iter().map(move |it| ([("module", &*module.name), ("route", &*it.route)], value(it)))
    })
}
