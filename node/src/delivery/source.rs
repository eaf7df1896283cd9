//! Runs a source of deliveries as a task of its module, and reports its problems.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use outpost_proto::admin::v1::{Backlog, change_deliveries_request::Action};
use tokio::time::sleep;

use super::attempt::Engine;
use crate::{
    host::{
        deliveries::{DeliverySource, Selection},
        inbox::OrderResult,
    },
    module::RestartPolicy,
    supervision::Problem,
};

/// The longest time until `outpost status` shows a problem.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// A longer lag is a problem, in milliseconds.
const MAX_LAG_MS: u64 = 60_000;
/// The start of the error for a method that the program lacks. Waiting does not help, so it is a problem at once.
pub(super) const NO_METHOD: &str = "this version of the program has no method";

/// Events, reminders, or one job.
#[async_trait::async_trait]
pub(super) trait Source: DeliverySource + 'static {
    /// Makes an attempt of whatever is due, until the module moves or stops.
    async fn deliver(self: Arc<Self>);

    /// Carries out an operator's order.
    async fn change(self: Arc<Self>, selection: Selection, action: Action) -> OrderResult;
}

impl Engine {
    /// Runs a source whenever the instance serves.
    pub(super) fn supervise<S: Source>(&self, name: &'static str, source: Arc<S>) {
        let weak = Arc::downgrade(&source);
        self.context.ownership.deliveries().add(weak);
        let source: Arc<dyn Source> = source;
        let engine = self.clone();
        self.context.supervise(name, RestartPolicy::Always, move || engine.clone().serve(Arc::clone(&source)).map(Ok));
    }

    async fn serve(self, source: Arc<dyn Source>) {
        let orders = source
            .orders()
            .serve(|(selection, action)| Arc::clone(&source).change(selection, action).inspect(|_| self.report()));
        tokio::select! {
            () = Arc::clone(&source).deliver() => {}
            () = orders => {}
            () = self.keep_reporting() => {}
        }
    }

    async fn keep_reporting(&self) {
        loop {
            self.report();
            sleep(REPORT_INTERVAL).await;
        }
    }

    /// Reports the problems of all sources of the instance, since a shard has one line for each kind of problem.
    fn report(&self) {
        let supervisor = self.context.tasks.supervisor();
        let shard = self.context.module();
        let module = shard.module();
        let backlogs = self.context.ownership.deliveries().backlogs();

        match backlogs.iter().find(|backlog| backlog.dead_letters > 0) {
            Some(backlog) => {
                let subject = subject(backlog);
                let text = format!("{subject} have dead letters; see `outpost delivery list {module} --dead-letters`");
                supervisor.problem_begins(Problem::DeadLetters, shard, &text);
            }
            None => supervisor.problem_ends(Problem::DeadLetters, shard),
        }
        match backlogs.iter().find(|backlog| self.is_late(backlog)) {
            Some(backlog) => {
                let error = if backlog.error.is_empty() { "the receiver is slow" } else { &backlog.error };
                let text = format!("{} are late (see `outpost delivery list {module}`): {error}", subject(backlog));
                supervisor.problem_begins(Problem::Backlog, shard, &text);
            }
            None => supervisor.problem_ends(Problem::Backlog, shard),
        }
    }

    fn is_late(&self, backlog: &Backlog) -> bool {
        backlog.lag_ms > Some(MAX_LAG_MS)
            || backlog.waiting > self.policy.max_backlog / 2
            || backlog.error.starts_with(NO_METHOD)
    }
}

fn subject(Backlog { kind, target, .. }: &Backlog) -> String {
    match kind.as_str() {
        "call" => format!("events and calls for `{target}`"),
        "job" => format!("runs of job `{target}`"),
        _ => "reminders".to_owned(),
    }
}
