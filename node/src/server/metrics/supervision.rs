//! Writes the metrics of supervision: restarts, problems, tasks, budgets and stalls.

use std::fmt;

use outpost_proto::admin::v1::SupervisedModule;
use prometheus_client::registry::Unit;

use super::page::{Description, Labels, Page};

pub(super) fn write(page: &mut Page<'_>, modules: &[SupervisedModule]) -> fmt::Result {
    page.counter(
        Description("module_restarts", "Restarts of a module on this node."),
        each(modules, |it| it.restarts),
    )?;
    let about =
        Description("module_consecutive_failures", "Failures of a module on this node since it was last healthy.");
    page.gauge(about, each(modules, |it| it.consecutive_failures))?;
    page.gauge(
        Description("module_calls_queued", "Calls that wait for room in the module's budget."),
        each(modules, |it| it.queued),
    )?;
    page.counter(
        Description("module_calls_rejected", "Calls that were refused for the module's budget, or in an overload."),
        modules.iter().flat_map(|it| {
            [("over-budget", it.rejected), ("overloaded", it.shed)]
                .map(|(reason, calls)| ([("module", &*it.name), ("reason", reason)], calls))
        }),
    )?;

    let stored =
        modules.iter().filter(|it| it.store_us > 0).map(|it| ([("module", &*it.name)], it.store_us as f64 / 1e6));
    page.seconds(
        Description("module_store_wait", "The time that a module has waited for the store of its entities."),
        stored,
    )?;

    let problems = modules.iter().flat_map(|module| {
        module.problems.iter().map(|problem| ([("module", &*module.name), ("kind", &*problem.kind)], problem))
    });
    let about = Description("module_problems", "Shards of a module that have a problem now, by its kind.");
    page.gauge(about, problems.clone().map(|(labels, problem)| (labels, problem.shards)))?;
    let mut backlogs = Vec::new();
    for module in modules {
        for it in &module.backlogs {
            backlogs.push(([("module", &*module.name), ("kind", &*it.kind), ("target", &*it.target)], it));
        }
    }
    let about =
        Description("deliveries_pending", "Events, one-way calls, reminders and jobs that are due and not delivered.");
    page.gauge(about, backlogs.iter().map(|(labels, backlog)| (*labels, backlog.waiting)))?;
    let about = Description("deliveries_dead_letters", "Deliveries that wait for an operator.");
    page.gauge(about, backlogs.iter().map(|(labels, backlog)| (*labels, backlog.dead_letters)))?;
    let about =
        Description("deliveries_lag", "How long the oldest delivery has been due or failing, without dead letters.");
    let lags = backlogs.iter().map(|(labels, backlog)| (*labels, backlog.lag_ms.unwrap_or_default() as f64 / 1000.0));
    page.gauge_in(Unit::Seconds, about, lags)?;
    let about = Description("module_problem_failures", "Failures that have begun or prolonged a problem.");
    page.counter(about, problems.map(|(labels, problem)| (labels, problem.failures)))?;

    let about =
        Description("module_checkpoint_age", "The time since the last good checkpoint of a module's oldest shard.");
    let ages = modules.iter().filter_map(|it| Some(([("module", &*it.name)], it.checkpoint_age_ms? as f64 / 1e3)));
    page.gauge_in(Unit::Seconds, about, ages)?;

    let tasks = modules
        .iter()
        .flat_map(|it| it.tasks.iter().map(|task| ([("module", &*it.name), ("task", &*task.name)], task)));
    page.gauge(
        Description("task_state", "1 for a task of a module, by its state."),
        tasks.clone().map(|([module, name], task)| ([module, name, ("state", &*task.state)], 1_u64)),
    )?;
    page.counter(
        Description("task_restarts", "Restarts of a task."),
        tasks.clone().map(|(labels, task)| (labels, task.restarts)),
    )?;
    let about = Description("task_failures", "Runs of a task that ended in an error or a panic.");
    page.counter(about, tasks.map(|(labels, task)| (labels, task.failures)))?;

    let stalls = modules
        .iter()
        .flat_map(|it| it.stalls.iter().map(|stall| ([("module", &*it.name), ("source", &*stall.source)], stall)));
    let about = Description("module_stalls", "How often a method or task held a shared thread for too long.");
    page.counter(about, stalls.clone().map(|(labels, stall)| (labels, stall.count)))?;
    let about = Description("module_stalled", "How long those stalls took together.");
    page.seconds(about, stalls.map(|(labels, stall)| (labels, stall.total_ms as f64 / 1e3)))
}

/// Returns one value for each module.
fn each(
    modules: &[SupervisedModule],
    value: fn(&SupervisedModule) -> u64,
) -> impl Iterator<Item = (Labels<'_, 1>, u64)> {
    modules.iter().map(move |module| ([("module", &*module.name)], value(module)))
}
