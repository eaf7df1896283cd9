//! Decides what a module has lost, from the checkpoint that it has really read. Pure.

use std::time::Duration;

use outpost_placement::LastOwner;
use outpost_proto::id::Epoch;

/// The checkpoint that an instance has read.
#[derive(Debug, Clone, Copy)]
pub(super) struct CheckpointRead {
    pub(super) epoch: Epoch,
    /// Whether its writer has acknowledged nothing after it.
    pub(super) is_final: bool,
    pub(super) age: Duration,
}

/// Returns what is lost of the state that `owner` had. Only a final checkpoint of that owner has all of it.
pub(super) fn since(owner: &LastOwner, found: Option<CheckpointRead>) -> Option<String> {
    let node = &owner.who.node;
    let unfound =
        format!("what it had on {node} is lost: no checkpoint of that node was found (store.url, checkpoints.url)");
    match found {
        None => Some(format!("{unfound}; it goes on from nothing")),
        Some(CheckpointRead { epoch, age, .. }) if epoch < owner.since => {
            Some(format!("{unfound}; it goes on from an earlier checkpoint that is {age:.0?} old"))
        }
        Some(CheckpointRead { is_final: true, .. }) => None,
        Some(CheckpointRead { age, .. }) => Some(format!(
            "what came after the last checkpoint of {node} is lost; it goes on from a checkpoint that is {age:.0?} old"
        )),
    }
}

/// Describes a module that begins empty beside the checkpoints of another cluster.
pub(super) fn of_other_cluster(cluster: &str) -> String {
    format!(
        "it begins empty: its checkpoints in the store belong to cluster {cluster}, and are not read; a cluster keeps its \
         id only with `node.data_dir`, and each cluster needs a store of its own"
    )
}
