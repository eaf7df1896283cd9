//! Defines [`Call`], and makes a call that was saved.

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body_util::Full;
use outpost_proto::shard::{AsKey, Key};
use prost::Message;
use tonic::{Status, body::Body, metadata::MetadataMap};

use crate::{
    call::{channel::Channel, upload::Upload},
    context::{
        deadline,
        headers::TAKEN,
        message::{self, Reply},
        trace::{TRACEPARENT, TRACESTATE, Trace},
    },
};

/// The most bytes of a `tracestate` that are saved. W3C Trace Context asks for no more.
const MAX_TRACE_FIELD: usize = 512;
/// The deadline of an attempt, as `grpc-timeout` has it.
const DEADLINE: &str = "60S";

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
    let field = |name| fields.as_ref().get(name)?.to_str().ok().filter(|text| text.len() <= MAX_TRACE_FIELD);
    let Some(parent) = field(TRACEPARENT) else { return String::new() };
    field(TRACESTATE).map_or(parent.to_owned(), |state| format!("{parent} {state}"))
}

/// Makes one attempt of a saved call, and returns the status of its answer, with the field [`TAKEN`].
pub(crate) async fn attempt(channel: Channel, method: &str, request: &[u8], trace: &str, fields: HeaderMap) -> Status {
    let mut body = BytesMut::with_capacity(message::PREFIX + request.len());
    message::put_prefix(request.len(), &mut body);
    body.extend_from_slice(request);
    let body = body.freeze();
    let mut head = http::Request::post(method)
        .version(http::Version::HTTP_2)
        .header(http::header::CONTENT_TYPE, "application/grpc")
        .header(deadline::HEADER, DEADLINE);
    // A call does without a trace that is damaged.
    let values = trace.splitn(2, ' ').map_while(|value| HeaderValue::try_from(value).ok().filter(|it| !it.is_empty()));
    for (name, value) in [TRACEPARENT, TRACESTATE].into_iter().zip(values) {
        head = head.header(name, value);
    }
    let mut request = match head.body(Body::new(Full::new(body.clone()))) {
        Ok(request) => request,
        Err(error) => return Status::internal(format!("the saved call is damaged: {error}")),
    };
    request.headers_mut().extend(fields);
    let Ok(response) = channel.send(request, Upload::Whole(body)).await;
    let reply = Reply::read(response).await;
    let status = Status::from_header_map(reply.trailers.as_ref().unwrap_or(&reply.headers));
    let mut status = status.unwrap_or_else(|| Status::unknown("the answer has no status"));
    status
        .metadata_mut()
        .as_mut()
        .extend(reply.headers.get(TAKEN).map(|nonce| (HeaderName::from_static(TAKEN), nonce.clone())));
    status
}
