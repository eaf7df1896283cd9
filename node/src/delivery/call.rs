//! Defines [`Call`], and makes a call that was saved.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderName, HeaderValue, header::AsHeaderName};
use http_body_util::Full;
use outpost_proto::{
    keys::metadata::LOST_HOST,
    shard::{AsKey, Key},
};
use prost::Message;
use tokio::time::Instant;
use tonic::{Code, Status, body::Body, metadata::MetadataMap};

use super::attempt::Failure;
use crate::{
    call::{channel::Channel, upload::Upload},
    context::{
        deadline,
        headers::{self, CALL_ID, COMMITTED, TAKEN},
        message::{self, Reply},
        trace::{TRACEPARENT, TRACESTATE, Trace},
    },
    module::Context,
};

/// The most bytes of a `tracestate` that are saved. W3C Trace Context asks for no more.
const MAX_TRACE_FIELD: usize = 512;

/// A call of a method, which is saved now and made later. `outpost-build` generates a constructor for each unary method:
/// `WalletCall::deposit(&request)`, in the module `wallet_server`.
///
/// [`Outbox::send`](crate::Outbox::send) takes it as a one-way call. [`after`](Call::after), [`at`](Call::at),
/// [`every`](Call::every) and [`cron`](Call::cron) make a [`Reminder`](crate::Reminder) of it.
///
/// The call continues the trace in which it was built.
///
/// ```
/// # use outpost_docs::v1::{Name, counter_server::CounterCall};
/// let call = CounterCall::add(&Name { name: "ada".into() });
/// assert_eq!(call.method(), "/app.v1.Counter/Add");
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Call {
    /// The path of the method.
    pub(crate) method: String,
    /// The key of the request, if its method has one.
    pub(crate) key: Option<Key>,
    pub(crate) request: Bytes,
    /// The headers `traceparent` and `tracestate` with a space between them, as far as there are any.
    pub(crate) trace: String,
}

impl Call {
    #[doc(hidden)]
    pub fn new(method: &str, key: Option<&(impl AsKey + ?Sized)>, request: &impl Message) -> Self {
        let request = request.encode_to_vec().into();
        Self { method: method.to_owned(), key: key.map(Key::new), request, trace: current_trace() }
    }

    /// Returns the path of the method: `/wallets.v1.Wallet/Deposit`.
    #[must_use]
    pub fn method(&self) -> &str {
        &self.method
    }

    /// Returns the request, for a module's own tests.
    ///
    /// # Errors
    /// The request is no `M`.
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
    headers.as_ref().get(name)?.to_str().ok().filter(|text| text.len() <= MAX_TRACE_FIELD)
}

/// One attempt of a saved call.
pub(super) struct SavedCall<'a> {
    pub(super) method: &'a str,
    pub(super) request: &'a [u8],
    pub(super) trace: &'a str,
    pub(super) call_id: &'a str,
    pub(super) timeout: Duration,
    pub(super) headers: HeaderMap,
}

impl SavedCall<'_> {
    /// Makes the call, and returns its status with the header [`TAKEN`]. A call without a trace starts one, named `span`.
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
        let mut head = http::Request::post(self.method)
            .version(http::Version::HTTP_2)
            .header(http::header::CONTENT_TYPE, "application/grpc")
            .header(CALL_ID, self.call_id);
        // A call does without a trace that is damaged.
        let values =
            self.trace.splitn(2, ' ').map_while(|value| HeaderValue::try_from(value).ok().filter(|it| !it.is_empty()));
        for (name, value) in [TRACEPARENT, TRACESTATE].into_iter().zip(values) {
            head = head.header(name, value);
        }
        let mut request = match head.body(Body::new(Full::new(body.clone()))) {
            Ok(request) => request,
            Err(error) => return Status::internal(format!("the saved call is damaged: {error}")),
        };
        request.headers_mut().extend(self.headers);
        if let Some(at) = Instant::now().checked_add(self.timeout) {
            deadline::write(at, request.headers_mut());
        }
        let Ok(response) = channel.send(request, Upload::Whole(body)).await;
        let reply = Reply::read(response).await;
        let status = Status::from_header_map(reply.trailers.as_ref().unwrap_or(&reply.headers));
        let mut status = status.unwrap_or_else(|| Status::unknown("the response has no status"));
        if let Some(nonce) = reply.headers.get(TAKEN) {
            status.metadata_mut().as_mut().insert(HeaderName::from_static(TAKEN), nonce.clone());
        }
        status
    }
}

/// Decides whether the status of a call counts as an attempt.
pub(super) fn result(status: &Status) -> Result<(), Failure> {
    if status.code() == Code::Ok || status.metadata().as_ref().contains_key(COMMITTED) {
        return Ok(());
    }
    let is_not_executed = headers::is_not_executed(status.metadata().as_ref());
    let error = describe(status);
    match status.code() {
        Code::Unavailable | Code::ResourceExhausted | Code::Aborted if is_not_executed => {
            Err(Failure::Postponed(error))
        }
        // During a rollout, the call may meet a version without the method. tonic reports that with no message, and no mark of
        // ours. A method that returns this code itself has run.
        Code::Unimplemented if is_not_executed || status.message().is_empty() => Err(Failure::Postponed(error)),
        _ if status.metadata().contains_key(LOST_HOST) => Err(Failure::HostLost(error)),
        _ => Err(Failure::Failed(error)),
    }
}

pub(super) fn describe(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}
