//! Applies the changes of many shards as one entry of the log, and reports them in a few events.

use std::collections::BTreeMap;

use outpost_proto::{id::ModuleName, shard::abbreviate};

use super::{Command, Proposal, Rejection, State, event_draft::EventDraft};
use crate::Assignment;

/// The most commands in a batch. So a batch stays far below the largest entry of the log.
const MAX_BATCH: usize = 512;
/// The most moves of operators in a batch that get an event each, so that the operators can follow them.
const FOLLOWED: usize = 4;

impl Command {
    /// Joins the changes of shards into batches. Other commands stay as they are, so that each has an event of its own.
    pub fn batched(commands: Vec<Self>) -> Vec<Self> {
        let of_shard = |command: &Self| matches!(command, Self::Assignment { module, .. } if module.is_shard());
        let (shards, mut all): (Vec<_>, Vec<_>) = commands.into_iter().partition(of_shard);
        all.extend(shards.chunks(MAX_BATCH).map(|batch| Self::Batch(batch.to_vec())));
        all
    }

    /// Returns the commands in a batch, or else this command.
    pub fn members(&self) -> &[Self] {
        match self {
            Self::Batch(commands) => commands,
            other => std::slice::from_ref(other),
        }
    }
}

impl State {
    /// Applies each command that still fits. Fails only if none does.
    pub(super) fn apply_batch(&mut self, proposal: &Proposal) -> Result<Vec<EventDraft>, Rejection> {
        let mut followed = Vec::new();
        let mut others = Vec::new();
        let mut refusal = None;
        for command in proposal.command.members() {
            let Command::Assignment { module, why, .. } = command else { continue };
            let is_chosen =
                self.assignments.get(module).and_then(Assignment::movement).is_some_and(|it| it.is_chosen());
            match self.change(proposal, command) {
                Ok(event) if is_chosen => followed.push((module, why, event)),
                Ok(event) => others.push((module, why, event)),
                Err(refused) => refusal = Some(refused),
            }
        }
        if followed.len() > FOLLOWED {
            others.append(&mut followed);
        }
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (shard, why, event) in others {
            let lost =
                self.assignments.get(shard).and_then(|it| it.lost.as_ref()).filter(|lost| lost.index == self.index);
            groups
                .entry((shard.module(), event.kind.clone(), event.node.clone(), lost.is_some()))
                .or_default()
                .push((shard, why, event));
        }
        let mut events: Vec<EventDraft> = followed.into_iter().map(|(.., event)| event).collect();
        for ((module, kind, node, loses), mut group) in groups {
            let shards = abbreviate(group.iter().map(|(shard, ..)| shard.as_str()));
            let (first, why, event) = group.swap_remove(0);
            let Some(node) = node.filter(|_| !group.is_empty() && kind != "split") else {
                events.extend(group.into_iter().map(|(.., event)| event).chain([event]));
                continue;
            };
            let mut text = match &*kind {
                "assigned" => format!("{shards} are for {node} to serve"),
                "move-started" => format!("{shards} move to {node}"),
                "retained" => format!("{shards} stay on {node}"),
                "move-prepared" => format!("{node} is ready for {shards}"),
                "moved" | "activated" => format!("{node} serves {shards}"),
                _ => format!("the moves of {shards} are given up"),
            };
            if loses {
                text.push_str("; each has lost state (`outpost status`)");
            }
            if !why.is_empty() {
                text = format!("{text} ({first}: {why})");
            }
            events.push(EventDraft { kind, module: ModuleName::parse(module).ok(), node: Some(node), text });
        }
        refusal.filter(|_| events.is_empty()).map_or(Ok(events), Err)
    }
}
