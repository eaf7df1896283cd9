//! Tracks orphaned state, which is left behind when a new version removes or renames a module, or makes it non-durable.
//!
//! This may be intentional, so orphaned state is only reported and never deleted. Rollouts that would serve two copies
//! of the same state at once, or an empty one in its place, are rejected in `versions/renames.rs` and `state_classes.rs`.

use outpost_proto::id::{ModuleName, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Declarations, ModuleDeclaration, State};

/// Module state that is not used by any running program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orphan {
    /// Time at which the last program that used the state was replaced.
    pub since: Timestamp,
    /// Whether the state is in the cluster's store.
    pub is_in_store: bool,
}

impl Orphan {
    fn is_used_by(&self, declared: &ModuleDeclaration) -> bool {
        if self.is_in_store { declared.uses_store } else { declared.state.travels() }
    }
}

impl State {
    /// Marks state that was only used by `former` as orphaned, and unmarks any state that is in use again.
    ///
    /// `former` is the program of a process that has just left or been replaced.
    pub(super) fn update_orphans(&mut self, former: &Declarations, at: Timestamp) {
        // Shutting down the entire cluster doesn't orphan anything.
        if self.programs().next().is_none() {
            return;
        }
        let mut orphans = std::mem::take(&mut self.orphans);
        for (module, declared) in former.iter().filter(|(_, declared)| declared.state.travels()) {
            orphans.entry(module.clone()).or_insert(Orphan { since: at, is_in_store: declared.uses_store });
        }
        orphans.retain(|module, orphan| !self.uses(module, orphan));
        self.orphans = orphans;
    }

    fn uses(&self, module: &ModuleName, orphan: &Orphan) -> bool {
        self.programs().filter_map(|program| program.get(module)).any(|declared| orphan.is_used_by(declared))
    }
}
