//! The errors with which the framework ends calls, and the one table that turns them into gRPC codes.

use std::{error::Error, iter, sync::Arc, time::Duration};

use outpost_proto::{
    id::{Epoch, ModuleName, NodeId},
    keys::metadata as keys,
    text::chain,
};
use tonic::{Code, Status, metadata::MetadataValue};

use super::{headers, message::Response};
use crate::security::CallDenial;

/// The reason why the framework, not a module, ended a call.
///
/// Any client may get these messages, so they contain no node names, addresses or transport errors (INV-16). Those go to
/// the log and to `outpost status`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error("the call's deadline has passed")]
    DeadlineExceeded,
    #[error("the call ended in an internal error")]
    Panicked,
    #[error("no module serves `{0}`")]
    UnknownService(String),
    #[error("`{0}` is not the path of a gRPC method; a path reads /package.Service/Method")]
    InvalidPath(String),
    #[error("{0}")]
    Denied(#[from] CallDenial),
    #[error("module `{module}` has stopped")]
    ModuleStopped { module: ModuleName, epoch: Option<Epoch> },
    #[error(
        "this node closes the connection before the call to module `{module}` has finished: see `node.stop_timeout`, and \
         `max_connection_age_grace`, `max_connections` and `max_response_bytes` in [ingress]"
    )]
    NodeStopping { module: ModuleName },
    #[error("this node stops, and module `{module}` is elsewhere; the stream can be opened again")]
    StreamClosed { module: ModuleName },
    #[error("factories wait for each other: {}", chain(.0))]
    StartupDeadlock(Vec<ModuleName>),
    #[error("calls are nested more than {0} deep: modules call each other without an end")]
    CallDepthExceeded(u8),
    #[error("the module answered with an error of code OK")]
    InvalidStatus,
    #[error("a service of module `{module}` failed: {error}")]
    Service { module: ModuleName, error: String },
    #[error("module `{module}` is unavailable; `outpost status` shows why")]
    NoHost { module: ModuleName, epoch: Option<Epoch> },
    #[error("module `{module}` is unavailable and its queue is full ({max} calls, `cluster.max_waiting_calls`)")]
    QueueFull { module: ModuleName, max: usize },
    #[error("module `{module}` is unavailable and its queue is full ({max} bytes, `cluster.max_waiting_bytes`)")]
    QueueBytesExceeded { module: ModuleName, max: usize },
    #[error(
        "module `{module}` is over its budget: {exceeded}; change the budget in [module.{module}] of the placement, or \
         where the module is registered"
    )]
    OverBudget { module: ModuleName, exceeded: BudgetLimit },
    #[error(
        "the threads for module `{module}` are overloaded, and would not answer within the deadline: the call has waited \
         for {waited:.0?} (`supervision.load_shedding`)"
    )]
    Overloaded { module: ModuleName, waited: Duration },
    #[error("module `{module}` is not on this node")]
    WrongNode { module: ModuleName, epoch: Option<Epoch> },
    #[error("the call is for another cluster than this node's")]
    WrongCluster,
    #[error("module `{module}` moves or restarts, and the call had not ended in time")]
    CancelledByMove { module: ModuleName, epoch: Epoch },
    #[error("module `{module}` moves or restarts; the stream can be opened again")]
    Moved { module: ModuleName, epoch: Epoch },
    #[error("this node has lost its lease, and another node may own module `{module}` by now")]
    LeaseLost { module: ModuleName, epoch: Epoch },
    #[error("a former owner of module `{module}` responded, and another node owns the module now")]
    Fenced { module: ModuleName, epoch: Epoch },
    #[error("lost the connection to the node that serves module `{module}` before the call finished")]
    ConnectionLost { module: ModuleName, node: NodeId, epoch: Option<Epoch> },
    #[error("lost the connection to the server of module `{module}` before the call finished")]
    ExternalConnectionLost { module: ModuleName, server: std::net::SocketAddr },
    #[error(
        "two hosts of module `{module}` were lost while they ran this call to {method}; it may have crashed them, so it is \
         not sent to a third"
    )]
    PoisonCall { module: ModuleName, method: String },
    #[error("the address of external module `{module}` leads back to this cluster; give it another address")]
    RoutingLoop { module: ModuleName },
    #[error(
        "pool `{module}` has no free host (hosts: {hosts}), and {exceeded}; see `outpost module describe {module}`"
    )]
    PoolFull { module: ModuleName, hosts: usize, exceeded: BudgetLimit },
    #[error("`outpost-call-id` is not one value of 1 to {max} printable ASCII characters")]
    InvalidCallId { max: usize },
    #[error("the call's headers have {size} bytes; this node takes {max} (`ingress.max_header_list_size`)")]
    HeadersTooLarge { size: usize, max: usize },
    #[error("the request is larger than {max} bytes (`ingress.max_message_size`)")]
    RequestTooLarge { max: usize },
    #[error("module `{module}` has answered with more than {max} bytes (`external.{module}.max_message_size`)")]
    ResponseTooLarge { module: ModuleName, max: usize },
    #[error(
        "this node has no room for the request: unanswered requests may take {max} bytes (`ingress.max_request_bytes`)"
    )]
    RequestBufferFull { max: usize },
    #[error(
        "this node takes {max} WebSockets and event streams (`ingress.max_sockets`), and seven eighths of that from one client"
    )]
    TooManySockets { max: usize },
    #[error("the request's message has not come within {} (`ingress.message_timeout`)", humantime::format_duration(*.0))]
    RequestTimeout(Duration),
    #[error("the method takes exactly one message, and the request has {0}")]
    InvalidMessageCount(&'static str),
    #[error("a message has the flag of compression, but the request names no encoding")]
    MissingEncoding,
    #[error("module `{module}` has no method `{path:.200}` in the `.proto` file that this node was built with")]
    UnknownMethod { module: ModuleName, path: String },
    #[error(
        "module `{module}` already runs {max} calls of methods with `DEDUPE`, the limit (`cluster.dedupe_entries`)"
    )]
    DedupeFull { module: ModuleName, max: usize },
    #[error("module `{module}` has run this call, and its answer was too large to keep (`cluster.dedupe_bytes`)")]
    ResponseNotCached { module: ModuleName },
    #[error("another node sent a call that this one can't read: {0}")]
    MalformedCall(String),
    #[error(
        "module `{module}` was restored from a checkpoint that was written while this call ran: the state may contain \
         the call's effect"
    )]
    Interrupted { module: ModuleName },
    #[error("the call did not finish within {} after its last caller had gone", humantime::format_duration(*.0))]
    Abandoned(Duration),
    #[error("the request's key `{field}` {problem}")]
    InvalidKey { field: String, problem: &'static str },
    #[error("the request can't be decompressed: {0}")]
    InvalidCompression(String),
    #[error("the request is compressed with `{0:.40}`, which this node can't read; use gzip, deflate or zstd")]
    UnknownEncoding(String),
    #[error("the request can't be read: {0}")]
    InvalidRequest(String),
    #[error("the module's response can't be read: {0}")]
    InvalidResponse(String),
    #[error("module `{module}` may have lost the answer of an earlier try of this call, and does not run it again")]
    ResponseEvicted { module: ModuleName },
    #[error("{0}")]
    EntityBusy(String),
    #[error("{0}")]
    EntityLimit(String),
    #[error("entities call each other in a circle: {0}; let a reminder make one of the calls")]
    EntityDeadlock(String),
    #[error("the store of `{module}` has failed to load the entity; `outpost status` has its error")]
    LoadFailed { module: ModuleName },
    #[error("the store of `{module}` has failed to save the entity; `outpost status` has its error")]
    CommitUnconfirmed { module: ModuleName },
    #[error("the store of `{module}` does not answer; `outpost status` has its error")]
    StoreUnreachable { module: ModuleName },
    #[error("module `{module}` has not saved the change, and has undone it: {problem}")]
    UnserializableState { module: ModuleName, problem: String },
    #[error("module `{module}` has run this call, and its entity has not kept the answer")]
    EntityResponseNotCached { module: ModuleName },
    #[error("the reminder has fired already, or was cancelled")]
    StaleReminder,
}

/// The part of a budget that has no room for a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BudgetLimit {
    #[error("its queue is full (`queue = {0}`)")]
    Queue(usize),
    #[error("the requests in its queue are too large (`queue_bytes = {0}`)")]
    Bytes(usize),
    #[error("the call's turn did not come in time (`queue_timeout = \"{}\"`)", humantime::format_duration(*.0))]
    Timeout(Duration),
    #[error("the call's turn would come too late for its deadline (`concurrency = {0}`)")]
    Deadline(usize),
    #[error("its queue is full, and this caller has more calls in it than others")]
    Displaced,
    #[error("this client has {0} streams open, all that one client may have of its `concurrency`")]
    Share(usize),
}

impl CallError {
    /// Returns the status for an error that the framework finds inside a module's server, such as a busy entity.
    ///
    /// The status has the error as its source. A source never crosses a call. So it tells this status from one that the
    /// module hands on from a call of its own, which loses its outcome and its reason.
    pub(crate) fn into_inside_status(self) -> Status {
        let mut status = self.status();
        status.set_source(Arc::new(self));
        status
    }

    /// Returns the error behind a status of [`CallError::into_inside_status`].
    pub(crate) fn behind(status: &Status) -> Option<&Self> {
        status.source()?.downcast_ref()
    }

    /// Returns the error behind a server's response, if it has a status of [`CallError::into_inside_status`].
    pub(crate) fn inside(response: &Response) -> Option<&Self> {
        Self::behind(response.extensions().get()?)
    }

    fn status(&self) -> Status {
        let (code, outcome, reason) = self.row();
        let mut status = Status::new(code, self.to_string());
        let metadata = status.metadata_mut();
        metadata.insert(keys::OUTCOME, MetadataValue::from_static(outcome));
        metadata.insert(keys::REASON, MetadataValue::from_static(reason));
        if let Some(epoch) = self.epoch() {
            metadata.insert(keys::EPOCH, epoch.0.into());
        }
        if let Some(host) = self.lost_host().and_then(|host| host.parse().ok()) {
            metadata.insert(keys::LOST_HOST, host);
        }
        status
    }

    /// Returns what callers get: the gRPC code, whether the module may have run, and a reason for programs. The reason
    /// never changes, even if the text does. docs/errors.md has the same table.
    fn row(&self) -> (Code, &'static str, &'static str) {
        use headers::{NOT_EXECUTED as NO, UNKNOWN as MAYBE};
        // No `_` arm, so a new variant must choose here.
        match self {
            Self::DeadlineExceeded => (Code::DeadlineExceeded, MAYBE, "deadline-exceeded"),
            Self::Panicked => (Code::Internal, MAYBE, "panicked"),
            Self::InvalidStatus => (Code::Internal, MAYBE, "invalid-status"),
            Self::Service { .. } => (Code::Internal, MAYBE, "service-failed"),
            Self::UnknownService(_) => (Code::Unimplemented, NO, "unknown-service"),
            Self::InvalidPath(_) => (Code::Unimplemented, NO, "invalid-path"),
            Self::Denied(CallDenial::Token(_)) => (Code::Unauthenticated, NO, "invalid-token"),
            Self::Denied(CallDenial::Expired) => (Code::Unauthenticated, NO, "expired-certificate"),
            Self::Denied(CallDenial::Nameless(_)) => (Code::Unauthenticated, NO, "unauthenticated"),
            Self::Denied(CallDenial::Private { .. } | CallDenial::Client { .. }) => {
                (Code::PermissionDenied, NO, "client-denied")
            }
            Self::Denied(CallDenial::Module { .. }) => (Code::PermissionDenied, NO, "module-denied"),
            // The module may run on another node, or here again soon.
            Self::ModuleStopped { .. } => (Code::Unavailable, NO, "module-stopped"),
            Self::NoHost { .. } => (Code::Unavailable, NO, "no-host"),
            Self::WrongNode { .. } | Self::WrongCluster => (Code::Unavailable, NO, "wrong-node"),
            Self::NodeStopping { .. } | Self::StreamClosed { .. } => (Code::Unavailable, MAYBE, "node-stopping"),
            Self::RoutingLoop { .. } => (Code::FailedPrecondition, NO, "routing-loop"),
            Self::PoolFull { .. } => (Code::ResourceExhausted, NO, "pool-full"),
            Self::ConnectionLost { .. } | Self::ExternalConnectionLost { .. } => {
                (Code::Unavailable, MAYBE, "connection-lost")
            }
            // Clients and proxies repeat a call that is UNAVAILABLE.
            Self::PoisonCall { .. } => (Code::Internal, MAYBE, "poison-call"),
            Self::CancelledByMove { .. } | Self::Moved { .. } => (Code::Unavailable, MAYBE, "moved"),
            Self::LeaseLost { .. } => (Code::Unavailable, MAYBE, "lease-lost"),
            Self::Fenced { .. } => (Code::Unavailable, MAYBE, "fenced"),
            Self::Interrupted { .. } => (Code::Unavailable, MAYBE, "interrupted"),
            Self::QueueFull { .. } | Self::QueueBytesExceeded { .. } => (Code::ResourceExhausted, NO, "queue-full"),
            Self::OverBudget { .. } => (Code::ResourceExhausted, NO, "over-budget"),
            Self::Overloaded { .. } => (Code::ResourceExhausted, NO, "overloaded"),
            Self::DedupeFull { .. } => (Code::ResourceExhausted, NO, "dedupe-full"),
            Self::HeadersTooLarge { .. } => (Code::ResourceExhausted, NO, "headers-too-large"),
            Self::CallDepthExceeded(_) => (Code::ResourceExhausted, NO, "call-depth-exceeded"),
            Self::StartupDeadlock(_) => (Code::FailedPrecondition, NO, "startup-deadlock"),
            Self::ResponseNotCached { .. } | Self::EntityResponseNotCached { .. } => {
                (Code::FailedPrecondition, MAYBE, "response-not-cached")
            }
            // The node that repeats a call gives its caller the error of the earlier try.
            Self::ResponseEvicted { .. } => (Code::FailedPrecondition, NO, "response-evicted"),
            Self::EntityBusy(_) => (Code::Aborted, NO, "entity-busy"),
            Self::EntityLimit(_) => (Code::ResourceExhausted, NO, "entity-limit"),
            Self::EntityDeadlock(_) => (Code::FailedPrecondition, NO, "entity-deadlock"),
            Self::LoadFailed { .. } | Self::StoreUnreachable { .. } => (Code::Unavailable, NO, headers::LOAD_FAILED),
            Self::CommitUnconfirmed { .. } => (Code::Unavailable, MAYBE, headers::COMMIT_UNCONFIRMED),
            Self::UnserializableState { .. } => (Code::Internal, MAYBE, "unserializable-state"),
            Self::StaleReminder => (Code::Aborted, NO, "stale-reminder"),
            Self::MalformedCall(_) => (Code::InvalidArgument, NO, "malformed-call"),
            Self::InvalidRequest(_) | Self::InvalidCompression(_) => (Code::InvalidArgument, NO, "invalid-request"),
            Self::InvalidResponse(_) => (Code::Internal, MAYBE, "invalid-response"),
            Self::InvalidKey { .. } => (Code::InvalidArgument, NO, "invalid-key"),
            Self::UnknownEncoding(_) => (Code::Unimplemented, NO, "unknown-encoding"),
            Self::InvalidCallId { .. } => (Code::InvalidArgument, NO, "invalid-call-id"),
            // The next three have the codes of gRPC's own table of statuses.
            Self::RequestTooLarge { .. } => (Code::ResourceExhausted, NO, "request-too-large"),
            Self::InvalidMessageCount(_) => (Code::Unimplemented, NO, "invalid-message-count"),
            Self::MissingEncoding => (Code::Internal, NO, "missing-encoding"),
            Self::ResponseTooLarge { .. } => (Code::ResourceExhausted, MAYBE, "response-too-large"),
            Self::RequestBufferFull { .. } => (Code::ResourceExhausted, NO, "request-buffer-full"),
            Self::TooManySockets { .. } => (Code::Unavailable, MAYBE, "too-many-sockets"),
            Self::RequestTimeout(_) => (Code::DeadlineExceeded, NO, "request-timeout"),
            Self::UnknownMethod { .. } => (Code::Unimplemented, NO, "unknown-method"),
            Self::Abandoned(_) => (Code::Cancelled, MAYBE, "abandoned"),
        }
    }

    /// Returns the epoch of the assignment that the call met. For a stream that ended because its module moves, returns
    /// the epoch at which the stream can go on.
    fn epoch(&self) -> Option<Epoch> {
        match self {
            Self::ConnectionLost { epoch, .. }
            | Self::ModuleStopped { epoch, .. }
            | Self::NoHost { epoch, .. }
            | Self::WrongNode { epoch, .. } => *epoch,
            Self::CancelledByMove { epoch, .. }
            | Self::Moved { epoch, .. }
            | Self::LeaseLost { epoch, .. }
            | Self::Fenced { epoch, .. } => Some(*epoch),
            _ => None,
        }
    }

    /// Returns the node or the server whose connection has broken.
    fn lost_host(&self) -> Option<String> {
        match self {
            Self::ConnectionLost { node, .. } => Some(node.to_string()),
            Self::ExternalConnectionLost { server, .. } => Some(server.to_string()),
            _ => None,
        }
    }
}

/// Returns whether an error may be gone when the call is made again later.
pub(crate) fn may_pass(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted | Code::Aborted)
}

/// Returns the first error of a type among an error and its sources.
pub(crate) fn cause<'a, T: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a T> {
    iter::successors(Some(error), |error| (*error).source()).find_map(<dyn Error>::downcast_ref)
}

impl From<CallError> for Status {
    fn from(error: CallError) -> Self {
        error.status()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::tokens::BadToken;

    /// Returns errors that callers may see, each of another variant.
    fn all() -> Vec<CallError> {
        let module = || ModuleName::parse("cart").unwrap();
        let epoch = Epoch(3);
        vec![
            CallError::DeadlineExceeded,
            CallError::Panicked,
            CallError::UnknownService("shop.v1.Cart".to_owned()),
            CallError::InvalidPath("/".to_owned()),
            CallDenial::Token(BadToken::Expired).into(),
            CallDenial::Expired.into(),
            CallDenial::Nameless(module()).into(),
            CallDenial::Client { module: module(), why: "it is internal" }.into(),
            CallDenial::Module { from: module(), module: module(), why: "".into() }.into(),
            CallError::ModuleStopped { module: module(), epoch: Some(epoch) },
            CallError::NodeStopping { module: module() },
            CallError::WrongCluster,
            CallError::StartupDeadlock(vec![module()]),
            CallError::OverBudget { module: module(), exceeded: BudgetLimit::Queue(1) },
            CallError::Overloaded { module: module(), waited: Duration::ZERO },
            CallError::CallDepthExceeded(64),
            CallError::InvalidStatus,
            CallError::TooManySockets { max: 1 },
            CallError::Service { module: module(), error: String::new() },
            CallError::NoHost { module: module(), epoch: Some(epoch) },
            CallError::QueueFull { module: module(), max: 1 },
            CallError::QueueBytesExceeded { module: module(), max: 1 },
            CallError::WrongNode { module: module(), epoch: None },
            CallError::ConnectionLost { module: module(), node: NodeId::parse("n1").unwrap(), epoch: Some(epoch) },
            CallError::PoisonCall { module: module(), method: String::new() },
            CallError::CancelledByMove { module: module(), epoch },
            CallError::Moved { module: module(), epoch },
            CallError::LeaseLost { module: module(), epoch },
            CallError::Fenced { module: module(), epoch },
            CallError::InvalidCallId { max: 64 },
            CallError::HeadersTooLarge { size: 2, max: 1 },
            CallError::RequestTooLarge { max: 1 },
            CallError::DedupeFull { module: module(), max: 1 },
            CallError::ResponseNotCached { module: module() },
            CallError::Interrupted { module: module() },
            CallError::MalformedCall("it has no path".to_owned()),
            CallError::Abandoned(Duration::from_secs(30)),
            CallError::EntityBusy(String::new()),
            CallError::EntityLimit(String::new()),
            CallError::EntityDeadlock(String::new()),
            CallError::LoadFailed { module: module() },
            CallError::CommitUnconfirmed { module: module() },
            CallError::StoreUnreachable { module: module() },
            CallError::UnserializableState { module: module(), problem: String::new() },
            CallError::StaleReminder,
        ]
    }

    #[test]
    fn every_call_error_is_documented_in_errors_md() {
        let page = include_str!("../../../docs/errors.md");
        for error in all() {
            let (_, _, reason) = error.row();
            let epoch = error.epoch();
            let status = Status::from(error);
            let told = |key| status.metadata().get(key).map(|value| value.to_str().unwrap().to_owned());
            let code = format!("{:?}", status.code());
            // Pages write RESOURCE_EXHAUSTED for `ResourceExhausted`.
            let words = code.chars().enumerate().map(|(at, letter)| {
                if letter.is_uppercase() && at > 0 { format!("_{letter}") } else { letter.to_string() }
            });
            let code = words.collect::<String>().to_uppercase();
            let row = format!("| `{reason}` | {code} | `{}` |", told(keys::OUTCOME).unwrap());
            assert!(page.contains(&row), "docs/errors.md has no row that begins {row}");
            assert_eq!(told(keys::REASON).as_deref(), Some(reason));
            assert_eq!(told(keys::EPOCH), epoch.map(|epoch| epoch.to_string()));
        }
    }
}
