//! Input events and output commands of the move state machine.

use outpost_proto::id::{Epoch, Incarnation, ModuleName};

use super::{ChildShards, InstanceId, Release};
use crate::{AssignmentChange, AssignmentVersion};

/// An action that the state machine asks the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveCommand {
    /// Run the module's factory.
    Start {
        module: ModuleName,
        id: InstanceId,
    },
    /// Copy the owner's state into an instance, then wait for the owner to release the module.
    Fill {
        module: ModuleName,
        id: InstanceId,
        move_id: u64,
        from: Incarnation,
    },
    /// Run the module's activation hooks for this epoch.
    Activate {
        module: ModuleName,
        id: InstanceId,
        epoch: Epoch,
    },
    /// Start admitting calls. An exclusive module admits calls only while the lease for `term` is valid. `own` is the
    /// epoch exposed to the module.
    Open {
        module: ModuleName,
        id: InstanceId,
        epoch: Epoch,
        own: Epoch,
        term: Option<u64>,
    },
    /// Close the gate. New calls are queued, while in-flight calls continue.
    Close {
        module: ModuleName,
        id: InstanceId,
    },
    /// Drain the instance and offer its state to the target of the move.
    ///
    /// This ends long-lived streams, closes the gate, and waits for in-flight calls to finish. New calls are still
    /// admitted if an in-flight call depends on them. If the module has no state to transfer, this only closes the
    /// gate.
    Seal {
        module: ModuleName,
        id: InstanceId,
        move_id: u64,
        term: Option<u64>,
    },
    /// Start `count` child instances, seal the parent, and partition its state among the children.
    Split {
        module: ModuleName,
        id: InstanceId,
        move_id: u64,
        count: u16,
        term: Option<u64>,
    },
    /// Promote the children of a split to shard instances, assigning consecutive IDs starting at `first`.
    Adopt {
        parent: InstanceId,
        first: InstanceId,
    },
    /// Release the module to the target of the move.
    Release {
        module: ModuleName,
        id: InstanceId,
        move_id: u64,
    },
    /// Close the gate, wait for in-flight calls to finish, and stop the instance.
    Retire {
        module: ModuleName,
        id: InstanceId,
    },
    Propose {
        module: ModuleName,
        expect: AssignmentVersion,
        change: AssignmentChange,
        reason: String,
    },
}

/// An input to the move state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveEvent {
    /// The factory succeeded. `hooks` is set if the module has activation hooks to run before it serves.
    Started { module: ModuleName, id: InstanceId, hooks: bool },
    /// The factory or a later startup step failed.
    Failed { module: ModuleName, id: InstanceId, error: String },
    /// The state transfer from the source was interrupted. This does not count as a module failure.
    Lost { module: ModuleName, id: InstanceId, error: String },
    /// The instance has copied as much state as it can while the source is still serving.
    Copied { module: ModuleName, id: InstanceId },
    /// The instance has received the complete state (`bytes` in total), and the source has released the module.
    Released { module: ModuleName, id: InstanceId, move_id: u64, bytes: u64, release: Release },
    /// The activation hooks succeeded.
    Activated { module: ModuleName, id: InstanceId },
    /// The instance is being sealed and has closed its gate, so new calls are now queued.
    Closed { module: ModuleName, id: InstanceId },
    /// The target will not receive the complete state. Either the target disconnected or failed to load the state, or
    /// the source is blocked on calls that it is not allowed to cancel.
    NotReceived { module: ModuleName, id: InstanceId, move_id: u64, error: String },
    /// The target has installed the sealed instance's state and is requesting the release.
    Installed { module: ModuleName, id: InstanceId, move_id: u64 },
    /// The instance has been drained, and each child has received its partition of the state.
    Divided { module: ModuleName, id: InstanceId, move_id: u64, shards: ChildShards },
    /// The pending proposal for this module completed or was abandoned.
    ProposalDone { module: ModuleName },
    /// The node's lease changed. `term` is `None` if the node has no valid lease and cannot serve exclusive modules.
    Lease { term: Option<u64> },
    /// A timer fired or the placement changed, so modules should be reconciled.
    Reconcile,
}

impl MoveEvent {
    /// Returns the module or shard that this event applies to, if any.
    pub(super) fn module(&self) -> Option<&ModuleName> {
        match self {
            Self::Started { module, .. }
            | Self::Failed { module, .. }
            | Self::Lost { module, .. }
            | Self::Copied { module, .. }
            | Self::Released { module, .. }
            | Self::Activated { module, .. }
            | Self::Closed { module, .. }
            | Self::NotReceived { module, .. }
            | Self::Installed { module, .. }
            | Self::Divided { module, .. }
            | Self::ProposalDone { module } => Some(module),
            Self::Lease { .. } | Self::Reconcile => None,
        }
    }
}
