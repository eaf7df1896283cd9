//! Determines the state and the outcome of a move. Pure.

use outpost_proto::admin::v1::{Cluster, Event, MoveStatus};

use super::{Progress, faults};
use crate::{status::printable, text::bytes};

/// Returns the state of the move `id`. [`Progress::Done`] means that the move has ended; [`ending`] returns its
/// outcome.
pub(super) fn on_cluster(cluster: &Cluster, module: &str, to: &str, id: u64) -> Progress {
    let Some(module) = cluster.module(module) else {
        return Progress::Failed(format!("{module} is not in the cluster any more"));
    };
    // The target becomes a host when the log names it the owner.
    let owner = module.hosts.iter().find(|host| host.node == to);
    match (&module.active_move, owner) {
        (Some(movement), _) if movement.id != id => Progress::Done,
        (_, Some(owner)) if owner.state == "failed" => {
            Progress::Failed(format!("it failed on {to} after the handover{}", faults(module)))
        }
        (Some(movement), _) => Progress::Step { phase: movement.phase.clone(), text: phase(movement, module.epoch) },
        // The move has ended, but the target does not serve: its report is late, or a take-over is under way.
        (None, Some(owner)) if owner.state != "serving" => {
            let movement = MoveStatus { phase: "activating".to_owned(), to: to.to_owned(), ..MoveStatus::default() };
            Progress::Step { text: phase(&movement, module.epoch), phase: movement.phase }
        }
        (None, _) => Progress::Done,
    }
}

/// Returns the state of the moves of all shards of a module to one node.
pub(super) fn gathered(cluster: &Cluster, module: &str, to: &str) -> Progress {
    let Some(module) = cluster.module(module) else {
        return Progress::Failed(format!("{module} is not in the cluster any more"));
    };
    let there = module.shards_on(to).count();
    let all = module.shards.len();
    let text = format!("{there} of {all} shards are on {to}");
    match module.shards.iter().any(|shard| shard.moving_to == to) {
        true => Progress::Going(text),
        false if there == all => Progress::Done,
        false => Progress::Failed(format!("only {text}; see `outpost module describe {}`", module.name)),
    }
}

/// Describes a phase: `copying 12.3 MiB`, `activating on node-2 (epoch 3)`.
pub(crate) fn phase(movement: &MoveStatus, epoch: u64) -> String {
    let taken = movement.bytes > 0;
    let size = bytes(movement.bytes);
    let text = match movement.phase.as_str() {
        "starting" => format!("starting on {}", movement.to),
        "copying" if taken => format!("copying {size}"),
        "draining" => format!("draining on {}", movement.from),
        "sealed" if taken => format!("sealed: callers wait; {size} of state"),
        "sealed" => "sealed: callers wait".to_owned(),
        "activating" => format!("activating on {} (epoch {epoch})", movement.to),
        other => other.to_owned(),
    };
    printable(&text)
}

/// The outcome of a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Ending {
    Moved(FinishedMove),
    /// The move was ended by another change.
    Otherwise {
        /// The kind of that change: "aborted", "failed-over" or "replicated".
        outcome: &'static str,
        reason: String,
    },
    /// The events do not show the outcome, since a node keeps only the latest events.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FinishedMove {
    /// The text of the event that ended the move.
    pub(crate) text: String,
    /// The time from the move's begin until the target served, in milliseconds, by the clocks of the nodes that
    /// reported these events. `None` if the first event is no longer kept.
    pub(crate) took_ms: Option<u64>,
}

impl FinishedMove {
    /// Returns how long callers had to wait.
    pub(crate) fn waited(&self) -> Option<&str> {
        let (_, rest) = self.text.split_once("calls waited for ")?;
        Some(rest.split_once(": ").map_or(rest, |(waited, _)| waited))
    }

    /// Returns the calls that the move has cut off: `1 call was cut off, 2 streams were ended`.
    pub(crate) fn cut(&self) -> Option<&str> {
        cut(&self.text)
    }

    /// Returns the size of the state that moved.
    pub(crate) fn state(&self) -> Option<&str> {
        let (before, _) = self.text.split_once(" of state")?;
        before.rsplit_once(", with ").map(|(_, size)| size)
    }
}

/// Returns the calls that a move has cut off, from the text of its last event.
pub(crate) fn cut(text: &str) -> Option<&str> {
    text.split_once("calls waited for ")?.1.split_once(": ").map(|(_, cut)| cut)
}

/// Returns the outcome of the move `id`, from the events since then.
pub(crate) fn ending(events: &[Event], module: &str, id: u64) -> Ending {
    let otherwise = |outcome, event: &Event| {
        let by = if event.author.is_empty() { String::new() } else { format!(" (by {})", event.author) };
        Ending::Otherwise { outcome, reason: format!("{}{by}", event.text) }
    };
    let mut started_ms: Option<u64> = None;
    for event in events.iter().filter(|event| event.module == module && event.index >= id) {
        match event.kind.as_str() {
            "move-started" if event.index == id => started_ms = Some(event.at_ms),
            "move-aborted" => return otherwise("aborted", event),
            "moved" => {
                let took_ms = started_ms.map(|started_ms| event.at_ms.saturating_sub(started_ms));
                return Ending::Moved(FinishedMove { text: event.text.clone(), took_ms });
            }
            "assigned" => return otherwise("failed-over", event),
            "replicated" => return otherwise("replicated", event),
            // Another move has begun: the events no longer include the end of this one.
            "move-started" => return Ending::Unknown,
            _ => {}
        }
    }
    Ending::Unknown
}

#[cfg(test)]
mod tests {
    use outpost_proto::admin::v1::{ClusterModule, ModuleHost};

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
            epoch,
            active_move: movement,
            hosts: vec![host],
            ..ClusterModule::default()
        };
        Cluster { modules: vec![cart], ..Cluster::default() }
    }

    fn progress(cluster: &Cluster) -> Progress {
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
            ("sealed", 64 * mib, 2, ("node-1", "draining"), "sealed: callers wait; 64.0 MiB of state"),
            ("activating", 64 * mib, 3, ("node-2", "starting"), "activating on node-2 (epoch 3)"),
            ("a later release's", 0, 2, ("node-1", "serving"), "a later release's"),
        ] {
            let step = Progress::Step { phase: phase.to_owned(), text: text.to_owned() };
            assert_eq!(progress(&view(moving(7, phase, size), epoch, node, state)), step);
        }
        assert_eq!(progress(&view(None, 3, "node-2", "serving")), Progress::Done);
    }

    #[test]
    fn stateless_move_lasts_until_its_target_serves() {
        let text = "activating on node-2 (epoch 3)".to_owned();
        let step = Progress::Step { phase: "activating".to_owned(), text };
        assert_eq!(progress(&view(None, 3, "node-2", "unknown")), step);
    }

    #[test]
    fn move_has_ended_when_another_or_none_is_under_way() {
        assert_eq!(progress(&view(moving(9, "starting", 0), 2, "node-1", "serving")), Progress::Done);
        assert_eq!(progress(&view(None, 2, "node-1", "serving")), Progress::Done);
        assert!(matches!(progress(&Cluster::default()), Progress::Failed(_)));
        let failed = Progress::Failed("it failed on node-2 after the handover: node-2: no database".to_owned());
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
    fn events_tell_how_a_move_ended() {
        let started = event(7, "move-started", "cart moves from node-1 to node-2");
        let prepared = event(8, "move-prepared", "node-2 is ready for cart, and gets it from node-1");
        let moved = event(
            9,
            "moved",
            "node-2 serves cart, at epoch 3, with 64.0 MiB of state; calls waited for 12.3ms: 1 call was cut off",
        );
        let other = Event { module: "orders".to_owned(), ..event(8, "move-aborted", "orders stays on node-1") };
        let Ending::Moved(whole) = ending(&[started.clone(), prepared.clone(), other, moved.clone()], "cart", 7) else {
            panic!("it was moved")
        };
        assert_eq!((whole.waited(), whole.state(), whole.took_ms), (Some("12.3ms"), Some("64.0 MiB"), Some(2000)));
        assert_eq!(whole.cut(), Some("1 call was cut off"));

        let plain = Event { text: "node-2 serves cart, at epoch 3; calls waited for 80.0µs".to_owned(), ..moved };
        let Ending::Moved(plain) = ending(&[plain], "cart", 7) else { panic!("it was moved") };
        assert_eq!((plain.waited(), plain.state(), plain.took_ms), (Some("80.0µs"), None, None));

        let aborted = event(9, "move-aborted", "cart stays on node-1: no database");
        let reason = "cart stays on node-1: no database (by node-3)".to_owned();
        let given_up = Ending::Otherwise { outcome: "aborted", reason };
        assert_eq!(ending(&[started.clone(), prepared, aborted.clone()], "cart", 7), given_up);
        let assigned = event(10, "assigned", "cart is for node-1 to serve");
        assert!(matches!(
            ending(&[started.clone(), assigned], "cart", 7),
            Ending::Otherwise { outcome: "failed-over", .. }
        ));

        let next = event(12, "move-started", "cart moves from node-1 to node-3");
        assert_eq!(ending(std::slice::from_ref(&started), "cart", 7), Ending::Unknown);
        assert_eq!(ending(&[next, event(13, "moved", "cart is node-3's")], "cart", 7), Ending::Unknown);
        assert_eq!(ending(&[aborted, started], "cart", 10), Ending::Unknown, "what was before it is not its end");
    }
}
