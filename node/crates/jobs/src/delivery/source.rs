//! Runs delivery sources as supervised tasks and reports their problems in `outpost status`.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use outpost_call::host::{
    deliveries::{DeliverySelector, DeliverySource},
    inbox::CommandResult,
};
use outpost_module::{RestartPolicy, supervision::Problem};
use outpost_proto::{
    admin::v1::{Backlog, change_deliveries_request::Action},
    delivery::{ALL_DELIVERIES, DeliveryKind},
};
use tokio::time::sleep;

use super::engine::DeliveryEngine;

/// Interval between updates to the problems shown in `outpost status`.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// A backlog is reported as a problem once its delivery lag exceeds this many milliseconds.
pub(crate) const MAX_LAG_MS: u64 = 60_000;
/// Prefix of the error reported when the target method doesn't exist.
///
/// Retrying won't help in this case, so the error is reported as a problem immediately.
pub const MISSING_METHOD_PREFIX: &str = "this version of the application does not implement method";

pub(crate) const CRASH_SUSPECTS_MESSAGE: &str =
    "deliveries that were interrupted by several crashes are retried one at a time";

/// A source of deliveries that runs as a supervised task: an outbox or a shard's reminders.
#[async_trait::async_trait]
pub trait SupervisedSource: DeliverySource + 'static {
    /// Attempts deliveries as they become due, until the module is moved or stopped.
    async fn deliver(self: Arc<Self>);

    /// Returns immediately if the source has pending deliveries, and otherwise waits until it may have received some.
    async fn wait_for_work(&self);

    /// Applies an operator command to the deliveries that match `selection`.
    async fn change(self: Arc<Self>, selection: DeliverySelector, action: Action) -> CommandResult;
}

impl DeliveryEngine {
    /// Registers `source` and runs it as a supervised task while the instance is serving.
    pub fn supervise<S: SupervisedSource>(&self, name: &'static str, source: Arc<S>) {
        // Register a weak reference, because the source holds the context that owns the registry.
        let weak = Arc::downgrade(&source);
        self.context.ownership.deliveries().add(weak);
        let source: Arc<dyn SupervisedSource> = source;
        let engine = self.clone();
        self.context
            .supervise_fenced(name, RestartPolicy::Always, move || engine.clone().serve(Arc::clone(&source)).map(Ok));
    }

    async fn serve(self, source: Arc<dyn SupervisedSource>) {
        let commands = source.commands().serve(|(selection, action)| {
            Arc::clone(&source).change(selection, action).inspect(|_| {
                self.report();
            })
        });
        tokio::select! {
            () = Arc::clone(&source).deliver() => {}
            () = commands => {}
            () = self.report_loop(&*source) => {}
        }
    }

    async fn report_loop(&self, source: &dyn SupervisedSource) {
        loop {
            let has_problem = self.report();
            // A node can have hundreds of sources, so those that have nothing to report should not wake up.
            if !has_problem {
                source.wait_for_work().await;
            }
            sleep(REPORT_INTERVAL).await;
        }
    }

    /// Updates the delivery problems reported for this instance, and returns `true` if there are any.
    ///
    /// This considers all of the instance's sources together, because a shard reports at most one problem of each kind.
    fn report(&self) -> bool {
        let supervisor = self.context.tasks.supervisor();
        let shard = self.context.module();
        let module = shard.module();
        let backlogs = self.context.ownership.deliveries().backlogs();

        let dead_lettered = backlogs.iter().find(|backlog| backlog.dead_letters > 0);
        match dead_lettered {
            Some(backlog) => {
                let subject = subject(backlog);
                let text = format!(
                    "some {subject} were dead-lettered; run `outpost job list --module {module} --state dead-letter` for details"
                );
                supervisor.report_problem(Problem::DeadLetters, shard, &text);
            }
            None => supervisor.resolve_problem(Problem::DeadLetters, shard),
        }
        let late = backlogs.iter().find(|backlog| self.is_late(backlog));
        match late {
            Some(backlog) => {
                let subject = subject(backlog);
                let cause = self.cause_of_delay(backlog);
                let is_call = backlog.kind == DeliveryKind::Call.as_str();
                let owner = if is_call { String::new() } else { format!(" --module {module}") };
                let text = format!("{subject} are delayed (see `outpost job list{owner}`): {cause}");
                supervisor.report_problem(Problem::Backlog, shard, &text);
            }
            None => supervisor.resolve_problem(Problem::Backlog, shard),
        }
        dead_lettered.is_some() || late.is_some()
    }

    fn cause_of_delay(&self, backlog: &Backlog) -> String {
        if self.context.is_paused(ALL_DELIVERIES) {
            return "all deliveries are paused".to_owned();
        }
        let mut methods = backlog.methods.iter();
        if let Some(paused) = methods.find(|calls| calls.pending > 0 && self.context.is_paused(&calls.method)) {
            return format!("`{}` is paused", paused.method.trim_start_matches('/'));
        }
        if self.policy.is_running_crash_suspect() {
            return CRASH_SUSPECTS_MESSAGE.to_owned();
        }
        if backlog.error.is_empty() { "the receiver is not keeping up".to_owned() } else { backlog.error.clone() }
    }

    fn is_late(&self, backlog: &Backlog) -> bool {
        backlog.lag_ms > Some(MAX_LAG_MS)
            || backlog.waiting > self.policy.max_backlog / 2
            || backlog.error.starts_with(MISSING_METHOD_PREFIX)
    }
}

fn subject(Backlog { kind, target, .. }: &Backlog) -> String {
    match kind.as_str() {
        "call" => format!("events and calls for `{target}`"),
        _ => "reminders".to_owned(),
    }
}
