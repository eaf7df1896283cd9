//! Reads request messages for all protocols while enforcing the node's size, time and memory limits.
//!
//! ```text
//! body ─▶ whole message: size, time, memory ─▶ decompressed ─▶ transcoded ─▶ plain gRPC message
//! ```
//!
//! Reading whole messages gives up pipelining for large ones, but it confines the cost of a slow client to the node
//! that it connected to, and makes errors identical on every node.
//!
//! **Invariant (INV-14):** a message is never forwarded until it has been received in full. Memory is reserved as the
//! bytes arrive and is held until the response starts.

use std::{future::poll_fn, mem, pin::Pin, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt as _, stream};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, StreamBody};
use outpost_call::{
    context::{
        compression::{ENCODING, Encoding},
        error::CallError,
        headers,
        message::{PREFIX, Request, framed_size, put_prefix, with_stream_reset},
    },
    routing::{
        memory::{MemoryLimit, Reservation},
        upload::{RequestStream, Upload},
    },
};
use outpost_core::config::IngressSettings;
use outpost_proto::keys::metadata as keys;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status, body::Body, metadata::MetadataValue};

use super::message_buffer::MessageBuffer;

/// Estimated overhead in bytes (task and buffers) of a call on a dedicated stream, excluding its headers and message.
const CALL_OVERHEAD: usize = 16 << 10;
/// Estimated overhead in bytes of a call that arrives on a peer's mux stream.
const MUX_CALL_OVERHEAD: usize = 2 << 10;
/// Initial time allowance (credit) for sending a request.
///
/// Under memory pressure, requests whose sender has run out of credit are evicted. A sender earns one second of credit
/// for every [`MIN_RATE`] bytes that it sends, up to [`MAX_CREDIT`].
const INITIAL_CREDIT: Duration = Duration::from_millis(100);
const MIN_RATE: u32 = 32 << 10;
const MAX_CREDIT: Duration = Duration::from_millis(500);
/// Streams that have reserved more than this many bytes can be evicted under memory pressure after being idle for
/// [`IDLE`].
const LARGE: usize = 16 << 10;
const IDLE: Duration = Duration::from_secs(1);

/// Value of the flags byte in the prefix of a compressed message.
const COMPRESSED: u8 = 1;

/// Size, time and memory limits for incoming requests. Clones share the same memory limit.
#[derive(Debug, Clone)]
pub struct Intake {
    memory: Arc<MemoryLimit>,
    max_message: usize,
    timeout: Duration,
    /// Whether to allocate a message's full size as soon as its length prefix arrives.
    trusts_length_prefix: bool,
}

/// A function that transcodes a request message and appends its protobuf encoding to a buffer.
///
/// The second argument is a size limit, beyond which the function is allowed to stop early.
pub(super) type Translator = Box<dyn Fn(&[u8], usize, &mut Vec<u8>) -> Result<(), CallError> + Send + Sync>;

/// Describes how messages are framed and encoded in a request body.
pub(super) struct BodyFormat {
    /// Whether messages are length-prefixed. If not, the entire body is a single message.
    pub(super) has_envelopes: bool,
    pub(super) encoding: Option<Encoding>,
    pub(super) translator: Option<Translator>,
    pub(super) pace: Pace,
}

/// How promptly the messages of a request stream are expected to arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    /// The sender can pause indefinitely between messages.
    Free,
    /// The sender must keep sending, as in an HTTP upload. Up to `ahead` bytes can be in transit to another node, and
    /// are charged to the request's memory reservation.
    Steady { ahead: usize },
}

impl BodyFormat {
    /// Determines the format of a gRPC request and removes its `grpc-encoding` header, since the body is forwarded
    /// uncompressed.
    pub(super) fn of_grpc(request: &mut Request) -> Result<Self, CallError> {
        let encoding = request.headers_mut().remove(ENCODING);
        let encoding = encoding.map(|name| Encoding::parse(name.as_bytes())).transpose()?.flatten();
        Ok(Self { has_envelopes: true, encoding, translator: None, pace: Pace::Free })
    }
}

impl Intake {
    pub fn new(settings: &IngressSettings) -> Self {
        Self {
            memory: MemoryLimit::new(settings.max_request_bytes.as_usize()),
            max_message: settings.max_message_size.as_usize(),
            timeout: settings.message_timeout.get(),
            trusts_length_prefix: false,
        }
    }

    /// Returns a copy of these limits for calls from peer nodes.
    ///
    /// Length prefixes from peers are trusted, because a node only forwards a message once it has received all of it.
    pub fn for_nodes(&self) -> Self {
        Self { trusts_length_prefix: true, ..self.clone() }
    }

    /// Returns a copy of these limits under which a request that stalls is only ended when memory runs out.
    pub(super) fn without_timeout(&self) -> Self {
        Self { timeout: Duration::from_hours(365 * 24), ..self.clone() }
    }

    pub(super) fn max_message(&self) -> usize {
        self.max_message
    }

    /// Returns the number of bytes currently reserved by requests that are awaiting a response.
    pub fn used(&self) -> usize {
        self.memory.used()
    }

    /// Reserves memory for a complete call received on a peer's mux stream.
    ///
    /// Returns `None` if the call exceeds a limit, in which case it must take the general path to be rejected.
    #[inline]
    pub(super) fn reserve(&self, body: &[u8]) -> Option<Reservation> {
        let mut reservation = self.memory.reservation(false);
        if body.len() > PREFIX + self.max_message {
            return None;
        }
        reservation.grow_to(MUX_CALL_OVERHEAD + body.len()).ok()?;
        Some(reservation)
    }

    /// Reserves memory for a request with `size` bytes of headers and no body. Returns `None` if not enough memory is
    /// available.
    pub(super) fn reserve_head(&self, size: usize) -> Option<Reservation> {
        let mut reservation = self.memory.reservation(false);
        reservation.grow_to(CALL_OVERHEAD + size).ok()?;
        Some(reservation)
    }

    /// Starts reading a request body. `is_single` indicates that the method takes exactly one message.
    ///
    /// # Errors
    ///
    /// Returns an error if the node's request memory is exhausted.
    pub(super) fn open(&self, request: &mut Request, format: BodyFormat, is_single: bool) -> Result<Upload, CallError> {
        let is_single = is_single || !format.has_envelopes;
        let head = CALL_OVERHEAD + headers::size(request.headers()) + request.uri().path().len();
        // The length would be wrong once the body has been decompressed, transcoded or framed.
        request.headers_mut().remove(http::header::CONTENT_LENGTH);
        let mut messages = self.reader(mem::take(request.body_mut()), head, format, is_single)?;
        if is_single {
            return Ok(Upload::Message(messages.only().boxed()));
        }
        let stream = Arc::<RequestStream>::default();
        messages.evicted = Some(stream.evicted.clone());
        *request.body_mut() = messages.into_body(Arc::clone(&stream));
        Ok(Upload::Stream(stream))
    }

    /// Returns `true` if `body` ends without yielding any data. The usual message limits apply while waiting.
    ///
    /// # Errors
    ///
    /// Returns an error if the wait times out, the request is evicted to free memory, or the client resets the stream.
    pub(super) async fn is_empty(&self, body: Body) -> Result<bool, Status> {
        let format = BodyFormat { has_envelopes: false, encoding: None, translator: None, pace: Pace::Free };
        let has_bytes = self.reader(body, CALL_OVERHEAD, format, true)?.has_more().await?;
        Ok(!has_bytes)
    }

    /// Reserves `head` bytes for a request and returns a reader for its body.
    fn reader(&self, body: Body, head: usize, format: BodyFormat, is_single: bool) -> Result<RequestReader, CallError> {
        // During a flood of header-only requests, none of them has used up its credit yet. Make room by evicting the
        // oldest one that has not sent any data.
        self.memory.evict_early(2 * head, INITIAL_CREDIT);
        let mut reservation = self.memory.reservation(!is_single);
        reservation.grow_to(head)?;
        Ok(RequestReader {
            body,
            unread: Bytes::new(),
            is_due: is_single || format.pace != Pace::Free,
            format,
            max_message: self.max_message,
            timeout: self.timeout,
            trusts_length_prefix: self.trusts_length_prefix,
            head,
            passed: 0,
            reservation,
            wait: None,
            evicted: None,
        })
    }
}

/// Reads the messages in a request body.
struct RequestReader {
    body: Body,
    /// Unconsumed bytes from the most recent frame.
    unread: Bytes,
    format: BodyFormat,
    max_message: usize,
    timeout: Duration,
    trusts_length_prefix: bool,
    /// Number of bytes reserved for headers and per-call overhead.
    head: usize,
    /// Number of bytes of a [`Pace::Steady`] stream that may still be in transit to another node.
    passed: usize,
    /// Memory reserved for this request. For a stream, the reservation stays at the size of the largest message so far,
    /// because the module's decode buffer does not shrink either.
    reservation: Reservation,
    /// Whether the message timeout applies. This is `false` while a stream is allowed to pause between messages.
    is_due: bool,
    /// Deadlines for the current message. These are set the first time a read has to wait.
    wait: Option<MessageWait>,
    /// Cancelled if the request is evicted. Created lazily, once eviction becomes possible.
    evicted: Option<CancellationToken>,
}

struct MessageWait {
    /// Time at which the message times out.
    until: Instant,
    /// Time at which the sender's credit runs out.
    credit: Instant,
}

impl RequestReader {
    /// Reads the entire request, which must contain exactly one message.
    async fn only(mut self) -> Result<(Bytes, Reservation), Status> {
        let framed = match self.format.has_envelopes {
            true => self.envelope().await?.ok_or(CallError::InvalidMessageCount("none"))?,
            false => self.bare().await?,
        };
        if self.has_more().await? {
            return Err(CallError::InvalidMessageCount("more than one").into());
        }
        Ok((self.decode(framed)?, self.reservation))
    }

    /// Converts the reader into a body that yields one complete message per frame.
    fn into_body(self, shared: Arc<RequestStream>) -> Body {
        let frames = stream::try_unfold((self, Arc::clone(&shared)), async |(mut messages, shared)| {
            let Some(framed) = messages.envelope().await? else { return Ok(None) };
            let message = messages.decode(framed)?;
            shared.begin();
            if let Pace::Steady { ahead } = messages.format.pace {
                messages.passed = ahead.min(messages.passed + message.len());
                messages.reservation.grow_to(messages.head + messages.passed).map_err(CallError::from)?;
            }
            // Each message has its own deadlines.
            messages.is_due = messages.format.pace != Pace::Free;
            messages.wait = None;
            if messages.reservation.bytes() > messages.head + LARGE {
                messages.reservation.mark_stalled(Instant::now() + IDLE, shared.evicted.clone());
            }
            Ok::<_, Status>(Some((Frame::data(message), (messages, shared))))
        });
        Body::new(StreamBody::new(frames).map_err(move |mut status| {
            if !headers::is_framework_error(status.metadata().as_ref()) {
                return status;
            }
            // The module may already have processed earlier messages, so the outcome is unknown.
            status.metadata_mut().insert(keys::OUTCOME, MetadataValue::from_static(headers::UNKNOWN));
            shared.fail(status.clone());
            with_stream_reset(status)
        }))
    }

    /// Reads the next message, including its prefix. Returns `None` at the end of the body.
    async fn envelope(&mut self) -> Result<Option<Bytes>, Status> {
        let has_more = self.has_more().await?;
        self.reservation.clear_stalled().map_err(CallError::from)?;
        if !has_more {
            return Ok(None);
        }
        self.is_due = true;
        // Check the flags first. Otherwise, an unframed body would be misread as a huge length and get a confusing "too
        // large" error.
        if let flags @ 2.. = self.unread[0] {
            let problem = format!(
                "invalid message prefix: expected a flags byte of 0 or 1, found {flags}; messages must be \
                     length-prefixed"
            );
            return Err(CallError::InvalidRequest(problem).into());
        }
        // Most messages arrive in a single frame and don't need to be copied.
        if let Some(size) = framed_size(&self.unread).filter(|size| *size <= self.unread.len()) {
            self.reserve(size)?;
            return Ok(Some(self.unread.split_to(size)));
        }
        let mut framed = MessageBuffer::Heap(Vec::new());
        self.fill(&mut framed, PREFIX).await?;
        let size = framed_size(framed.bytes()).unwrap_or(PREFIX);
        self.check(size)?;
        if self.trusts_length_prefix {
            self.reserve(size)?;
            framed.reserve(size);
        }
        self.fill(&mut framed, size).await?;
        if framed.bytes().len() < size {
            return Err(CallError::InvalidRequest("body ended in the middle of a message".to_owned()).into());
        }
        Ok(Some(framed.freeze()))
    }

    /// Reads the entire body as a single message and adds a prefix to it.
    async fn bare(&mut self) -> Result<Bytes, Status> {
        let announced = self.body.size_hint().exact().and_then(|size| usize::try_from(size).ok());
        let max = PREFIX.saturating_add(announced.unwrap_or(self.max_message));
        self.check(max)?;
        let mut framed = MessageBuffer::Heap(vec![0; PREFIX]);
        self.fill(&mut framed, max).await?;
        if self.has_more().await? {
            return Err(CallError::RequestTooLarge { max: self.max_message }.into());
        }
        write_prefix(framed.bytes());
        framed.bytes()[0] = if self.format.encoding.is_some() { COMPRESSED } else { 0 };
        Ok(framed.freeze())
    }

    /// Reads until `buffer` contains `size` bytes or the body ends.
    ///
    /// The buffer grows as data arrives, so a client cannot force an allocation just by declaring a large size.
    async fn fill(&mut self, buffer: &mut MessageBuffer, size: usize) -> Result<(), Status> {
        while let missing @ 1.. = size - buffer.bytes().len()
            && self.has_more().await?
        {
            let part = self.unread.split_to(self.unread.len().min(missing));
            self.reserve(buffer.memory_with(part.len(), size))?;
            buffer.append(&part, size, self.reservation.limit().is_busy());
        }
        Ok(())
    }

    /// Waits until more data is available. Returns `false` at the end of the body.
    async fn has_more(&mut self) -> Result<bool, Status> {
        while self.unread.is_empty() {
            // Even an empty `Bytes` would keep the frame's underlying buffer alive while we wait.
            self.unread = Bytes::new();
            // Poll once before setting up any timers, since the data has usually arrived already.
            let frame = match poll_fn(|cx| Poll::Ready(Pin::new(&mut self.body).poll_frame(cx))).await {
                Poll::Ready(frame) => frame,
                // Box the slow path to keep this future small.
                Poll::Pending if self.is_due => Box::pin(self.late_frame()).await?,
                // If the request is evicted, the error is reported through the reservation.
                Poll::Pending => {
                    self.evicted.get_or_insert_default().run_until_cancelled(self.body.frame()).await.flatten()
                }
            };
            let Some(frame) = frame else {
                // Replace the finished body so that it is never polled again.
                self.body = Body::empty();
                return Ok(false);
            };
            self.unread = frame.map_err(unreadable)?.into_data().unwrap_or_default();
            if let Some(wait) = &mut self.wait {
                let earned = Duration::from_secs(self.unread.len() as u64) / MIN_RATE;
                wait.credit = (wait.credit + earned).min(Instant::now() + MAX_CREDIT);
            }
        }
        Ok(true)
    }

    /// Waits for the next frame, failing if the message times out or the request is evicted to free memory.
    async fn late_frame(&mut self) -> Result<Option<Result<Frame<Bytes>, Status>>, CallError> {
        let now = Instant::now();
        let wait = self.wait.get_or_insert(MessageWait { until: now + self.timeout, credit: now + INITIAL_CREDIT });
        let evicted = self.evicted.get_or_insert_default();
        self.reservation.mark_stalled(wait.credit, evicted.clone());
        let frame = tokio::select! {
            biased;
            () = sleep_until(wait.until) => Err(CallError::RequestTimeout(self.timeout)),
            // `clear_stalled` below returns the eviction error.
            () = evicted.cancelled() => Ok(None),
            frame = self.body.frame() => Ok(frame),
        };
        self.reservation.clear_stalled()?;
        frame
    }

    /// Decompresses and transcodes a message into a plain gRPC message.
    fn decode(&mut self, framed: Bytes) -> Result<Bytes, CallError> {
        let plain = match (framed[0], self.format.encoding) {
            (COMPRESSED, Some(encoding)) => Some(encoding.decompress(&framed[PREFIX..], self.max_message)?),
            (COMPRESSED, None) => return Err(CallError::MissingEncoding),
            _ if self.format.translator.is_none() => return Ok(framed),
            _ => None,
        };
        let message = plain.as_deref().unwrap_or(&framed[PREFIX..]);
        self.reserve(PREFIX + message.len())?;
        let mut out = Vec::with_capacity(PREFIX + message.len());
        out.resize(PREFIX, 0);
        match &self.format.translator {
            None => out.extend_from_slice(message),
            Some(translate) => {
                let translated = translate(message, PREFIX + self.max_message, &mut out);
                // Check the size before the result. If the translator stopped early at the limit, the client should be
                // told that the request is too large.
                self.reserve(out.len())?;
                translated?;
                out.shrink_to(PREFIX + message.len());
            }
        }
        write_prefix(&mut out);
        Ok(out.into())
    }

    /// Checks `size`, which includes the prefix, against the message size limit.
    fn check(&self, size: usize) -> Result<(), CallError> {
        if size - PREFIX > self.max_message {
            Err(CallError::RequestTooLarge { max: self.max_message })
        } else {
            Ok(())
        }
    }

    fn reserve(&mut self, size: usize) -> Result<(), CallError> {
        self.check(size.max(PREFIX))?;
        Ok(self.reservation.grow_to(self.head + size)?)
    }
}

/// Writes the message prefix into the space reserved at the start of `framed`.
fn write_prefix(framed: &mut [u8]) {
    put_prefix(framed.len() - PREFIX, &mut &mut *framed);
}

/// Maps a body error to an invalid request error, unless the sender cancelled the call.
fn unreadable(error: Status) -> Status {
    match error.code() {
        Code::Cancelled | Code::Aborted => error,
        _ => CallError::InvalidRequest(error.message().to_owned()).into(),
    }
}
