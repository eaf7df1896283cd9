//! Defines the events that the core takes, and the commands that it gives.

use outpost_proto::id::{Epoch, Incarnation, ModuleName};

use super::{Children, InstanceId, Release};
use crate::{AssignmentChange, Version};

/// An action of the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveCommand {
    /// Run the module's factory.
    Start {
        module: ModuleName,
        id: InstanceId,
    },
    /// Fill an instance with the state of the module's owner, and wait until that owner releases the module.
    Fill {
        module: ModuleName,
        id: InstanceId,
        move_id: u64,
        from: Incarnation,
    },
    /// Prepare the first call at this epoch: run the module's hooks. `restore` loads the last checkpoint first, if no node
    /// has handed over the state.
    Activate {
        module: ModuleName,
        id: InstanceId,
        epoch: Epoch,
        restore: bool,
    },
    /// Admit calls; those of an exclusive module only while the lease of this term holds. `own` is the epoch that the
    /// module knows.
    Open {
        module: ModuleName,
        id: InstanceId,
        epoch: Epoch,
        own: Epoch,
        term: Option<u64>,
    },
    /// Close the gate. New calls wait, and calls inside go on.
    Close {
        module: ModuleName,
        id: InstanceId,
    },
    /// End long streams, close the gate to all calls but those that calls inside wait for, let the calls inside finish, and
    /// offer the state to the target of the move. If no state travels, only close the gate; calls inside go on.
    Seal {
        module: ModuleName,
        id: InstanceId,
        move_id: u64,
        term: Option<u64>,
    },
    /// Start `count` children, seal the instance, and divide its state among them.
    Split {
        module: ModuleName,
        id: InstanceId,
        move_id: u64,
        count: u16,
        term: Option<u64>,
    },
    /// Make the children of an instance the instances of their shards, with the ids from `first` on.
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
    /// Close the gate, let calls inside finish, and end the instance.
    Retire {
        module: ModuleName,
        id: InstanceId,
    },
    Propose {
        module: ModuleName,
        expect: Version,
        change: AssignmentChange,
        why: String,
    },
}

/// An event that the core decides upon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveEvent {
    /// The factory succeeded. `hooks` says that the module has something to do before it serves.
    Started { module: ModuleName, id: InstanceId, hooks: bool },
    /// The factory failed, or a step after it.
    Failed { module: ModuleName, id: InstanceId, error: String },
    /// The state did not come from its source, or not whole. The module is not to blame.
    Lost { module: ModuleName, id: InstanceId, error: String },
    /// The instance has as much of the state as it can get while the source serves.
    Copied { module: ModuleName, id: InstanceId },
    /// The instance has all of the state, `bytes` in size, and the source of the move has released the module.
    Given { module: ModuleName, id: InstanceId, move_id: u64, bytes: u64, release: Release },
    Activated {
        module: ModuleName,
        id: InstanceId,
        /// The changes that the instance's checkpoint lacks, as a text for people.
        loss: Option<String>,
    },
    /// The gate of an instance that is being sealed has closed. From now on, calls wait.
    Closed { module: ModuleName, id: InstanceId },
    /// The target of the move does not get all of the state: it has gone, it could not take the state, or the source waits
    /// for calls that it may not cut off.
    NotReceived { module: ModuleName, id: InstanceId, move_id: u64, error: String },
    /// The target of the move has the state that the instance was sealed with, and asks for the release.
    Installed { module: ModuleName, id: InstanceId, move_id: u64 },
    /// The instance is empty, and each child has its part of the state.
    Divided { module: ModuleName, id: InstanceId, move_id: u64, shards: Children },
    /// The proposal for this module was answered, or given up.
    Asked { module: ModuleName },
    /// The term of the lease under which this node may serve exclusive modules, if it may.
    Lease { term: Option<u64> },
    /// Time has passed, or the placement has changed.
    Look,
}

impl MoveEvent {
    /// Returns the module or shard that the event is about, if it is about one.
    pub(super) fn module(&self) -> Option<&ModuleName> {
        match self {
            Self::Started { module, .. }
            | Self::Failed { module, .. }
            | Self::Lost { module, .. }
            | Self::Copied { module, .. }
            | Self::Given { module, .. }
            | Self::Activated { module, .. }
            | Self::Closed { module, .. }
            | Self::NotReceived { module, .. }
            | Self::Installed { module, .. }
            | Self::Divided { module, .. }
            | Self::Asked { module } => Some(module),
            Self::Lease { .. } | Self::Look => None,
        }
    }
}
