//! The response body of a dispatched call.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::stream;
use http::uri::PathAndQuery;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use outpost_core::machine::probes;
use tokio::time::{Instant, Sleep};
use tonic::{Code, Status, body::Body};

use super::remote_response::check_fence;
use crate::{
    context::{
        CallContext,
        caller::BaggageGuard,
        error::CallError,
        headers,
        message::{Response, code_in},
    },
    host::{gate::GateGuard, panics},
    link::STREAM_WINDOW,
    observe::recorder::CallRecorder,
    routing::{
        attempt::Responder, cancellation::InFlight, memory::Reservation, response::status_trailers, slot::Slot,
        stream::request_stream::CallGuard, upload::RequestStream,
    },
};

/// A response body that holds the call's resources and enforces its deadline, cancellation and fencing.
///
/// The body provides no size hint, because it may be cancelled early and because it grows when it is encoded for a
/// browser.
pub(crate) struct CallBody {
    /// Body returned by the module, or `None` once it has finished or been cancelled.
    body: Option<Body>,
    slot: Arc<Slot>,
    path: PathAndQuery,
    context: CallContext,
    pub(crate) from: Option<Responder>,
    /// Whether the body is a stream proxied from another process. That process can send up to a full flow-control
    /// window of data before the client reads it.
    pub(crate) is_proxied_stream: bool,
    /// Whether to treat the body as a long-lived stream once it returns `Pending`. A move closes such streams early.
    pub(crate) may_be_long_lived: bool,
    timer: Option<Pin<Box<Sleep>>>,
    started: bool,
    pub(crate) ongoing: Option<CallGuard>,
    pub(crate) requests: Option<Arc<RequestStream>>,
    /// Memory reserved for data that the upstream process may keep sending while the client has yet to consume the last
    /// frame.
    backlog: Option<Reservation>,
    pub(crate) pass: Option<GateGuard>,
    pub(crate) in_flight: Option<InFlight>,
    /// Keeps the client's identity alive for the duration of the call.
    pub(crate) client: Option<BaggageGuard>,
    /// Recorder for the call, closed when the trailers are sent.
    pub(crate) recorder: Option<CallRecorder>,
}

impl CallBody {
    pub(crate) fn new(body: Body, slot: Arc<Slot>, path: PathAndQuery, context: CallContext) -> Self {
        Self {
            body: Some(body),
            slot,
            path,
            context,
            from: None,
            is_proxied_stream: false,
            may_be_long_lived: true,
            timer: None,
            started: false,
            ongoing: None,
            requests: None,
            backlog: None,
            pass: None,
            in_flight: None,
            client: None,
            recorder: None,
        }
    }

    /// Returns `true` if the deadline has passed, by reading the clock.
    ///
    /// The timer alone is not sufficient, because it is never polled if the stream always has a message ready.
    fn is_past_deadline(&mut self) -> bool {
        // Skip the first poll so that unary calls, whose message is already available, don't pay for a clock read.
        let started = std::mem::replace(&mut self.started, true);
        started && self.context.deadline.is_some_and(|deadline| deadline <= Instant::now())
    }

    /// Returns `true` if the deadline timer has fired. Otherwise, registers the task to be woken when it does.
    fn expired(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(deadline) = self.context.deadline else { return false };
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        timer.as_mut().poll(cx).is_ready()
    }

    /// Terminates a call that was cancelled because its module is moving.
    fn end(&mut self) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let stream = self.pass.as_ref().is_some_and(GateGuard::is_stream);
        let epoch = self.pass.as_ref().map(GateGuard::epoch).unwrap_or_default();
        let error = if stream {
            self.slot.shard().moved_error(epoch)
        } else {
            CallError::CancelledByMove { module: self.slot.module().clone(), epoch }
        };
        self.abort(error)
    }

    fn shutdown_error(&self) -> CallError {
        let module = self.slot.module().clone();
        let is_proxied = self.in_flight.as_ref().is_some_and(InFlight::is_proxied);
        if is_proxied { CallError::StreamClosed { module } } else { CallError::NodeStopping { module } }
    }

    /// Drops the module's body and terminates the stream with `error` in the trailers.
    fn abort(&mut self, error: impl Into<Status>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        panics::discard(self.slot.shard(), self.path.path(), self.body.take());
        Poll::Ready(Some(status_trailers(error)))
    }

    /// Reports a response frame to the simulation's observer.
    fn passes(&self, message: Option<&Bytes>) {
        let (epoch, from) = match (&self.pass, &self.from) {
            (Some(pass), _) => (pass.epoch(), None),
            (None, Some(Responder::Node(link, Some(epoch)))) => (*epoch, Some(&link.node)),
            (None, _) => return,
        };
        probes::passes(self.slot.module(), epoch, from, message.map(AsRef::as_ref));
    }

    fn poll_module(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.body.is_some() && self.is_past_deadline() {
            return self.abort(CallError::DeadlineExceeded);
        }
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        if self.pass.as_ref().is_some_and(GateGuard::is_cancelled) {
            return self.end();
        }
        if self.in_flight.as_ref().is_some_and(InFlight::is_cancelled) {
            return self.abort(self.shutdown_error());
        }
        let frame = panics::run(self.slot.shard(), self.path.path(), self.context, || {
            http_body::Body::poll_frame(Pin::new(body), cx)
        });
        let is_data = matches!(&frame, Ok(Poll::Ready(Some(Ok(frame)))) if frame.is_data());
        // An error in the request stream overrides whatever status the module would return.
        if !is_data && let Some(fault) = self.requests.as_deref().and_then(RequestStream::fault) {
            return self.abort(fault);
        }
        match frame {
            Ok(Poll::Pending) if self.expired(cx) => self.abort(CallError::DeadlineExceeded),
            Ok(Poll::Pending) if self.in_flight.as_mut().is_some_and(|call| call.poll_cancelled(cx).is_ready()) => {
                self.abort(self.shutdown_error())
            }
            Ok(Poll::Pending) => {
                let Some(pass) = &mut self.pass else { return Poll::Pending };
                if self.may_be_long_lived {
                    pass.streams();
                }
                ready!(pass.poll_cancelled(cx));
                self.end()
            }
            Ok(Poll::Ready(Some(Err(status)))) => match &self.from {
                None => Poll::Ready(Some(Err(status))),
                // A remote module reports its errors in the trailers, so a body error means that the transport failed.
                Some(from) => self.abort(from.connection_lost(&self.slot, status.message().to_owned())),
            },
            Ok(Poll::Ready(Some(Ok(mut frame)))) => {
                // The owner may have lost its lease or been replaced since the previous frame, so check every frame.
                let validity = match (&self.pass, &self.from) {
                    (Some(pass), _) => self.slot.shard().may_respond(pass),
                    (None, Some(Responder::Node(_, epoch))) => check_fence(&self.slot, *epoch),
                    (None, _) => Ok(()),
                };
                if let Err(error) = validity {
                    return self.abort(error);
                }
                self.passes(frame.data_ref());
                if let Some(requests) = &self.requests {
                    requests.begin();
                }
                if self.is_proxied_stream
                    && let Some(connection) = self.in_flight.as_ref().and_then(InFlight::connection)
                {
                    self.backlog = Some(connection.unread(STREAM_WINDOW as usize));
                }
                // The module may have propagated node metadata from a nested call. It doesn't apply to this call, so
                // strip it from the trailers, as we do for the headers.
                if let (None, Some(trailers)) = (&self.from, frame.trailers_mut()) {
                    let code = code_in(trailers).unwrap_or(Code::Ok);
                    headers::strip_status(trailers, code);
                }
                // When tonic 0.14.11 rejects an oversized response, the body yields the error's trailers and then the
                // rejected bytes, so drop it now.
                if frame.is_trailers() {
                    panics::discard(self.slot.shard(), self.path.path(), self.body.take());
                }
                Poll::Ready(Some(Ok(frame)))
            }
            Ok(frame) => frame,
            Err(_) => self.abort(CallError::Panicked),
        }
    }
}

impl http_body::Body for CallBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        // Being polled again means that the connection has accepted the previous frame, so the client is keeping up.
        self.backlog = None;
        let frame = self.poll_module(cx);
        if let (Poll::Ready(frame), Some(recorder)) = (&frame, &mut self.recorder) {
            match frame {
                // A body that ends without trailers has no status.
                None => recorder.close(Code::Unknown),
                Some(Err(status)) => recorder.close(status.code()),
                Some(Ok(frame)) => {
                    if let Some(trailers) = frame.trailers_ref() {
                        recorder.close_with(code_in(trailers).unwrap_or(Code::Unknown), trailers);
                    }
                }
            }
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(http_body::Body::is_end_stream)
    }
}

impl Drop for CallBody {
    fn drop(&mut self) {
        panics::discard(self.slot.shard(), self.path.path(), self.body.take());
    }
}

/// Buffers a unary response in full so that its call completes.
///
/// Without this, a client that never reads the response could hold on to the call's permit indefinitely.
pub(crate) async fn drain(response: Response) -> Response {
    if http_body::Body::is_end_stream(response.body()) {
        return response;
    }
    let (parts, body) = response.into_parts();
    let frames = match body.collect().await {
        Ok(whole) => {
            let trailers = whole.trailers().cloned().map(Frame::trailers);
            let data = Some(whole.to_bytes()).filter(|data| !data.is_empty()).map(Frame::data);
            [data.map(Ok), trailers.map(Ok)]
        }
        Err(status) => [Some(Err(status)), None],
    };
    Response::from_parts(parts, Body::new(StreamBody::new(stream::iter(frames.into_iter().flatten()))))
}
