//! The response stream returned by a handle's streaming methods.

pub(crate) mod request_stream;
pub(crate) mod resume;

use std::{
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures_util::TryStreamExt as _;
use outpost_core::BoxError;
use tokio::time::{Instant, Sleep};
use tonic::{Code, Status, codegen::tokio_stream::Stream};

use super::slot::Slot;
use crate::{
    context::{
        CallContext,
        direct_response::{BoxStream, normalize_status},
        error::CallError,
        refusal,
    },
    host::{gate::GateGuard, panics},
    observe::{observation::Observation, stats},
};
use request_stream::CallGuard;
use resume::{Resume, ResumeFuture};

/// A stream of response messages from a local or remote module.
///
/// A method of a Rust service returns this type too, and creates it with [`Streaming::new`].
///
/// Dropping the stream cancels the call. Unlike with a regular tonic client, the call's deadline is also enforced while
/// the stream is being read.
///
/// If the method has the `resume` option, the stream automatically resumes after the last received message
/// when the module moves or its node fails.
///
/// # Examples
///
/// ```
/// # use outpost_docs::v1::Count;
/// async fn follow(mut counts: outpost::Streaming<Count>) -> Result<(), tonic::Status> {
///     while let Some(count) = counts.message().await? {
///         println!("{}", count.value);
///     }
///     Ok(())
/// }
/// ```
pub struct Streaming<T> {
    source: StreamSource<T>,
    timer: Option<Pin<Box<Sleep>>>,
    /// Terminates the request stream, if there is one, when the call ends.
    ongoing: Option<CallGuard>,
    /// Reopens the stream after an interruption, if the method is resumable.
    resume: Option<Box<dyn Resume<T>>>,
    observation: Option<Arc<Observation>>,
}

pub(crate) enum StreamSource<T> {
    Local(LocalStream<T>),
    Wire(Box<tonic::Streaming<T>>),
    /// A method has created the stream, and has yet to return it.
    Created(BoxStream<T>),
    /// The stream was interrupted and is being resumed.
    Resuming(ResumeFuture<T>),
    /// The stream has completed or failed, and the underlying stream has been dropped.
    Ended,
}

/// A response stream from a local module. Panics raised while polling or dropping it are caught.
pub(crate) struct LocalStream<T> {
    slot: Arc<Slot>,
    path: &'static str,
    from: stats::CallSource,
    context: CallContext,
    stream: Option<BoxStream<T>>,
    /// Admission permit from the instance that is serving the call.
    pass: Option<GateGuard>,
    /// Whether the stream has completed or failed.
    ended: bool,
}

impl<T> LocalStream<T> {
    pub(crate) fn new(
        slot: Arc<Slot>,
        path: &'static str,
        from: stats::CallSource,
        context: CallContext,
        stream: BoxStream<T>,
        mut pass: Option<GateGuard>,
    ) -> Self {
        if let Some(pass) = &mut pass {
            pass.streams();
        }
        Self { slot, path, from, context, stream: Some(stream), pass, ended: false }
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<T, Status>>> {
        let next = self.poll_module(cx);
        match &next {
            Poll::Ready(None) => self.ended = true,
            Poll::Ready(Some(Err(status))) => self.end(status.code()),
            _ => {}
        }
        next
    }

    /// Records the stream as failed, unless it has already ended.
    fn end(&mut self, code: Code) {
        if !std::mem::replace(&mut self.ended, true) {
            self.slot.service.failed(self.path, self.from.as_str(), code);
        }
    }

    fn poll_module(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<T, Status>>> {
        let Some(stream) = &mut self.stream else { return Poll::Ready(None) };
        let epoch = self.pass.as_ref().map(GateGuard::epoch).unwrap_or_default();
        if self.pass.as_ref().is_some_and(GateGuard::is_cancelled) {
            return Poll::Ready(Some(Err(self.slot.shard().moved_error(epoch).into())));
        }
        let next = match panics::run(self.slot.shard(), self.path, self.context, || stream.as_mut().poll_next(cx)) {
            // An error with code OK ends the stream normally, just as it would over the network.
            Ok(Poll::Ready(Some(Err(status)))) if status.code() == Code::Ok => Poll::Ready(None),
            Ok(next) => next.map_err(normalize_status),
            Err(_) => Poll::Ready(Some(Err(CallError::Panicked.into()))),
        };
        let Some(pass) = &mut self.pass else { return next };
        match next {
            Poll::Pending => {
                ready!(pass.poll_cancelled(cx));
                Poll::Ready(Some(Err(self.slot.shard().moved_error(epoch).into())))
            }
            Poll::Ready(next) => {
                // The owner may have lost its lease since the previous message, so check before yielding each one.
                self.slot.shard().may_respond(pass)?;
                Poll::Ready(next)
            }
        }
    }
}

impl<T> Drop for LocalStream<T> {
    fn drop(&mut self) {
        self.end(Code::Cancelled);
        panics::discard(self.slot.shard(), self.path, self.stream.take());
    }
}

impl<T> Streaming<T> {
    /// Wraps a stream so that a method of a Rust service can return it. The call ends with the first error.
    ///
    /// # Examples
    ///
    /// ```
    /// use futures_util::stream;
    /// use outpost::{BoxError, Streaming};
    ///
    /// struct Numbers;
    ///
    /// #[outpost::service]
    /// impl Numbers {
    ///     pub async fn count_to(&self, last: u32) -> Streaming<u32> {
    ///         Streaming::new(stream::iter((1..=last).map(Ok::<_, BoxError>)))
    ///     }
    /// }
    /// ```
    pub fn new<E: Into<BoxError>>(items: impl Stream<Item = Result<T, E>> + Send + 'static) -> Self {
        let items = items.map_err(|error| refusal::status_of(error.into()));
        Self::of_call(StreamSource::Created(Box::pin(items)), None, None, None)
    }

    pub(crate) fn of_call(
        source: StreamSource<T>,
        deadline: Option<Instant>,
        ongoing: Option<CallGuard>,
        observation: Option<Arc<Observation>>,
    ) -> Self {
        let timer = deadline.map(|deadline| Box::pin(tokio::time::sleep_until(deadline)));
        Self { source, timer, ongoing, resume: None, observation }
    }

    /// Enables automatic resumption after an interruption such as a move.
    pub(crate) fn resumed_by(self, resume: Box<dyn Resume<T>>) -> Self {
        Self { resume: Some(resume), ..self }
    }

    /// Receives the next message, or returns `None` if the stream has ended.
    ///
    /// # Errors
    ///
    /// Returns the call's status if the call fails. The stream yields no further messages after an error.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If the future is dropped before it completes, no message is lost.
    pub async fn message(&mut self) -> Result<Option<T>, Status> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await.transpose()
    }
}

fn end(observation: &mut Option<Arc<Observation>>, code: Code) {
    if let Some(observation) = observation.take() {
        observation.outcome(code);
    }
}

impl<T> Stream for Streaming<T> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { source, timer, ongoing, resume, observation } = &mut *self;
        let next = loop {
            // Check the timer first, so that a stream that is always ready still observes its deadline.
            let expired = timer.as_mut().is_some_and(|timer| timer.as_mut().poll(cx).is_ready());
            let next = match source {
                StreamSource::Ended => return Poll::Ready(None),
                StreamSource::Local(stream) if expired => {
                    stream.end(Code::DeadlineExceeded);
                    break Poll::Ready(Some(Err(CallError::DeadlineExceeded.into())));
                }
                _ if expired => break Poll::Ready(Some(Err(CallError::DeadlineExceeded.into()))),
                StreamSource::Local(stream) => stream.poll_next(cx),
                StreamSource::Wire(stream) => Pin::new(&mut **stream).poll_next(cx),
                StreamSource::Created(stream) => stream.as_mut().poll_next(cx),
                StreamSource::Resuming(reopen) => match reopen.as_mut().poll(cx) {
                    Poll::Pending => Poll::Pending,
                    Poll::Ready(Ok(rest)) => {
                        *source = rest.source;
                        *observation = rest.observation;
                        continue;
                    }
                    Poll::Ready(Err(status)) => Poll::Ready(Some(Err(status))),
                },
            };
            match (&next, resume.as_mut()) {
                (Poll::Ready(Some(Ok(message))), Some(resume)) => resume.on_message(message),
                (Poll::Ready(Some(Err(status))), Some(resume)) => {
                    if let Some(reopen) = resume.reopen(status) {
                        *source = StreamSource::Resuming(reopen);
                        end(observation, status.code());
                        continue;
                    }
                }
                _ => {}
            }
            break next;
        };
        if let Poll::Ready(None | Some(Err(_))) = next {
            // Release the call's resources now, since the caller may hold on to the finished stream.
            *source = StreamSource::Ended;
            *timer = None;
            *ongoing = None;
            *resume = None;
            end(observation, if let Poll::Ready(Some(Err(status))) = &next { status.code() } else { Code::Ok });
        }
        next
    }
}

impl<T> fmt::Debug for Streaming<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = match self.source {
            StreamSource::Local(..) => "local",
            StreamSource::Wire(_) => "wire",
            StreamSource::Created(_) => "created",
            StreamSource::Resuming(_) => "resuming",
            StreamSource::Ended => "ended",
        };
        f.debug_struct("Streaming").field("source", &source).finish_non_exhaustive()
    }
}
