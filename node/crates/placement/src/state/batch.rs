//! Applies changes to many shards in a single log entry and summarizes them in a few events.

use std::collections::BTreeMap;

use outpost_proto::{id::ModuleName, shard::abbreviate};

use super::{Command, Proposal, Rejection, State, event_draft::EventDraft};
use crate::Assignment;

/// Maximum number of commands per batch, chosen to keep batches well below the log's entry size limit.
const MAX_BATCH_SIZE: usize = 512;
/// Maximum number of operator-requested moves per batch that are reported as individual events. Operators use these
/// events to track the moves.
const MAX_INDIVIDUAL_EVENTS: usize = 4;

impl Command {
    /// Combines shard assignment changes into batches.
    ///
    /// Other commands are left unbatched so that each one produces its own event.
    pub fn batched(commands: Vec<Self>) -> Vec<Self> {
        let of_shard = |command: &Self| matches!(command, Self::Assignment { module, .. } if module.is_shard());
        let (shards, mut all): (Vec<_>, Vec<_>) = commands.into_iter().partition(of_shard);
        all.extend(shards.chunks(MAX_BATCH_SIZE).map(|batch| Self::Batch(batch.to_vec())));
        all
    }

    /// Returns the commands in this batch, or just this command if it is not a batch.
    pub fn members(&self) -> &[Self] {
        match self {
            Self::Batch(commands) => commands,
            other => std::slice::from_ref(other),
        }
    }
}

impl State {
    /// Applies every command in the batch that is still valid. Returns an error only if all of them are rejected.
    pub(super) fn apply_batch(&mut self, proposal: &Proposal) -> Result<Vec<EventDraft>, Rejection> {
        let mut followed = Vec::new();
        let mut others = Vec::new();
        let mut rejection = None;
        for command in proposal.command.members() {
            let Command::Assignment { module, reason, .. } = command else { continue };
            // Check this before applying the change, which may complete the move and clear it.
            let is_chosen =
                self.assignments.get(module).and_then(Assignment::movement).is_some_and(|it| it.is_chosen());
            match self.change(proposal, command) {
                Ok(event) if is_chosen => followed.push((module, reason, event)),
                Ok(event) => others.push((module, reason, event)),
                Err(error) => rejection = Some(error),
            }
        }
        if followed.len() > MAX_INDIVIDUAL_EVENTS {
            others.append(&mut followed);
        }
        // Emit one event per module, event kind and node. Shards that lost state are grouped separately.
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (shard, reason, event) in others {
            let lost =
                self.assignments.get(shard).and_then(|it| it.lost.as_ref()).filter(|lost| lost.index == self.index);
            groups
                .entry((shard.module(), event.kind.clone(), event.node.clone(), lost.is_some()))
                .or_default()
                .push((shard, reason, event));
        }
        let mut events: Vec<EventDraft> = followed.into_iter().map(|(.., event)| event).collect();
        for ((module, kind, node, loses), mut group) in groups {
            let shards = abbreviate(group.iter().map(|(shard, ..)| shard.as_str()));
            let (first, reason, event) = group.swap_remove(0);
            // Keep the original events for a single shard, for splits, and for events that have no node.
            let node = match node {
                Some(node) if !group.is_empty() && kind != "split" => node,
                _ => {
                    events.extend(group.into_iter().map(|(.., event)| event).chain([event]));
                    continue;
                }
            };
            let mut text = match &*kind {
                "assigned" => format!("assigned {shards} to {node}"),
                "move-started" => format!("moving {shards} to {node}"),
                "retained" => format!("keeping {shards} on {node}"),
                "move-prepared" => format!("{node} is ready to receive {shards}"),
                "moved" | "activated" => format!("{node} started serving {shards}"),
                _ => format!("aborted moves of {shards}"),
            };
            if loses {
                text.push_str("; these shards lost state (see `outpost status`)");
            }
            if !reason.is_empty() {
                text = format!("{text} ({first}: {reason})");
            }
            events.push(EventDraft { kind, module: ModuleName::parse(module).ok(), node: Some(node), text });
        }
        match rejection {
            Some(rejection) if events.is_empty() => Err(rejection),
            _ => Ok(events),
        }
    }
}
