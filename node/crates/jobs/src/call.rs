//! The [`Call`] type.

use std::{
    marker::PhantomData,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use http::header::AsHeaderName;
use outpost_call::{
    context::{
        trace::{TRACEPARENT, TRACESTATE, Trace},
        wire::{Decode, Encode},
    },
    routing::shard::key_field,
};
use outpost_module::service::envelope::{JsonRequest, MethodArgs};
use outpost_proto::{
    id::Timestamp,
    shard::{AsKey, Key},
};
use tonic::{Status, metadata::MetadataMap};

use crate::{description::JobId, reply::ReplyMethod, routes::MethodRoutes};

/// Maximum size of a single request, in bytes.
const MAX_REQUEST_BYTES: usize = 256 << 10;
/// Maximum size of a stored trace header, in bytes. W3C Trace Context only requires propagating 512 characters of
/// `tracestate`.
const MAX_TRACE_HEADER_LEN: usize = 512;

/// A deferred method call that can be stored and delivered later.
///
/// A constructor is generated for every unary method. For example, a `Wallet` service gets `WalletCall::deposit`, which
/// takes the same arguments as the handle's method. `Req` and `Res` are the method's request and response types, and `METHOD` is a
/// generated number that identifies the method. Use [`untyped`](Call::untyped) to mix calls to different methods, or to
/// name the type of a call.
///
/// Pass a `Call` to [`Outbox::send`](crate::outbox::Outbox::send), [`JobQueue::enqueue`](crate::job_queue::JobQueue::enqueue) or
/// `Entity::remind`. With any of them, [`after`](Call::after) or [`at`](Call::at) makes it run
/// later. A reminder can also repeat, with [`every`](Call::every) or [`cron`](Call::cron).
///
/// The current trace context is captured when the call is constructed, and is propagated when it is delivered.
///
/// # Examples
///
/// ```
/// # use std::time::Duration;
/// # use outpost_docs::v1::{Name, counter_server::CounterCall};
/// let call = CounterCall::add(&Name { name: "ada".into() }).after(Duration::from_secs(60));
/// assert_eq!(call.method(), "/app.v1.Counter/Add");
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Call<Req = (), Res = (), const METHOD: u32 = 0> {
    /// Full gRPC path of the target method.
    #[doc(hidden)]
    pub method: String,
    /// Key extracted from the request, if the method is keyed.
    #[doc(hidden)]
    pub key: Option<Key>,
    #[doc(hidden)]
    pub request: Bytes,
    /// Set if the request is known to be that of a Rust method.
    pub(crate) canonical_form: Option<CanonicalForm>,
    /// The reason why the request could not be encoded, which is reported when the call is sent.
    error: Option<Box<str>>,
    /// The `traceparent` and optional `tracestate` header values, separated by a space. Empty if the call is not
    /// traced.
    #[doc(hidden)]
    pub trace: String,
    #[doc(hidden)]
    pub options: CallOptions,
    _types: PhantomData<fn() -> (Req, Res)>,
}

/// The settings of a single call.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CallOptions {
    /// Path of the sender's method that receives the outcome.
    pub reply_to: Option<&'static str>,
    /// The identity of the entity that awaits the reply.
    pub sender_identity: Option<u64>,
    pub start: Option<Moment>,
    /// A relative deadline is counted from the start.
    pub deadline: Option<Moment>,
    pub is_unordered: bool,
    pub priority: i32,
    pub job: Option<JobAction>,
}

/// The change that a commit makes to the job with the given ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JobAction {
    Enqueue(JobId),
    Cancel(JobId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    After(Duration),
    At(Timestamp),
}

/// Returns the canonical form of an encoded request.
type CanonicalForm = fn(Bytes) -> Result<Vec<u8>, Status>;

/// The period in which a call may be attempted.
#[derive(Debug, Clone, Copy)]
pub struct CallSchedule {
    pub not_before: Option<Timestamp>,
    pub deadline: Option<Timestamp>,
}

impl Moment {
    fn resolve(self, now: Timestamp) -> Timestamp {
        match self {
            Self::After(delay) => now.saturating_add(delay),
            Self::At(time) => time,
        }
    }
}

impl CallOptions {
    /// Returns the schedule of a call that is stored at `now`.
    pub fn schedule(&self, now: Timestamp) -> CallSchedule {
        let not_before = self.start.map(|start| start.resolve(now));
        let deadline = self.deadline.map(|deadline| deadline.resolve(not_before.unwrap_or(now).max(now)));
        CallSchedule { not_before, deadline }
    }
}

impl Call {
    #[doc(hidden)]
    pub fn new(method: &str, key: Option<&(impl AsKey + ?Sized)>, request: &impl Encode) -> Self {
        Self::encoded(method, key.map(Key::new), request.to_wire())
    }

    #[doc(hidden)]
    pub fn of_rust_method<A: MethodArgs>(request: JsonRequest<A>) -> Self {
        let encoded = request.to_wire();
        let canonical_form: CanonicalForm = |encoded| JsonRequest::<A>::from_wire(encoded)?.canonical_args();
        Self { canonical_form: Some(canonical_form), ..Self::encoded(A::PATH, request.key, encoded) }
    }

    fn encoded(method: &str, key: Option<Key>, request: Result<Vec<u8>, Status>) -> Self {
        let error = request.as_ref().err().map(|status| status.message().into());
        Self { error, ..Self::from_parts(method.to_owned(), key, request.unwrap_or_default().into(), current_trace()) }
    }

    #[doc(hidden)]
    pub fn from_parts(method: String, key: Option<Key>, request: Bytes, trace: String) -> Self {
        Self {
            method,
            key,
            request,
            canonical_form: None,
            error: None,
            trace,
            options: CallOptions::default(),
            _types: PhantomData,
        }
    }

    pub(crate) fn cancellation(id: JobId) -> Self {
        let mut call = Self::from_parts(String::new(), None, Bytes::new(), String::new());
        call.options.job = Some(JobAction::Cancel(id));
        call
    }

    /// Returns `true` if the call neither waits for earlier ones nor holds up later ones.
    pub(crate) fn is_unordered(&self, routes: &MethodRoutes) -> bool {
        self.options.is_unordered
            || self.options.start.is_some()
            || self.options.deadline.is_some()
            || routes.queues.get(&self.method).is_some_and(|queue| queue.is_ordered == Some(false))
    }

    /// Returns `true` if an entity stores this event or one-way call as a job, instead of in its outbox.
    pub(crate) fn needs_job(&self, routes: &MethodRoutes) -> bool {
        routes.is_limited(&self.method) || self.joins_job_sequence(routes)
    }

    /// Returns `true` if the job for this event or one-way call has to wait for the entity's earlier ones.
    pub(crate) fn joins_job_sequence(&self, routes: &MethodRoutes) -> bool {
        routes.has_job_sequences(&self.method) && !self.is_unordered(routes)
    }

    /// Returns a copy of an event that is addressed to one of its subscribers.
    pub(crate) fn to_subscriber(&self, method: &str) -> Self {
        Self { method: method.to_owned(), ..self.clone() }
    }
}

impl<Req, Res, const METHOD: u32> Call<Req, Res, METHOD> {
    /// Delivers the outcome of the call to a method of the entity that sends it.
    ///
    /// `method` is generated for an entity method that takes a [`Reply`](crate::reply::Reply), which must be for the method that is
    /// called. Otherwise, the code doesn't compile.
    ///
    /// The call ends when the method succeeds, when it refuses the call, or when the call runs out of attempts or
    /// reaches its [deadline](Call::within). It never becomes a dead letter. A method refuses a call by returning
    /// a `Refusal`, `INVALID_ARGUMENT`, `NOT_FOUND`, `ALREADY_EXISTS`, `FAILED_PRECONDITION` or `OUT_OF_RANGE`. Other codes are
    /// retried, and so are Outpost's own errors, even if the method passes them on with `?`.
    ///
    /// ```ignore
    /// let charge = PaymentCall::charge(&request).within(Duration::from_secs(600));
    /// self.outbox.send(order, charge.reply_to(OrderCall::charged))?;
    /// ```
    pub fn reply_to(mut self, method: fn() -> ReplyMethod<Req, Res, METHOD>) -> Self {
        self.options.reply_to = Some(method().path);
        self
    }

    /// Gives up on the call if it hasn't succeeded within `time` of being stored, or of the end of its
    /// [delay](Call::after).
    ///
    /// A running attempt is cancelled at the deadline. A call with a [reply method](Call::reply_to) then ends with
    /// `DEADLINE_EXCEEDED`. Any other call is dropped with a warning in the log.
    ///
    /// A call with a deadline is [unordered](Call::unordered), so that it cannot get stuck behind another one.
    pub fn within(mut self, time: Duration) -> Self {
        self.options.deadline = Some(Moment::After(time));
        self
    }

    /// Delays the first attempt by `time`, counted from when the call is stored.
    ///
    /// A delayed one-way call is [unordered](Call::unordered). To be able to cancel it, enqueue it as a
    /// [job](crate::job_queue::JobQueue) or set a [reminder](crate::reminder::Reminder) instead.
    pub fn after(mut self, time: Duration) -> Self {
        self.options.start = Some(Moment::After(time));
        self
    }

    /// [Delays](Call::after) the first attempt until `time`. If that is in the past, the call is due immediately.
    pub fn at(mut self, time: SystemTime) -> Self {
        let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        self.options.start = Some(Moment::At(Timestamp(0).saturating_add(since_epoch)));
        self
    }

    /// Lets the call run concurrently with the sender's other calls to the same receiver.
    ///
    /// It neither waits for earlier calls nor blocks later ones, even if it becomes a dead letter.
    pub fn unordered(mut self) -> Self {
        self.options.is_unordered = true;
        self
    }

    /// Sets the priority of a [job](crate::job_queue::JobQueue), which is 0 by default.
    ///
    /// Among the due jobs with the same method and [key](crate::queue::Queue::key), those with a higher priority
    /// start first. An [ordered](crate::queue::Queue::ordered) queue ignores priorities.
    pub fn priority(mut self, priority: i32) -> Self {
        self.options.priority = priority;
        self
    }

    /// Removes the type parameters, so that calls to different methods have the same type.
    ///
    /// The compiler then no longer checks that the sender has declared the call's receiver. If it hasn't, sending the
    /// call fails with `PERMISSION_DENIED`.
    pub fn untyped(self) -> Call {
        self.typed()
    }

    #[doc(hidden)]
    pub fn typed<NewReq, NewRes, const NEW_METHOD: u32>(self) -> Call<NewReq, NewRes, NEW_METHOD> {
        let Self { method, key, request, canonical_form, error, trace, options, .. } = self;
        Call { method, key, request, canonical_form, error, trace, options, _types: PhantomData }
    }

    /// Returns an error if the request could not be encoded.
    #[doc(hidden)]
    pub fn check_encoded(&self) -> Result<(), Status> {
        self.error.as_deref().map_or(Ok(()), |error| Err(Status::internal(error)))
    }

    /// Returns the gRPC path of the [reply method](Call::reply_to), if the call has one.
    #[must_use]
    pub fn reply_method(&self) -> Option<&str> {
        self.options.reply_to
    }

    /// Returns the ID of the job that this cancels, if it was added to `Entity::sent` by
    /// [`JobQueue::cancel_in`](crate::job_queue::JobQueue::cancel_in).
    #[must_use]
    pub fn cancelled_job(&self) -> Option<&JobId> {
        match &self.options.job {
            Some(JobAction::Cancel(id)) => Some(id),
            _ => None,
        }
    }

    /// Returns the gRPC path of the target method, such as `/wallets.v1.Wallet/Deposit`.
    #[must_use]
    pub fn method(&self) -> &str {
        &self.method
    }

    /// Decodes the request, which is a protobuf message, an event or a struct such as `MailSendArgs`. This is mainly
    /// useful in unit tests.
    ///
    /// # Errors
    ///
    /// Returns an error if the request cannot be decoded as `M`.
    pub fn request<M: Decode>(&self) -> Result<M, Status> {
        M::from_wire(self.request.clone())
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

/// Validates a call's key up front, since the receiver would reject every attempt.
pub(crate) fn check_key(call: &Call) -> Result<(), Status> {
    let Some(key) = &call.key else { return Ok(()) };
    key_field::check("key", key.as_bytes()).map_err(|_| {
        Status::invalid_argument(format!("invalid key in call to `{}`: expected 1 to 1,024 bytes", call.method))
    })
}

/// Checks that a call's request could be encoded, and is small enough to be stored.
pub(crate) fn check_request(call: &Call) -> Result<(), Status> {
    call.check_encoded()?;
    let Call { method, request, .. } = call;
    match request.len() {
        0..=MAX_REQUEST_BYTES => Ok(()),
        size => Err(Status::invalid_argument(format!(
            "message for `{method}` is {size} bytes, which exceeds the limit of {MAX_REQUEST_BYTES} for a stored call; \
             store the payload elsewhere and send its ID instead"
        ))),
    }
}
