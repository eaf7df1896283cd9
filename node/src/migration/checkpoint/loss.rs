//! Determines how much state a module has lost, based on the checkpoint that it actually restored.

use std::time::Duration;

use outpost_placement::LastOwner;
use outpost_proto::id::Epoch;

/// Metadata of the checkpoint that an instance restored.
#[derive(Debug, Clone, Copy)]
pub(super) struct RestoredCheckpoint {
    pub(super) epoch: Epoch,
    /// Whether this was the writer's final checkpoint, meaning that no calls were acknowledged after it was written.
    pub(super) is_final: bool,
    pub(super) age: Duration,
}

/// Describes the state that was lost when taking over from `owner`.
///
/// Returns `None` only if a final checkpoint written by that owner was restored.
pub(super) fn since(owner: &LastOwner, found: Option<RestoredCheckpoint>) -> Option<String> {
    let node = &owner.process.node;
    let not_found = format!(
        "state on {node} was lost because no checkpoint from that node was found (check `store.url` and \
             `checkpoints.url`)"
    );
    match found {
        None => Some(format!("{not_found}; resuming with empty state")),
        Some(RestoredCheckpoint { epoch, age, .. }) if epoch < owner.since => {
            Some(format!("{not_found}; resuming from an earlier checkpoint that is {age:.0?} old"))
        }
        Some(RestoredCheckpoint { is_final: true, .. }) => None,
        Some(RestoredCheckpoint { age, .. }) => Some(format!(
            "changes made since the last checkpoint on {node} were lost; resuming from a checkpoint that is {age:.0?} \
             old"
        )),
    }
}

/// Returns the message for a module that starts empty because its checkpoints belong to a different cluster.
pub(super) fn of_other_cluster(cluster: &str) -> String {
    format!(
        "starting with empty state because the module's checkpoints belong to a different cluster ({cluster}); set \
         `node.data_dir` to preserve the cluster ID across restarts, and use a separate store for each cluster"
    )
}
