//! Determines the progress and outcome of a move from cluster views and events.

use outpost_proto::admin::v1::{Cluster, ClusterModule, Event, MoveStatus};

use super::{WaitProgress, problem_suffix};
use crate::{
    status::printable,
    text::{bytes, epoch_suffix},
};

/// Returns the progress of the move with the given ID.
///
/// [`WaitProgress::Done`] only means that the move has finished. Use [`move_outcome`] to find out whether it succeeded.
pub(super) fn on_cluster(cluster: &Cluster, module: &str, to: &str, id: u64) -> WaitProgress {
    let Some(module) = cluster.module(module) else {
        return WaitProgress::Failed(format!("module `{module}` no longer exists"));
    };
    // The target is only listed as a host once the placement log has made it the owner.
    let owner = module.hosts.iter().find(|host| host.node == to);
    match (&module.active_move, owner) {
        // A module has at most one active move, so a different ID means that ours has finished.
        (Some(movement), _) if movement.id != id => WaitProgress::Done,
        (_, Some(owner)) if owner.state == "failed" => {
            WaitProgress::Failed(format!("the module failed on {to} after the handover{}", problem_suffix(module)))
        }
        (Some(movement), _) => WaitProgress::Step { phase: movement.phase.clone(), text: phase(movement, module) },
        // The move has finished but the target is not serving yet, either because its status report is late or because
        // a failover is in progress.
        (None, Some(owner)) if owner.state != "serving" => {
            let movement = MoveStatus { phase: "activating".to_owned(), to: to.to_owned(), ..MoveStatus::default() };
            WaitProgress::Step { text: phase(&movement, module), phase: movement.phase }
        }
        (None, _) => WaitProgress::Done,
    }
}

/// Returns the progress of moving all of a module's shards to the node `to`.
pub(super) fn shard_progress(cluster: &Cluster, module: &str, to: &str) -> WaitProgress {
    let Some(module) = cluster.module(module) else {
        return WaitProgress::Failed(format!("module `{module}` no longer exists"));
    };
    let on_target = module.shards_on(to).count();
    let all = module.shards.len();
    let text = format!("{on_target} of {all} shards are on {to}");
    match module.shards.iter().any(|shard| shard.moving_to == to) {
        true => WaitProgress::Pending(text),
        false if on_target == all => WaitProgress::Done,
        false => WaitProgress::Failed(format!("only {text}; see `outpost module describe {}`", module.name)),
    }
}

/// Describes the current phase of a move, such as `copying 12.3 MiB` or `activating on node-2 (epoch 3)`.
pub(crate) fn phase(movement: &MoveStatus, module: &ClusterModule) -> String {
    let has_state = movement.bytes > 0;
    let size = bytes(movement.bytes);
    let text = match movement.phase.as_str() {
        "starting" => format!("starting on {}", movement.to),
        "copying" if has_state => format!("copying {size}"),
        "draining" => format!("draining on {}", movement.from),
        "sealed" if has_state => format!("sealed: callers are waiting, {size} of state copied"),
        "sealed" => "sealed: callers are waiting".to_owned(),
        "activating" => format!("activating on {}{}", movement.to, epoch_suffix(module)),
        other => other.to_owned(),
    };
    printable(&text)
}

/// The outcome of a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MoveOutcome {
    Moved(FinishedMove),
    /// The move was cancelled or superseded by another change.
    Interrupted {
        /// The reported outcome: "aborted", "failed-over" or "replicated".
        outcome: &'static str,
        reason: String,
    },
    /// The outcome could not be determined, because nodes only retain recent events.
    Unknown,
}

/// Details of a successful move, taken from the cluster log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FinishedMove {
    /// Text of the `moved` event.
    pub(crate) text: String,
    /// Milliseconds from the start of the move until the target was serving, according to the clocks of the nodes that
    /// reported those events. This is `None` if the start event is no longer retained.
    pub(crate) took_ms: Option<u64>,
}

// These methods parse the text of the `moved` event, and must be kept in sync with the placement crate's wording.
impl FinishedMove {
    /// Returns how long callers were blocked during the move.
    pub(crate) fn waited(&self) -> Option<&str> {
        let (_, rest) = self.text.split_once("calls waited for ")?;
        // The duration may be followed by "; " and a note about lost state, or by ": " and the cancelled calls.
        rest.split([';', ':']).next()
    }

    /// Returns a summary of the calls and streams that the move cancelled, such as `1 call was cancelled`.
    pub(crate) fn cancelled_calls(&self) -> Option<&str> {
        cancelled_calls(&self.text)
    }

    /// Returns the size of the transferred state, if any.
    pub(crate) fn state(&self) -> Option<&str> {
        let (before, _) = self.text.split_once(" of state")?;
        before.rsplit_once(", with ").map(|(_, size)| size)
    }
}

/// Extracts the summary of cancelled calls from the text of a `moved` event.
pub(crate) fn cancelled_calls(text: &str) -> Option<&str> {
    text.split_once("calls waited for ")?.1.split_once(": ").map(|(_, summary)| summary)
}

/// Determines the outcome of the move with the given ID from the events recorded since it started.
pub(crate) fn move_outcome(events: &[Event], module: &str, id: u64) -> MoveOutcome {
    let interrupted = |outcome, event: &Event| {
        let author = if event.author.is_empty() { String::new() } else { format!(" (by {})", event.author) };
        MoveOutcome::Interrupted { outcome, reason: format!("{}{author}", event.text) }
    };
    let mut started_ms: Option<u64> = None;
    for event in events.iter().filter(|event| event.module == module && event.index >= id) {
        match event.kind.as_str() {
            "move-started" if event.index == id => started_ms = Some(event.at_ms),
            "move-aborted" => return interrupted("aborted", event),
            "moved" => {
                let took_ms = started_ms.map(|started_ms| event.at_ms.saturating_sub(started_ms));
                return MoveOutcome::Moved(FinishedMove { text: event.text.clone(), took_ms });
            }
            "assigned" => return interrupted("failed-over", event),
            "replicated" => return interrupted("replicated", event),
            // A later move has started, so the event that ended this one is no longer retained.
            "move-started" => return MoveOutcome::Unknown,
            _ => {}
        }
    }
    MoveOutcome::Unknown
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::ModuleHost;

    use super::*;

    fn moving(id: u64, phase: &str, bytes: u64) -> Option<MoveStatus> {
        Some(MoveStatus {
            id,
            phase: phase.to_owned(),
            bytes,
            from: "node-1".to_owned(),
            to: "node-2".to_owned(),
            ..MoveStatus::default()
        })
    }

    fn view(movement: Option<MoveStatus>, epoch: u64, node: &str, state: &str) -> Cluster {
        let host = ModuleHost { node: node.to_owned(), state: state.to_owned(), error: "no database".to_owned() };
        let cart = ClusterModule {
            name: "cart".to_owned(),
            state_class: "durable".to_owned(),
            epoch,
            active_move: movement,
            hosts: vec![host],
            ..ClusterModule::default()
        };
        Cluster { modules: vec![cart], ..Cluster::default() }
    }

    fn progress(cluster: &Cluster) -> WaitProgress {
        on_cluster(cluster, "cart", "node-2", 7)
    }

    #[test]
    fn move_progress_shows_each_phase() {
        let mib = 1024 * 1024;
        for (phase, size, epoch, (node, state), text) in [
            ("starting", 0, 2, ("node-1", "serving"), "starting on node-2"),
            ("copying", 0, 2, ("node-1", "serving"), "copying"),
            ("copying", 123 * mib / 10, 2, ("node-1", "serving"), "copying 12.3 MiB"),
            ("draining", 64 * mib, 2, ("node-1", "serving"), "draining on node-1"),
            ("sealed", 64 * mib, 2, ("node-1", "draining"), "sealed: callers are waiting, 64.0 MiB of state copied"),
            ("activating", 64 * mib, 3, ("node-2", "starting"), "activating on node-2 (epoch 3)"),
            ("future-phase", 0, 2, ("node-1", "serving"), "future-phase"),
        ] {
            let step = WaitProgress::Step { phase: phase.to_owned(), text: text.to_owned() };
            assert_eq!(progress(&view(moving(7, phase, size), epoch, node, state)), step);
        }
        assert_eq!(progress(&view(None, 3, "node-2", "serving")), WaitProgress::Done);
    }

    #[test]
    fn stateless_move_is_pending_until_target_is_serving() {
        let text = "activating on node-2 (epoch 3)".to_owned();
        let step = WaitProgress::Step { phase: "activating".to_owned(), text };
        assert_eq!(progress(&view(None, 3, "node-2", "unknown")), step);
    }

    #[test]
    fn move_is_finished_when_no_longer_active() {
        assert_eq!(progress(&view(moving(9, "starting", 0), 2, "node-1", "serving")), WaitProgress::Done);
        assert_eq!(progress(&view(None, 2, "node-1", "serving")), WaitProgress::Done);
        assert!(matches!(progress(&Cluster::default()), WaitProgress::Failed(_)));
        let failed =
            WaitProgress::Failed("the module failed on node-2 after the handover: node-2: no database".to_owned());
        assert_eq!(progress(&view(None, 3, "node-2", "failed")), failed);
        assert_eq!(progress(&view(moving(7, "activating", 1), 3, "node-2", "failed")), failed);
    }

    fn event(index: u64, kind: &str, text: &str) -> Event {
        Event {
            index,
            at_ms: 1000 * index,
            kind: kind.to_owned(),
            module: "cart".to_owned(),
            author: "node-3".to_owned(),
            text: text.to_owned(),
            ..Event::default()
        }
    }

    #[test]
    fn wait_time_excludes_note_about_lost_state() {
        let text = "moved cart to node-2; calls waited for 12.3ms; in-memory state on node-1 was lost";
        let moved = FinishedMove { text: text.to_owned(), took_ms: None };
        assert_eq!((moved.waited(), moved.cancelled_calls(), moved.state()), (Some("12.3ms"), None, None));

        let moved = FinishedMove { text: format!("{text}: 1 call was cancelled"), took_ms: None };
        assert_eq!((moved.waited(), moved.cancelled_calls()), (Some("12.3ms"), Some("1 call was cancelled")));
    }

    #[test]
    fn outcome_is_derived_from_events() {
        let started = event(7, "move-started", "moving cart from node-1 to node-2");
        let prepared = event(8, "move-prepared", "node-2 is ready to receive cart from node-1");
        let moved = event(
            9,
            "moved",
            "moved cart to node-2, with 64.0 MiB of state; calls waited for 12.3ms: 1 call was cancelled",
        );
        let other = Event { module: "orders".to_owned(), ..event(8, "move-aborted", "orders remains on node-1") };
        let MoveOutcome::Moved(whole) =
            move_outcome(&[started.clone(), prepared.clone(), other, moved.clone()], "cart", 7)
        else {
            panic!("expected a successful move")
        };
        assert_eq!((whole.waited(), whole.state(), whole.took_ms), (Some("12.3ms"), Some("64.0 MiB"), Some(2000)));
        assert_eq!(whole.cancelled_calls(), Some("1 call was cancelled"));

        let plain = Event { text: "moved cart to node-2; calls waited for 80.0µs".to_owned(), ..moved };
        let MoveOutcome::Moved(plain) = move_outcome(&[plain], "cart", 7) else { panic!("expected a successful move") };
        assert_eq!((plain.waited(), plain.state(), plain.took_ms), (Some("80.0µs"), None, None));

        let aborted = event(9, "move-aborted", "cart remains on node-1: no database");
        let reason = "cart remains on node-1: no database (by node-3)".to_owned();
        let expected = MoveOutcome::Interrupted { outcome: "aborted", reason };
        assert_eq!(move_outcome(&[started.clone(), prepared, aborted.clone()], "cart", 7), expected);
        let assigned = event(10, "assigned", "assigned cart to node-1");
        assert!(matches!(
            move_outcome(&[started.clone(), assigned], "cart", 7),
            MoveOutcome::Interrupted { outcome: "failed-over", .. }
        ));

        let next = event(12, "move-started", "moving cart from node-1 to node-3");
        assert_eq!(move_outcome(std::slice::from_ref(&started), "cart", 7), MoveOutcome::Unknown);
        assert_eq!(move_outcome(&[next, event(13, "moved", "moved cart to node-3")], "cart", 7), MoveOutcome::Unknown);
        assert_eq!(
            move_outcome(&[aborted, started], "cart", 10),
            MoveOutcome::Unknown,
            "events from before the move should be ignored"
        );
    }
}
