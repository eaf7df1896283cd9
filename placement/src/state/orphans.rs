//! Notes the state that a new version of the program no longer uses: its module is gone, renamed, or not durable any more.
//!
//! The developer may want that, so the cluster only reports it, and deletes nothing. `versions.rs` and `store.rs` refuse a
//! rollout in which two states would serve at once.

use outpost_proto::id::{ModuleName, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Declarations, ModuleDeclaration, State};

/// The state of a module that no program uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orphan {
    /// The time at which the last program that used the state was replaced.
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
    /// Notes the states that only `former` has used, and forgets those that a program uses again. `former` is the program of a
    /// process that has just left, or was replaced.
    pub(super) fn note_orphans(&mut self, former: &Declarations, at: Timestamp) {
        // A cluster that stops has given up nothing.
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
