//! Pure functions that aggregate per-shard status so that a sharded module can be shown in a few lines.

use std::collections::BTreeMap;

use outpost_proto::{
    admin::v1::{ClusterModule, ModuleHost, PlannedChange, StateLoss, Unplaced},
    shard::abbreviate,
};

/// Module and host states, ordered from least to most healthy.
const STATES: [&str; 10] =
    ["unplaced", "failed", "no-lease", "restarting", "degraded", "unknown", "starting", "ready", "moving", "draining"];
/// Maximum number of shard problems to list per module.
const MAX_PROBLEMS: usize = 20;

fn health(state: &str) -> usize {
    STATES.iter().position(|known| *known == state).unwrap_or(STATES.len())
}

/// Groups shards that belong to the same module and have equal values. Each unsharded module gets its own group.
fn group<'a, V: Ord>(lines: impl Iterator<Item = (&'a str, V)>) -> impl Iterator<Item = (String, Vec<&'a str>, V)> {
    let mut groups: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (name, value) in lines {
        groups.entry((name.split('/').next(), value)).or_default().push(name);
    }
    groups.into_iter().map(|((_, value), names)| (abbreviate(names.iter().copied()), names, value))
}

/// Attaches `shards` to `module` and fills in the module's fields with their aggregate status.
pub(super) fn module(module: ClusterModule, shards: Vec<ClusterModule>) -> ClusterModule {
    let Some(worst) = shards.iter().min_by_key(|shard| health(&shard.state)) else { return module };
    let mut hosts: Vec<ModuleHost> = shards.iter().flat_map(|shard| shard.hosts.clone()).collect();
    // Sorting by health first means that deduplication keeps the least healthy state of each node.
    hosts.sort_by_key(|host| (host.node.clone(), health(&host.state)));
    hosts.dedup_by(|a, b| a.node == b.node);
    let problems = shards.iter().flat_map(|shard| shard.problems.iter().map(|problem| (&*shard.name, problem)));
    let losses: Vec<_> = shards.iter().filter_map(|shard| Some((&*shard.name, shard.state_loss.as_ref()?))).collect();
    let lost = losses.iter().max_by_key(|(_, lost)| lost.at_ms).map(|(last, lost)| {
        let text = match losses.len() {
            1 => format!("in shard {last}: {}", lost.text),
            count => format!("in {count} shards, most recently in {last}: {}", lost.text),
        };
        StateLoss { text, at_ms: lost.at_ms }
    });
    ClusterModule {
        kind: "sharded".to_owned(),
        state: if worst.state == "unplaced" && !hosts.is_empty() { "degraded".to_owned() } else { worst.state.clone() },
        epoch: shards.iter().map(|shard| shard.epoch).max().unwrap_or_default(),
        index: shards.iter().map(|shard| shard.index).max().unwrap_or_default(),
        problems: group(problems)
            .take(MAX_PROBLEMS)
            .map(|(shards, _, problem)| format!("{shards}: {problem}"))
            .collect(),
        hosts,
        state_loss: lost.into_iter().chain(module.state_loss.clone()).max_by_key(|lost| lost.at_ms),
        shards,
        ..module
    }
}

/// Merges planned changes for shards that have the same source and destination.
pub(super) fn changes(changes: &[PlannedChange]) -> Vec<PlannedChange> {
    let routes = group(changes.iter().map(|change| (&*change.module, (&change.from, &change.to))));
    routes
        .filter_map(|(module, names, _)| {
            Some(PlannedChange { module, ..changes.iter().find(|it| it.module == names[0])?.clone() })
        })
        .collect()
}

/// Merges shards that are unplaced for the same reasons.
pub(super) fn unplaced(unplaced: &[Unplaced]) -> Vec<Unplaced> {
    let groups = group(unplaced.iter().map(|it| (&*it.module, &it.reasons)));
    groups.map(|(module, _, reasons)| Unplaced { module, reasons: reasons.clone() }).collect()
}
