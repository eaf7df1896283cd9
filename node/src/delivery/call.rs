//! The [`Call`] type, and the code that dispatches a stored call.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderName, HeaderValue, header::AsHeaderName};
use http_body_util::Full;
use outpost_proto::{
    keys::metadata::{LOST_HOST, REASON},
    shard::{AsKey, Key},
};
use prost::Message;
use tokio::time::Instant;
use tonic::{Code, Status, body::Body, metadata::MetadataMap};

use super::attempt::DeliveryError;
use crate::{
    call::{channel::Channel, upload::Upload},
    context::{
        deadline,
        headers::{self, CALL_ID, COMMITTED, OUTBOX_TAKEN},
        message::{self, Reply},
        trace::{TRACEPARENT, TRACESTATE, Trace},
    },
    module::Context,
};

/// Maximum size of a stored trace header, in bytes. W3C Trace Context only requires propagating 512 characters of
/// `tracestate`.
const MAX_TRACE_HEADER_LEN: usize = 512;

/// A deferred method call that can be stored and delivered later.
///
/// `outpost-build` generates a constructor for every unary method. For example, a `Wallet` service gets
/// `WalletCall::deposit(&request)` in the `wallet_server` module.
///
/// Pass a `Call` to [`Outbox::send`](crate::Outbox::send) to send it as a one-way call, or turn it into a
/// [`Reminder`](crate::Reminder) with [`after`](Call::after), [`at`](Call::at), [`every`](Call::every) or
/// [`cron`](Call::cron).
///
/// The current trace context is captured when the call is constructed, and is propagated when it is delivered.
///
/// # Examples
///
/// ```
/// # use outpost_docs::v1::{Name, counter_server::CounterCall};
/// let call = CounterCall::add(&Name { name: "ada".into() });
/// assert_eq!(call.method(), "/app.v1.Counter/Add");
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Call {
    /// Full gRPC path of the target method.
    pub(crate) method: String,
    /// Key extracted from the request, if the method is keyed.
    pub(crate) key: Option<Key>,
    pub(crate) request: Bytes,
    /// The `traceparent` and optional `tracestate` header values, separated by a space. Empty if the call is not
    /// traced.
    pub(crate) trace: String,
}

impl Call {
    #[doc(hidden)]
    pub fn new(method: &str, key: Option<&(impl AsKey + ?Sized)>, request: &impl Message) -> Self {
        let request = request.encode_to_vec().into();
        Self { method: method.to_owned(), key: key.map(Key::new), request, trace: current_trace() }
    }

    /// Returns the gRPC path of the target method, such as `/wallets.v1.Wallet/Deposit`.
    #[must_use]
    pub fn method(&self) -> &str {
        &self.method
    }

    /// Decodes the request message. This is mainly useful in unit tests.
    ///
    /// # Errors
    ///
    /// Returns `INTERNAL` if the request cannot be decoded as `M`.
    pub fn request<M: Message + Default>(&self) -> Result<M, Status> {
        M::decode(self.request.clone()).map_err(|error| Status::internal(error.to_string()))
    }
}

fn current_trace() -> String {
    let Some(trace) = Trace::current() else { return String::new() };
    let mut fields = MetadataMap::new();
    trace.inject(&mut fields);
    let Some(parent) = trace_header(&fields, TRACEPARENT) else { return String::new() };
    match trace_header(&fields, TRACESTATE) {
        Some(state) => format!("{parent} {state}"),
        None => parent.to_owned(),
    }
}

fn trace_header(headers: &MetadataMap, name: impl AsHeaderName) -> Option<&str> {
    headers.as_ref().get(name)?.to_str().ok().filter(|text| text.len() <= MAX_TRACE_HEADER_LEN)
}

/// The parameters for a single attempt at a stored call.
pub(super) struct SavedCall<'a> {
    pub(super) method: &'a str,
    pub(super) request: &'a [u8],
    pub(super) trace: &'a str,
    pub(super) call_id: &'a str,
    pub(super) timeout: Duration,
    pub(super) headers: HeaderMap,
}

impl SavedCall<'_> {
    /// Sends the call and returns its status, including the [`OUTBOX_TAKEN`] header if the receiver set it.
    ///
    /// If the call has no trace context, a new trace named `span` is started.
    pub(super) async fn send(self, context: &Context, channel: &Channel, span: &str) -> Status {
        let has_trace = !self.trace.is_empty();
        let call = self.call(channel).boxed();
        if has_trace { call.await } else { context.trace(span, call).await }
    }

    async fn call(self, channel: &Channel) -> Status {
        let mut body = BytesMut::with_capacity(message::PREFIX + self.request.len());
        message::put_prefix(self.request.len(), &mut body);
        body.extend_from_slice(self.request);
        let body = body.freeze();
        let mut builder = http::Request::post(self.method)
            .version(http::Version::HTTP_2)
            .header(http::header::CONTENT_TYPE, "application/grpc")
            .header(CALL_ID, self.call_id);
        // Drop malformed trace headers instead of failing the call.
        let values =
            self.trace.splitn(2, ' ').map_while(|value| HeaderValue::try_from(value).ok().filter(|it| !it.is_empty()));
        for (name, value) in [TRACEPARENT, TRACESTATE].into_iter().zip(values) {
            builder = builder.header(name, value);
        }
        let mut request = match builder.body(Body::new(Full::new(body.clone()))) {
            Ok(request) => request,
            Err(error) => return Status::internal(format!("failed to build a request from the stored call: {error}")),
        };
        request.headers_mut().extend(self.headers);
        if let Some(at) = Instant::now().checked_add(self.timeout) {
            deadline::write(at, request.headers_mut());
        }
        let Ok(response) = channel.send(request, Upload::Whole(body)).await;
        let reply = Reply::read(response).await;
        let status = Status::from_header_map(reply.trailers.as_ref().unwrap_or(&reply.headers));
        let mut status = status.unwrap_or_else(|| Status::unknown("response is missing a gRPC status"));
        if let Some(nonce) = reply.headers.get(OUTBOX_TAKEN) {
            status.metadata_mut().as_mut().insert(HeaderName::from_static(OUTBOX_TAKEN), nonce.clone());
        }
        status
    }
}

/// Classifies the status of a call as a success, a failed attempt or a postponement.
pub(super) fn result(status: &Status) -> Result<(), DeliveryError> {
    // An error wrapped in `commit_anyway` has taken effect and must not be retried.
    if status.code() == Code::Ok || status.metadata().as_ref().contains_key(COMMITTED) {
        return Ok(());
    }
    // Calls to a deleted prefix are dropped, so that they neither recreate the entity nor become dead letters.
    if status.metadata().get(REASON).is_some_and(|reason| reason == headers::ENTITY_DELETED) {
        return Ok(());
    }
    let is_not_executed = headers::is_not_executed(status.metadata().as_ref());
    let error = describe(status);
    match status.code() {
        Code::Unavailable | Code::ResourceExhausted | Code::Aborted if is_not_executed => {
            Err(DeliveryError::Postponed(error))
        }
        // During a rollout, the call may reach a version that doesn't have the method. tonic reports this as
        // `Unimplemented` with an empty message and without our not-executed marker. If there is a message, the method
        // ran and returned this code itself.
        Code::Unimplemented if is_not_executed || status.message().is_empty() => Err(DeliveryError::Postponed(error)),
        _ if status.metadata().contains_key(LOST_HOST) => Err(DeliveryError::HostLost(error)),
        _ => Err(DeliveryError::Failed(error)),
    }
}

pub(super) fn describe(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}
