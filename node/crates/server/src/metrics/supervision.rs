//! Supervision metrics: restarts, problems, deliveries, tasks, budgets and stalls.

use std::fmt;

use outpost_placement::State;
use outpost_proto::admin::v1::{MethodBacklog, SupervisedModule};
use prometheus_client::registry::Unit;

use super::page::{Labels, MetricDescriptor, MetricsEncoder};

pub(super) fn write(page: &mut MetricsEncoder<'_>, modules: &[SupervisedModule]) -> fmt::Result {
    page.counter(
        MetricDescriptor("module_restarts", "Total number of times the module was restarted on this node."),
        each(modules, |it| it.restarts),
    )?;
    let descriptor = MetricDescriptor(
        "module_consecutive_failures",
        "Number of times the module has failed on this node since it was last healthy.",
    );
    page.gauge(descriptor, each(modules, |it| it.consecutive_failures))?;
    page.gauge(
        MetricDescriptor("module_calls_queued", "Number of calls queued because the module's budget is exhausted."),
        each(modules, |it| it.queued),
    )?;
    page.counter(
        MetricDescriptor(
            "module_calls_rejected",
            "Total number of calls rejected because the module was over budget or the node was overloaded.",
        ),
        modules.iter().flat_map(|it| {
            [("over-budget", it.rejected), ("overloaded", it.shed)]
                .map(|(reason, calls)| ([("module", &*it.name), ("reason", reason)], calls))
        }),
    )?;

    let stored =
        modules.iter().filter(|it| it.store_us > 0).map(|it| ([("module", &*it.name)], it.store_us as f64 / 1e6));
    page.seconds(
        MetricDescriptor(
            "module_store_wait",
            "Total time the module spent waiting for the store to load or save entities.",
        ),
        stored,
    )?;

    let problems = modules.iter().flat_map(|module| {
        module.problems.iter().map(|problem| ([("module", &*module.name), ("kind", &*problem.kind)], problem))
    });
    let descriptor = MetricDescriptor(
        "module_problems",
        "Number of the module's shards with an active problem, by kind. Run `outpost status` for details.",
    );
    page.gauge(descriptor, problems.clone().map(|(labels, problem)| (labels, problem.shards)))?;
    let mut backlogs = Vec::new();
    for module in modules {
        for it in &module.backlogs {
            backlogs.push(([("module", &*module.name), ("kind", &*it.kind), ("target", &*it.target)], it));
        }
    }
    let descriptor = MetricDescriptor(
        "deliveries_pending",
        "Number of events, one-way calls, reminders and jobs that are undelivered, including delayed calls and dead letters.",
    );
    page.gauge(descriptor, backlogs.iter().map(|(labels, backlog)| (*labels, backlog.waiting)))?;
    let descriptor = MetricDescriptor(
        "deliveries_dead_letters",
        "Number of dead-lettered deliveries, which are not retried automatically. See `outpost job list`.",
    );
    page.gauge(descriptor, backlogs.iter().map(|(labels, backlog)| (*labels, backlog.dead_letters)))?;
    let descriptor = MetricDescriptor(
        "deliveries_lag",
        "Time for which the oldest pending delivery has been overdue, excluding dead letters.",
    );
    let lags = backlogs.iter().map(|(labels, backlog)| (*labels, backlog.lag_ms.unwrap_or_default() as f64 / 1000.0));
    page.gauge_in(Unit::Seconds, descriptor, lags)?;
    write_methods(page, modules)?;
    let descriptor = MetricDescriptor(
        "module_problem_failures",
        "Total number of failures that caused or prolonged a module problem, by kind.",
    );
    page.counter(descriptor, problems.map(|(labels, problem)| (labels, problem.failures)))?;

    write_tasks_and_stalls(page, modules)
}

fn write_methods(page: &mut MetricsEncoder<'_>, modules: &[SupervisedModule]) -> fmt::Result {
    let mut methods = Vec::new();
    for module in modules {
        // A method can receive both calls and replies from one module, but must not produce duplicate series.
        let parts = module.backlogs.iter().flat_map(|backlog| backlog.methods.iter().cloned()).collect();
        methods.extend(MethodBacklog::merged(parts).into_iter().map(|calls| (&*module.name, calls)));
    }
    let mut samples = Vec::new();
    for (module, calls) in &methods {
        for (state, count) in [
            ("waiting", calls.waiting()),
            ("running", calls.running),
            ("throttled", calls.throttled),
            ("dead-letter", calls.dead_letters),
        ] {
            samples.push((
                [("module", *module), ("method", calls.method.trim_start_matches('/')), ("state", state)],
                count,
            ));
        }
    }
    let descriptor = MetricDescriptor(
        "deliveries_calls",
        "Number of unfinished events, one-way calls, replies and jobs, by receiving method and state.",
    );
    page.gauge(descriptor, samples)?;

    let descriptor = MetricDescriptor(
        "deliveries_interrupted",
        "Total number of attempts that were cut short by a move, a stop or a crash, by receiving method.",
    );
    let mut samples = Vec::new();
    for (module, calls) in &methods {
        samples.push(([("module", *module), ("method", calls.method.trim_start_matches('/'))], calls.interrupted));
    }
    page.counter(descriptor, samples)
}

pub(super) fn write_pauses(page: &mut MetricsEncoder<'_>, state: &State) -> fmt::Result {
    let descriptor = MetricDescriptor(
        "deliveries_paused",
        "Methods whose deliveries an operator has paused. The value is always 1.",
    );
    let methods = state.paused_methods.keys().map(|method| ([("method", method.trim_start_matches('/'))], 1_u64));
    page.gauge(descriptor, methods)
}

fn write_tasks_and_stalls(page: &mut MetricsEncoder<'_>, modules: &[SupervisedModule]) -> fmt::Result {
    let tasks = modules
        .iter()
        .flat_map(|it| it.tasks.iter().map(|task| ([("module", &*it.name), ("task", &*task.name)], task)));
    page.gauge(
        MetricDescriptor(
            "task_state",
            "State of each background task, given by the `state` label. The value is always 1.",
        ),
        tasks.clone().map(|([module, name], task)| ([module, name, ("state", &*task.state)], 1_u64)),
    )?;
    page.counter(
        MetricDescriptor("task_restarts", "Total number of times the background task was restarted."),
        tasks.clone().map(|(labels, task)| (labels, task.restarts)),
    )?;
    let descriptor =
        MetricDescriptor("task_failures", "Total number of times the background task returned an error or panicked.");
    page.counter(descriptor, tasks.map(|(labels, task)| (labels, task.failures)))?;

    let stalls = modules
        .iter()
        .flat_map(|it| it.stalls.iter().map(|stall| ([("module", &*it.name), ("source", &*stall.source)], stall)));
    let descriptor = MetricDescriptor(
        "module_stalls",
        "Total number of times a method or task blocked a shared worker thread for longer than \
         `supervision.stall_threshold`.",
    );
    page.counter(descriptor, stalls.clone().map(|(labels, stall)| (labels, stall.count)))?;
    let descriptor =
        MetricDescriptor("module_stalled", "Total time for which a method or task stalled shared worker threads.");
    page.seconds(descriptor, stalls.map(|(labels, stall)| (labels, stall.total_ms as f64 / 1e3)))
}

/// Returns one labeled sample per module.
fn each(
    modules: &[SupervisedModule],
    value: fn(&SupervisedModule) -> u64,
) -> impl Iterator<Item = (Labels<'_, 1>, u64)> {
    modules.iter().map(move |module| ([("module", &*module.name)], value(module)))
}
