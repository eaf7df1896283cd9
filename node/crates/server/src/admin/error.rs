//! Admin API errors and their mapping to gRPC status codes.

use std::time::Duration;

use outpost_cluster::ProposeError;
use outpost_core::BoxError;
use outpost_placement::{DocumentError, Rejection};
use outpost_proto::{
    delivery::JobState,
    id::{ModuleName, NodeId},
    shard::Key,
    text::lines,
};
use outpost_security::OperatorDenial;
use tonic::{Code, Status};

/// Error returned by an admin API request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AdminError {
    #[error("module `{name}` not found (available modules: {})", .known.join(", "))]
    ModuleNotFound { name: String, known: Vec<String> },
    #[error("shard `{name}` not found (available shards: {known})")]
    ShardNotFound { name: String, known: String },
    #[error("method `{name}` not found; {}", method_hint(.similar))]
    MethodNotFound { name: String, similar: Vec<String> },
    #[error("method name `{name}` is ambiguous; specify `{}`", .matches.join("` or `"))]
    AmbiguousMethod { name: String, matches: Vec<String> },
    #[error("this operation applies to a whole module; specify `{}` instead of shard `{}`", .0.module(), .0)]
    NotForShard(ModuleName),
    #[error("cannot split `{module}`: {problem}")]
    CannotSplit { module: ModuleName, problem: String },
    #[error("node `{name}` not found (available nodes: {})", .known.join(", "))]
    NodeNotFound { name: String, known: Vec<String> },
    #[error("placement version {version} not found; the history contains versions {first} to {last}")]
    VersionNotFound { version: u64, first: u64, last: u64 },
    #[error("unknown placement document format `{0}`: expected `toml` or `json`")]
    UnknownFormat(String),
    #[error("invalid cluster ID `{0}`; run `outpost status` to see the exact `outpost module adopt` command")]
    InvalidClusterId(String),
    #[error("a reason is required to pin a module; specify one with --reason")]
    MissingReason,
    #[error("{}", lines(.0))]
    Faults(Vec<DocumentError>),
    #[error(
        "the placement was modified concurrently (expected version {expected}, found {current}); rerun `outpost \
         placement plan` and try again"
    )]
    PlacementChanged { expected: u64, current: u64 },
    #[error(
        "module `{module}` was modified concurrently (expected index {expected}, found {current}); check its current \
         state and try again"
    )]
    ModuleChanged { module: ModuleName, expected: u64, current: u64 },
    #[error("cannot move module `{module}` to {node}: {problem}")]
    CannotMove { module: ModuleName, node: String, problem: MoveError },
    #[error("cannot abort move of module `{module}`: {problem}")]
    CannotAbort { module: ModuleName, problem: AbortError },
    #[error(
        "cannot drain {node}: modules that are not marked `.stateless()` would lose their in-memory state ({}); pass \
         --discard-state to drain anyway",
        outpost_proto::text::names(.modules)
    )]
    WouldLoseState { node: NodeId, modules: Vec<ModuleName> },
    #[error("node `{0}` is still running; stop it before removing it")]
    StillAlive(NodeId),
    #[error(
        "cannot scale module `{0}` because it is a pool or an external module; use `outpost placement apply` to \
         change its placement rules"
    )]
    NotScalable(ModuleName),
    #[error("{what} is too long: {bytes} bytes exceeds the limit of 1024")]
    TooLong { what: &'static str, bytes: usize },
    #[error("{0}")]
    Forbidden(#[from] OperatorDenial),
    #[error("{0}")]
    CommandRejected(#[from] Rejection),
    #[error("module `{0}` has no stored entities because it is not a durable module created with `Module::entities`")]
    NotDurable(ModuleName),
    #[error("invalid entity key length {0}: keys must be between 1 and 1024 bytes")]
    InvalidKeyLength(usize),
    #[error("invalid import ID length {len}: expected 1 to {limit} bytes")]
    InvalidImportId { len: usize, limit: usize },
    #[error("job {0:?} not found; finished jobs are deleted once their retention has passed")]
    JobNotFound(String),
    #[error("module `{module}` has no cron job `{name}`; {}", cron_jobs(.known))]
    CronJobNotFound { module: ModuleName, name: String, known: Vec<String> },
    #[error("unknown job state `{0}`: expected {states}", states = JobState::ALL.map(JobState::as_str).join(", "))]
    UnknownJobState(String),
    #[error("cannot {action} job {id:?}, because its state is `{state}`")]
    WrongJobState { action: &'static str, id: String, state: String },
    #[error("no durable modules found")]
    NoDurableModules,
    #[error("prefix {0:?} has not been deleted; run `outpost entity deletions` to list the deleted prefixes")]
    PrefixNotDeleted(Key),
    #[error(
        "cannot release prefix {prefix:?} while it is being deleted from {}; run `outpost entity deletions` to see the \
         progress",
        .modules.join(", ")
    )]
    DeletionPending { prefix: Key, modules: Vec<String> },
    #[error(
        "this node stores no entities; connect to a node that does, or build the program with the `entities` feature"
    )]
    NoStore,
    #[error("this node is still starting; try again, or connect to a different node")]
    Starting,
    #[error("request timed out after {0:?}; run `outpost status` to check the store and the cluster")]
    StoreTimeout(Duration),
    #[error("{0}")]
    InvalidEntity(String),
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

fn method_hint(similar: &[String]) -> String {
    if similar.is_empty() {
        "expected SERVICE/METHOD, as listed by `outpost job list`".to_owned()
    } else {
        format!("did you mean `{}`?", similar.join("` or `"))
    }
}

/// The reason a move request was rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MoveError {
    #[error(
        "the module is not marked `.stateless()` and would lose its in-memory state; pass --discard-state to move it \
         anyway"
    )]
    StateNotTransferable,
    #[error("module state cannot be transferred to an external server; pass --discard-state to move the module anyway")]
    StateNotExportable,
    #[error("the module is pinned to {node} ({reason}); run `outpost module unpin {}` first", .module.module())]
    Pinned { module: ModuleName, node: NodeId, reason: String },
    /// The scheduler considers the target node ineligible.
    #[error("{reason}")]
    Ineligible { reason: String },
    #[error("the target node has left the cluster")]
    TargetLeft,
    #[error(
        "--check-index cannot be used with a sharded module because each shard has a separate index; specify a single \
         shard"
    )]
    CheckIndexOnShardedModule,
    #[error("shard `{0}` is currently starting or moving; try again later")]
    ShardBusy(ModuleName),
    #[error("the module has not been placed yet; run `outpost module describe MODULE` for details")]
    NotPlaced,
    #[error(
        "pools cannot be moved; to select a pool's hosts, set `require` in the placement document and run `outpost \
         placement apply`"
    )]
    Pool,
    #[error("the module is still moving back from its external server; try again later")]
    Returning,
    #[error("the module is already moving to {0}")]
    AlreadyMoving(NodeId),
    #[error("the module is still starting on {0}; try again later")]
    NotServing(NodeId),
    #[error("the module is still running on {0}; use `--to {0}` to keep it there")]
    StillHosted(NodeId),
    #[error("the application does not contain an implementation of this module")]
    NotImplemented,
    #[error("no external address is configured for the module; specify one with --address")]
    NoAddress,
    #[error("{0}")]
    InvalidAddress(BoxError),
    #[error("health check of {address} from {node} failed: {problem}")]
    Unreachable { node: NodeId, address: String, problem: String },
}

/// The reason a move could not be aborted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AbortError {
    #[error("no move is in progress")]
    NotMoving,
    #[error("a different move is in progress (move {id} to {to})")]
    OtherMove { id: u64, to: NodeId },
    #[error("the module is sharded; specify one of the shards listed by `outpost module list --moving`")]
    Sharded,
    #[error("the move finished before it could be aborted: {event}")]
    TooLate { event: String },
    #[error("the move has already finished")]
    AlreadyFinished,
}

fn cron_jobs(names: &[String]) -> String {
    if names.is_empty() { "it has none".to_owned() } else { format!("it has {}", names.join(", ")) }
}

impl From<AdminError> for Status {
    fn from(error: AdminError) -> Self {
        // This match is deliberately exhaustive so that every new variant has to be assigned a code.
        let code = match &error {
            AdminError::ModuleNotFound { .. }
            | AdminError::ShardNotFound { .. }
            | AdminError::MethodNotFound { .. }
            | AdminError::NodeNotFound { .. }
            | AdminError::PrefixNotDeleted(_)
            | AdminError::JobNotFound(_)
            | AdminError::CronJobNotFound { .. }
            | AdminError::VersionNotFound { .. } => Code::NotFound,
            AdminError::NotForShard(_)
            | AdminError::AmbiguousMethod { .. }
            | AdminError::TooLong { .. }
            | AdminError::UnknownFormat(_)
            | AdminError::UnknownJobState(_)
            | AdminError::InvalidClusterId(_)
            | AdminError::MissingReason
            | AdminError::InvalidKeyLength(_)
            | AdminError::InvalidImportId { .. }
            | AdminError::InvalidEntity(_)
            | AdminError::Faults(_) => Code::InvalidArgument,
            AdminError::PlacementChanged { .. } | AdminError::ModuleChanged { .. } => Code::Aborted,
            AdminError::CannotMove { .. }
            | AdminError::CannotSplit { .. }
            | AdminError::CannotAbort { .. }
            | AdminError::WouldLoseState { .. }
            | AdminError::NotScalable(_)
            | AdminError::NotDurable(_)
            | AdminError::NoDurableModules
            | AdminError::WrongJobState { .. }
            | AdminError::DeletionPending { .. }
            | AdminError::StillAlive(_) => Code::FailedPrecondition,
            AdminError::CommandRejected(refused) => match refused {
                Rejection::SpecChanged { .. }
                | Rejection::AssignmentChanged { .. }
                | Rejection::StoreChanged
                | Rejection::StaleCompatCheck { .. } => Code::Aborted,
                Rejection::UnknownNode(_) => Code::NotFound,
                Rejection::StoreRecovering => Code::Unavailable,
                Rejection::AlreadyCreated
                | Rejection::Superseded { .. }
                | Rejection::NotDurable { .. }
                | Rejection::NodeInUse(_)
                | Rejection::StoreAbandoned(_)
                | Rejection::Protocol { .. }
                | Rejection::ShardKeyMismatch { .. }
                | Rejection::SuspicionChanged(_)
                | Rejection::TooManySuspects(_)
                | Rejection::InvalidChange { .. } => Code::FailedPrecondition,
            },
            AdminError::Forbidden(forbidden) => match forbidden {
                OperatorDenial::Unauthenticated(_) => Code::Unauthenticated,
                OperatorDenial::Unknown(_)
                | OperatorDenial::Scope { .. }
                | OperatorDenial::Module { .. }
                | OperatorDenial::ClusterWide { .. } => Code::PermissionDenied,
            },
            AdminError::Store(_)
            | AdminError::NoStore
            | AdminError::Starting
            | AdminError::StoreTimeout(_)
            | AdminError::Propose(_) => Code::Unavailable,
        };
        Status::new(code, error.to_string())
    }
}
