//! Receives the messages of requests within the node's bounds, whichever door they come by.
//!
//! ```text
//! body ─▶ whole message: size, time, memory ─▶ decompressed ─▶ translated ─▶ plain message of gRPC
//! ```
//! **Invariant (INV-14):** no part of a message goes on before all of it is there. Its bytes are reserved as they come, and
//! stay reserved until the answer begins.

use std::{future::poll_fn, mem, pin::Pin, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt as _, stream};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, StreamBody};
use outpost_proto::keys::metadata as keys;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status, body::Body, metadata::MetadataValue};

use super::message_buffer::MessageBuffer;
use crate::{
    call::{
        memory::{MemoryLimit, Reservation},
        upload::{RequestStream, Upload},
    },
    config::IngressSettings,
    context::{
        compression::{ENCODING, Encoding},
        error::CallError,
        headers,
        message::{PREFIX, Request, framed_size, put_prefix, resetting},
    },
};

/// The bytes that a call with a stream of its own takes beside its headers and its message: its task and its buffers.
const CALL_SIZE: usize = 16 << 10;
/// The same for a call in the shared stream of another node.
const CARRIED_SIZE: usize = 2 << 10;
/// When memory is short, a message is given up whose sender has no credit. A sender begins with some, earns more at this
/// many bytes a second, and can't save much.
const FIRST_CREDIT: Duration = Duration::from_millis(100);
const LEAST_RATE: u32 = 32 << 10;
const MAX_CREDIT: Duration = Duration::from_millis(500);
/// So is a stream that keeps room for a message of more than this size, once it has been idle for that long.
const LARGE: usize = 16 << 10;
const IDLE: Duration = Duration::from_secs(1);

/// The flag of a compressed message.
const COMPRESSED: u8 = 1;

/// The bounds for the requests of a node. All clones share the memory.
#[derive(Debug, Clone)]
pub(crate) struct Intake {
    memory: Arc<MemoryLimit>,
    max_message: usize,
    timeout: Duration,
    /// Whether a message gets all its room as soon as its prefix has come.
    believes_prefixes: bool,
}

/// A function that appends the wire bytes of a message, or says why it has none. It may give up at the size that it is told.
pub(super) type Translator = Box<dyn Fn(&[u8], usize, &mut Vec<u8>) -> Result<(), CallError> + Send + Sync>;

/// The form in which a body has its messages.
pub(super) struct Format {
    /// Whether each message has a prefix. Otherwise the body is one message.
    pub(super) has_envelopes: bool,
    pub(super) encoding: Option<Encoding>,
    pub(super) translator: Option<Translator>,
    pub(super) pace: Pace,
}

/// The way in which the messages of a stream come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    /// The sender may pause between two messages.
    Free,
    /// The sender owes each next message, as it does the parts of an upload by HTTP. Up to `ahead` bytes of them may be on
    /// their way to another node, and count as the request's memory.
    Steady { ahead: usize },
}

impl Format {
    /// Reads the format of a gRPC request, and leaves the headers of one that is not compressed.
    pub(super) fn of_grpc(request: &mut Request) -> Result<Self, CallError> {
        let encoding = request.headers_mut().remove(ENCODING);
        let encoding = encoding.map(|name| Encoding::parse(name.as_bytes())).transpose()?.flatten();
        Ok(Self { has_envelopes: true, encoding, translator: None, pace: Pace::Free })
    }
}

impl Intake {
    pub(crate) fn new(settings: &IngressSettings) -> Self {
        Self {
            memory: MemoryLimit::new(settings.max_request_bytes.in_memory()),
            max_message: settings.max_message_size.in_memory(),
            timeout: settings.message_timeout.get(),
            believes_prefixes: false,
        }
    }

    /// Returns the same bounds for the calls of other nodes. A node has a whole message before it sends any of it.
    pub(crate) fn for_nodes(&self) -> Self {
        Self { believes_prefixes: true, ..self.clone() }
    }

    pub(super) fn max_message(&self) -> usize {
        self.max_message
    }

    /// Returns the bytes that unanswered requests have now.
    pub(crate) fn used(&self) -> usize {
        self.memory.used()
    }

    /// Reserves the memory of a call that has come whole, in the shared stream of another node. Returns `None` if the call
    /// has to take the general path, which refuses it.
    #[inline]
    pub(super) fn reserve(&self, body: &[u8]) -> Option<Reservation> {
        let mut reservation = self.memory.reservation(false);
        if body.len() > PREFIX + self.max_message {
            return None;
        }
        reservation.grow_to(CARRIED_SIZE + body.len()).ok()?;
        Some(reservation)
    }

    /// Reserves the memory of a request that has only a head, of this size. Returns `None` as [`Intake::reserve`] does.
    pub(super) fn reserve_head(&self, size: usize) -> Option<Reservation> {
        let mut reservation = self.memory.reservation(false);
        reservation.grow_to(CALL_SIZE + size).ok()?;
        Some(reservation)
    }

    /// Takes over the body of a request. `is_single` says that its method takes exactly one message.
    ///
    /// # Errors
    /// The node has no room for another call.
    pub(super) fn open(&self, request: &mut Request, format: Format, is_single: bool) -> Result<Upload, CallError> {
        let is_single = is_single || !format.has_envelopes;
        let head = CALL_SIZE + headers::size(request.headers()) + request.uri().path().len();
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

    /// Waits for the first byte of a body or for its end, within the limits for a message.
    ///
    /// # Errors
    /// Neither arrives in time, the node needs the memory, or the client resets the request.
    pub(super) async fn is_empty(&self, body: Body) -> Result<bool, Status> {
        let format = Format { has_envelopes: false, encoding: None, translator: None, pace: Pace::Free };
        let has_bytes = self.reader(body, CALL_SIZE, format, true)?.has_more().await?;
        Ok(!has_bytes)
    }

    /// Reserves `head` bytes for a request, and returns the reader of its body.
    fn reader(&self, body: Body, head: usize, format: Format, is_single: bool) -> Result<Messages, CallError> {
        // In a flood of heads, all are too young to be given up. So the oldest one that has sent nothing makes room.
        self.memory.evict_early(2 * head, FIRST_CREDIT);
        let mut reservation = self.memory.reservation(!is_single);
        reservation.grow_to(head)?;
        Ok(Messages {
            body,
            unread: Bytes::new(),
            is_due: is_single || format.pace != Pace::Free,
            format,
            max_message: self.max_message,
            timeout: self.timeout,
            believes_prefixes: self.believes_prefixes,
            head,
            passed: 0,
            reservation,
            wait: None,
            evicted: None,
        })
    }
}

/// The reader of one request.
struct Messages {
    body: Body,
    /// The rest of the last frame.
    unread: Bytes,
    format: Format,
    max_message: usize,
    timeout: Duration,
    believes_prefixes: bool,
    /// The reserved bytes that are no part of a message.
    head: usize,
    /// The bytes of a steady stream that may still be on their way.
    passed: usize,
    /// A stream keeps the room for its largest message, as the buffer of its module does.
    reservation: Reservation,
    /// Whether the sender owes a message, or the rest of one. It may pause between two messages of a stream.
    is_due: bool,
    /// The wait for the current message, once the node has had to wait.
    wait: Option<MessageWait>,
    /// The signal of an eviction, once there can be one.
    evicted: Option<CancellationToken>,
}

struct MessageWait {
    /// The end of the time limit.
    until: Instant,
    /// The end of the sender's credit.
    credit: Instant,
}

impl Messages {
    /// Reads a request to its end, and returns its only message.
    async fn only(mut self) -> Result<(Bytes, Reservation), Status> {
        let framed = match self.format.has_envelopes {
            true => self.envelope().await?.ok_or(CallError::InvalidMessageCount("none"))?,
            false => self.bare().await?,
        };
        if self.has_more().await? {
            return Err(CallError::InvalidMessageCount("more").into());
        }
        Ok((self.decode(framed)?, self.reservation))
    }

    /// Returns a body that has one message in each frame.
    fn into_body(self, shared: Arc<RequestStream>) -> Body {
        let frames = stream::try_unfold((self, Arc::clone(&shared)), async |(mut messages, shared)| {
            let Some(framed) = messages.envelope().await? else { return Ok(None) };
            let message = messages.decode(framed)?;
            shared.begin();
            if let Pace::Steady { ahead } = messages.format.pace {
                messages.passed = ahead.min(messages.passed + message.len());
                messages.reservation.grow_to(messages.head + messages.passed).map_err(CallError::from)?;
            }
            messages.is_due = messages.format.pace != Pace::Free;
            messages.wait = None;
            if messages.reservation.bytes() > messages.head + LARGE {
                messages.reservation.lag(Instant::now() + IDLE, shared.evicted.clone());
            }
            Ok::<_, Status>(Some((Frame::data(message), (messages, shared))))
        });
        Body::new(StreamBody::new(frames).map_err(move |mut status| {
            if !headers::is_of_a_node(status.metadata().as_ref()) {
                return status;
            }
            // The module may have had earlier messages.
            status.metadata_mut().insert(keys::OUTCOME, MetadataValue::from_static(headers::UNKNOWN));
            shared.fail(status.clone());
            resetting(status)
        }))
    }

    /// Returns the next message with its prefix, or `None` at the end.
    async fn envelope(&mut self) -> Result<Option<Bytes>, Status> {
        let has_more = self.has_more().await?;
        self.reservation.catch_up().map_err(CallError::from)?;
        if !has_more {
            return Ok(None);
        }
        self.is_due = true;
        // Whoever sends no envelope at all must not learn that its first letters are too large a length.
        if let flags @ 2.. = self.unread[0] {
            let problem =
                format!("it begins with the byte {flags}; a message needs an envelope, which begins with 0 or 1");
            return Err(CallError::InvalidRequest(problem).into());
        }
        // Most messages come in one frame, and need no copy.
        if let Some(size) = framed_size(&self.unread).filter(|size| *size <= self.unread.len()) {
            self.reserve(size)?;
            return Ok(Some(self.unread.split_to(size)));
        }
        let mut framed = MessageBuffer::Heap(Vec::new());
        self.fill(&mut framed, PREFIX).await?;
        let size = framed_size(framed.bytes()).unwrap_or(PREFIX);
        self.check(size)?;
        if self.believes_prefixes {
            self.reserve(size)?;
            framed.make_room(size);
        }
        self.fill(&mut framed, size).await?;
        if framed.bytes().len() < size {
            return Err(CallError::InvalidRequest("it ends within a message".to_owned()).into());
        }
        Ok(Some(framed.freeze()))
    }

    /// Returns the whole body, as a message with a prefix.
    async fn bare(&mut self) -> Result<Bytes, Status> {
        let announced = self.body.size_hint().exact().and_then(|size| usize::try_from(size).ok());
        let max = PREFIX.saturating_add(announced.unwrap_or(self.max_message));
        self.check(max)?;
        let mut framed = MessageBuffer::Heap(vec![0; PREFIX]);
        self.fill(&mut framed, max).await?;
        if self.has_more().await? {
            return Err(CallError::RequestTooLarge { max: self.max_message }.into());
        }
        seal(framed.bytes());
        framed.bytes()[0] = if self.format.encoding.is_some() { COMPRESSED } else { 0 };
        Ok(framed.freeze())
    }

    /// Reads until `buffer` has this size, or the body ends. The buffer grows with what has come, and not with what a
    /// client has announced.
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

    /// Waits until there are unread bytes. Returns `false` at the end of the body.
    async fn has_more(&mut self) -> Result<bool, Status> {
        while self.unread.is_empty() {
            // An empty rest would keep the buffer that its frame was read into.
            self.unread = Bytes::new();
            let frame = match poll_fn(|cx| Poll::Ready(Pin::new(&mut self.body).poll_frame(cx))).await {
                Poll::Ready(frame) => frame,
                // The wait is boxed, so that other calls do not carry its size.
                Poll::Pending if self.is_due => Box::pin(self.late_frame()).await?,
                // After an eviction, the reservation has the error.
                Poll::Pending => {
                    self.evicted.get_or_insert_default().run_until_cancelled(self.body.frame()).await.flatten()
                }
            };
            let Some(frame) = frame else {
                self.body = Body::empty();
                return Ok(false);
            };
            self.unread = frame.map_err(unreadable)?.into_data().unwrap_or_default();
            if let Some(wait) = &mut self.wait {
                let earned = Duration::from_secs(self.unread.len() as u64) / LEAST_RATE;
                wait.credit = (wait.credit + earned).min(Instant::now() + MAX_CREDIT);
            }
        }
        Ok(true)
    }

    /// Waits for a frame that the sender owes, unless the time for its message ends, or others need its memory.
    async fn late_frame(&mut self) -> Result<Option<Result<Frame<Bytes>, Status>>, CallError> {
        let now = Instant::now();
        let wait = self.wait.get_or_insert(MessageWait { until: now + self.timeout, credit: now + FIRST_CREDIT });
        let evicted = self.evicted.get_or_insert_default();
        self.reservation.lag(wait.credit, evicted.clone());
        let frame = tokio::select! {
            biased;
            () = sleep_until(wait.until) => Err(CallError::RequestTimeout(self.timeout)),
            // The reservation has the error.
            () = evicted.cancelled() => Ok(None),
            frame = self.body.frame() => Ok(frame),
        };
        self.reservation.catch_up()?;
        frame
    }

    /// Returns a message as its module takes it.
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
                self.reserve(out.len())?;
                translated?;
                out.shrink_to(PREFIX + message.len());
            }
        }
        seal(&mut out);
        Ok(out.into())
    }

    /// Checks the size of a message with its prefix.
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

/// Writes the prefix of a message, for which the first bytes were left free.
fn seal(framed: &mut [u8]) {
    put_prefix(framed.len() - PREFIX, &mut &mut *framed);
}

/// Returns the error of a body as a fault of the request, unless the sender has given the call up.
fn unreadable(error: Status) -> Status {
    match error.code() {
        Code::Cancelled | Code::Aborted => error,
        _ => CallError::InvalidRequest(error.message().to_owned()).into(),
    }
}
