//! Defines why an operator's request can fail, and the gRPC code of each reason.

use outpost_placement::{Fault, Rejection};
use outpost_proto::{
    id::{ModuleName, NodeId},
    text::lines,
};
use tonic::{Code, Status};

use crate::{BoxError, consensus::ProposeError, security::OperatorDenial};

/// The reason why an operator's request has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AdminError {
    #[error("there is no module `{name}`; the modules are: {}", .known.join(", "))]
    NoModule { name: String, known: Vec<String> },
    #[error("there is no shard `{name}`; the module has: {known}")]
    NoShard { name: String, known: String },
    #[error("this request is for a whole module: name `{}`, and not its shard `{}`", .0.module(), .0)]
    NotForShard(ModuleName),
    #[error("`{module}` can't be split: {problem}")]
    CannotSplit { module: ModuleName, problem: String },
    #[error("there is no node `{name}`; the nodes are: {}", .known.join(", "))]
    NoNode { name: String, known: Vec<String> },
    #[error("there is no version {version} of the placement; those from {first} to {last} are kept")]
    NoVersion { version: u64, first: u64, last: u64 },
    #[error("`{0}` is no format of a placement document; write toml or json")]
    NoFormat(String),
    #[error("`{0}` names no cluster; copy the command from the module's problem in `outpost status`")]
    NoCluster(String),
    #[error("a pin needs a reason; give one with --reason")]
    NoReason,
    #[error("{0} nodes can't vote; choose 1, 3 or 5, or auto")]
    BadVoters(u32),
    #[error("{}", lines(.0))]
    Faults(Vec<Fault>),
    #[error("the placement is at version {current}, not {expected}: somebody has changed it; look at the plan again")]
    PlacementChanged { expected: u64, current: u64 },
    #[error("module `{module}` is at index {current}, not {expected}: it was changed meanwhile; look at it again")]
    ModuleChanged { module: ModuleName, expected: u64, current: u64 },
    #[error("module `{module}` can't move to {node}: {problem}")]
    CannotMove { module: ModuleName, node: String, problem: MoveError },
    #[error("can't abort a move of module `{module}`: {problem}")]
    CannotAbort { module: ModuleName, problem: AbortError },
    #[error(
        "the in-memory state of {} on {node} can't move and would be lost; drain the node anyway with --discard-state, or \
         register modules without state with `.stateless()`",
        outpost_proto::text::names(.modules)
    )]
    WouldLose { node: NodeId, modules: Vec<ModuleName> },
    #[error("node `{0}` is still running; stop it before you forget it")]
    StillAlive(NodeId),
    #[error("module `{0}` is external or a pool, and has no replicas; change its rules with `outpost placement apply`")]
    NoReplicas(ModuleName),
    #[error("{what} has {bytes} bytes, and 1024 are the most; write less")]
    TooLong { what: &'static str, bytes: usize },
    #[error("{0}")]
    Forbidden(#[from] OperatorDenial),
    #[error("{0}")]
    CommandRejected(#[from] Rejection),
    #[error("module `{0}` has no entities in the store; only a module with `.durable()` has")]
    NotStored(ModuleName),
    #[error("a key has {0} bytes; it must have 1 to 1024")]
    BadKey(usize),
    #[error("{0}")]
    BadEntity(String),
    #[error("{0}")]
    Store(String),
    #[error("{0}")]
    Propose(#[from] ProposeError),
}

impl AdminError {
    pub(super) fn cannot_move(module: &ModuleName, to: impl ToString, problem: MoveError) -> Self {
        Self::CannotMove { module: module.clone(), node: to.to_string(), problem }
    }
}

/// The reason why a module can't move.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MoveError {
    #[error(
        "its state can't travel, and what it has in memory would be lost; move it all the same with --discard-state, or \
         register it with `.stateless()` if it has none"
    )]
    FixedState,
    #[error("its state can't follow it out of the program; move it all the same with --discard-state")]
    StateStaysInside,
    #[error("it is pinned to {node} ({reason}); use `outpost module unpin {}` first", .module.module())]
    Pinned { module: ModuleName, node: NodeId, reason: String },
    /// The scheduler rules out the target node.
    #[error("{reason}")]
    Ineligible { reason: String },
    #[error("it has left the cluster")]
    TargetLeft,
    #[error("each of its shards has an index of its own; name one shard")]
    IndexOfShards,
    #[error("{0} is starting or moving; try again")]
    ShardBusy(ModuleName),
    #[error("it is not placed yet; `outpost module describe` tells the reason")]
    NotPlaced,
    #[error("it is a pool; choose its hosts with `require`, by `outpost placement apply`")]
    Pool,
    #[error("it is on its way back from its external address; try again")]
    Returning,
    #[error("it is on its way to {0} already")]
    AlreadyMoving(NodeId),
    #[error("{0} has not begun to serve it yet; try again")]
    NotServing(NodeId),
    #[error("it has not left {0} yet; `--to {0}` keeps it there")]
    NotLeft(NodeId),
    #[error("the program has no code for it")]
    NoCode,
    #[error("it has no address; give one with --address")]
    NoAddress,
    #[error("{0}")]
    InvalidAddress(BoxError),
    #[error("{node} can't use {address}: {problem}")]
    Unreachable { node: NodeId, address: String, problem: String },
}

/// The reason why a move can't be aborted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AbortError {
    #[error("no move of it is under way")]
    NotMoving,
    #[error("the move that is under way is {id}, to {to}")]
    OtherMove { id: u64, to: NodeId },
    #[error("name one of its shards, as `outpost module list --moving` lists them")]
    Sharded,
    #[error("it was too late: {event}")]
    TooLate { event: String },
    #[error("it has long ended")]
    LongEnded,
}

impl From<OperatorDenial> for Status {
    fn from(forbidden: OperatorDenial) -> Self {
        AdminError::Forbidden(forbidden).into()
    }
}

impl From<AdminError> for Status {
    fn from(error: AdminError) -> Self {
        // No `_` arm, so a new variant must choose here.
        let code = match &error {
            AdminError::NoModule { .. }
            | AdminError::NoShard { .. }
            | AdminError::NoNode { .. }
            | AdminError::NoVersion { .. } => Code::NotFound,
            AdminError::NotForShard(_)
            | AdminError::TooLong { .. }
            | AdminError::NoFormat(_)
            | AdminError::NoCluster(_)
            | AdminError::NoReason
            | AdminError::BadKey(_)
            | AdminError::BadEntity(_)
            | AdminError::BadVoters(_)
            | AdminError::Faults(_) => Code::InvalidArgument,
            AdminError::PlacementChanged { .. } | AdminError::ModuleChanged { .. } => Code::Aborted,
            AdminError::CannotMove { .. }
            | AdminError::CannotSplit { .. }
            | AdminError::CannotAbort { .. }
            | AdminError::WouldLose { .. }
            | AdminError::NoReplicas(_)
            | AdminError::NotStored(_)
            | AdminError::StillAlive(_) => Code::FailedPrecondition,
            AdminError::CommandRejected(refused) => match refused {
                Rejection::SpecChanged { .. } | Rejection::AssignmentChanged { .. } | Rejection::Uncompared { .. } => {
                    Code::Aborted
                }
                Rejection::NoNode(_) | Rejection::NoStore(_) => Code::NotFound,
                Rejection::Founded
                | Rejection::Superseded { .. }
                | Rejection::Retired(_)
                | Rejection::Copied { .. }
                | Rejection::NotDurable { .. }
                | Rejection::StillThere(_)
                | Rejection::Voters(_)
                | Rejection::Protocol { .. }
                | Rejection::OtherKey { .. }
                | Rejection::Phase { .. } => Code::FailedPrecondition,
            },
            AdminError::Forbidden(forbidden) => match forbidden {
                OperatorDenial::Stranger(_) => Code::Unauthenticated,
                OperatorDenial::Unknown(_)
                | OperatorDenial::Scope { .. }
                | OperatorDenial::Module { .. }
                | OperatorDenial::Wide { .. } => Code::PermissionDenied,
            },
            AdminError::Store(_) | AdminError::Propose(_) => Code::Unavailable,
        };
        Status::new(code, error.to_string())
    }
}
