//! The stream of responses that a handle's streaming methods return.

pub(crate) mod request_stream;
pub(crate) mod resume;

use std::{
    fmt,
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use tokio::time::{Instant, Sleep};
use tonic::{Code, Status, codegen::tokio_stream::Stream};

use super::slot::Slot;
use crate::{
    context::{
        CallContext,
        direct_response::{BoxStream, as_from_wire},
        error::CallError,
    },
    host::{gate::Pass, panics},
    observe::{observation::Observation, stats},
};
use request_stream::CallGuard;
use resume::{RestFuture, Resume};

/// The responses of a call, from a module in this process or on another node.
///
/// Dropping the stream ends the call. The call's deadline holds for the stream too; a stock tonic client does not
/// enforce it there.
///
/// If the method has the option `(outpost.v1.resume)`, the stream continues after the last message when its module
/// moves or its node fails.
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
    /// Ends the stream of requests with the call, if there is one.
    ongoing: Option<CallGuard>,
    /// Gets the rest of the stream after the module has moved, if the method allows that.
    resume: Option<Box<dyn Resume<T>>>,
    observation: Option<Arc<Observation>>,
}

pub(crate) enum StreamSource<T> {
    Local(LocalStream<T>),
    Wire(Box<tonic::Streaming<T>>),
    /// The stream has ended, and its rest was asked for.
    Again(RestFuture<T>),
    /// The end, or an error, was returned. The module's stream is gone.
    Ended,
}

/// A module's stream. Panics are caught when it is polled or dropped.
pub(crate) struct LocalStream<T> {
    slot: Arc<Slot>,
    path: &'static str,
    from: stats::Source,
    context: CallContext,
    stream: Option<BoxStream<T>>,
    /// The call's place at the gate of its instance.
    pass: Option<Pass>,
    /// Whether the end, or an error, was returned.
    ended: bool,
}

impl<T> LocalStream<T> {
    pub(crate) fn new(
        slot: Arc<Slot>,
        path: &'static str,
        from: stats::Source,
        context: CallContext,
        stream: BoxStream<T>,
        mut pass: Option<Pass>,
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

    /// Counts a stream that failed.
    fn end(&mut self, code: Code) {
        if !std::mem::replace(&mut self.ended, true) {
            self.slot.service.failed(self.path, self.from.as_str(), code);
        }
    }

    fn poll_module(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<T, Status>>> {
        let Some(stream) = &mut self.stream else { return Poll::Ready(None) };
        let epoch = self.pass.as_ref().map(Pass::epoch).unwrap_or_default();
        if self.pass.as_ref().is_some_and(Pass::is_cut) {
            return Poll::Ready(Some(Err(self.slot.shard().goes_on(epoch).into())));
        }
        let next = match panics::run(self.slot.shard(), self.path, self.context, || stream.as_mut().poll_next(cx)) {
            // An error of code OK ends the stream without an error, as it would on a wire.
            Ok(Poll::Ready(Some(Err(status)))) if status.code() == Code::Ok => Poll::Ready(None),
            Ok(next) => next.map_err(as_from_wire),
            Err(panic) => Poll::Ready(Some(Err(panic.into()))),
        };
        let Some(pass) = &mut self.pass else { return next };
        match next {
            Poll::Pending => {
                ready!(pass.poll_cut(cx));
                Poll::Ready(Some(Err(self.slot.shard().goes_on(epoch).into())))
            }
            Poll::Ready(next) => {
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
    pub(crate) fn new(
        source: StreamSource<T>,
        deadline: Option<Instant>,
        ongoing: Option<CallGuard>,
        observation: Option<Arc<Observation>>,
    ) -> Self {
        let timer = deadline.map(|deadline| Box::pin(tokio::time::sleep_until(deadline)));
        Self { source, timer, ongoing, resume: None, observation }
    }

    /// Makes the stream continue by itself after a move.
    pub(crate) fn resumed_by(self, resume: Box<dyn Resume<T>>) -> Self {
        Self { resume: Some(resume), ..self }
    }

    /// Returns the next message; `None` at the end.
    ///
    /// # Errors
    /// The status that the call ended with. No message follows an error.
    /// # Cancel safety
    /// No message is lost when the future is dropped.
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
                StreamSource::Again(again) => match again.as_mut().poll(cx) {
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
                (Poll::Ready(Some(Ok(message))), Some(resume)) => resume.saw(message),
                (Poll::Ready(Some(Err(status))), Some(resume)) => {
                    if let Some(again) = resume.again(status) {
                        *source = StreamSource::Again(again);
                        end(observation, status.code());
                        continue;
                    }
                }
                _ => {}
            }
            break next;
        };
        if let Poll::Ready(None | Some(Err(_))) = next {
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
            StreamSource::Again(_) => "again",
            StreamSource::Ended => "ended",
        };
        f.debug_struct("Streaming").field("source", &source).finish_non_exhaustive()
    }
}
