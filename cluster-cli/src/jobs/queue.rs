//! Combines the pending calls to a method from all of its senders.

use std::collections::{BTreeMap, BTreeSet};

use outpost_proto::{
    admin::v1::{MethodBacklog, PausedMethod},
    delivery::ALL_DELIVERIES,
};
use serde::Serialize;

use super::summary::{ModuleBacklog, lag};
use crate::text::dash;

/// The pending calls to one method in the whole cluster.
#[derive(Debug, Serialize)]
pub(crate) struct MethodQueue {
    #[serde(flatten)]
    pub(crate) calls: MethodBacklog,
    /// Number of pending calls that are not running, throttled or dead-lettered.
    waiting: u64,
    /// Names of the modules that hold the pending calls.
    pub(super) senders: BTreeSet<String>,
    pub(super) paused: Option<PausedMethod>,
    /// Whether the method is held back because all deliveries are paused.
    pub(super) all_paused: bool,
}

impl MethodQueue {
    pub(super) const HEADERS: [&str; 8] =
        ["METHOD", "STATE", "WAITING", "RUNNING", "THROTTLED", "DEAD-LETTERS", "LAG", "ERROR"];

    /// Returns a queue for each method that has a backlog or is paused, sorted by path.
    pub(super) fn all(backlogs: &[ModuleBacklog], paused: &[PausedMethod]) -> Vec<Self> {
        let mut parts = Vec::new();
        let mut senders: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
        for ModuleBacklog { module, backlog } in backlogs {
            for calls in &backlog.methods {
                parts.push(calls.clone());
                if calls.pending > 0 {
                    senders.entry(&calls.method).or_default().insert(module.clone());
                }
            }
        }
        for pause in paused {
            parts.push(MethodBacklog { method: pause.method.clone(), ..MethodBacklog::default() });
        }
        let queues = MethodBacklog::merged(parts).into_iter().map(|calls| Self {
            waiting: calls.waiting(),
            senders: senders.remove(calls.method.as_str()).unwrap_or_default(),
            paused: paused.iter().find(|pause| pause.method == calls.method).cloned(),
            all_paused: paused.iter().any(|pause| pause.method == ALL_DELIVERIES),
            calls,
        });
        queues.collect()
    }

    /// Returns the method's name as it is written on the command line.
    pub(super) fn name(&self) -> &str {
        self.calls.method.trim_start_matches('/')
    }

    pub(super) fn row(&self) -> [String; 8] {
        [
            self.name().to_owned(),
            if self.paused.is_some() || self.all_paused { "paused" } else { "active" }.to_owned(),
            self.waiting.to_string(),
            self.calls.running.to_string(),
            self.calls.throttled.to_string(),
            self.calls.dead_letters.to_string(),
            lag(self.calls.lag_ms),
            dash(&self.calls.error),
        ]
    }
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::Backlog;

    use super::*;

    fn sent_by(module: &str, calls: MethodBacklog) -> ModuleBacklog {
        let methods = vec![MethodBacklog { method: "/shop.v1.Mail/Send".to_owned(), ..calls }];
        ModuleBacklog { module: module.to_owned(), backlog: Backlog { methods, ..Backlog::default() } }
    }

    #[test]
    fn calls_from_all_senders_share_one_row() {
        let busy = MethodBacklog { pending: 10, running: 1, throttled: 2, ..MethodBacklog::default() };
        let failing = MethodBacklog { pending: 4, dead_letters: 3, error: "down".to_owned(), ..Default::default() };
        let backlogs = [sent_by("cart", busy), sent_by("idle", MethodBacklog::default()), sent_by("orders", failing)];
        let paused = PausedMethod { method: "/shop.v1.Old/Gone".to_owned(), ..PausedMethod::default() };
        let queues = MethodQueue::all(&backlogs, &[paused]);
        assert_eq!(queues[0].row(), ["shop.v1.Mail/Send", "active", "8", "1", "2", "3", "-", "down"]);
        assert_eq!(Vec::from_iter(&queues[0].senders), ["cart", "orders"]);
        assert_eq!(queues[1].row(), ["shop.v1.Old/Gone", "paused", "0", "0", "0", "0", "-", "-"]);
    }
}
