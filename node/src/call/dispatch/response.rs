//! The body of a response, which ends with its call.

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
use tokio::time::{Instant, Sleep};
use tonic::{Code, Status, body::Body};

use super::remote_response::fenced;
use crate::{
    call::{
        attempt::Responder, call_response::status_trailers, ending::InFlight, memory::Reservation, slot::Slot,
        stream::request_stream::CallGuard, upload::RequestStream,
    },
    context::{
        CallContext,
        caller::BaggageGuard,
        error::CallError,
        headers,
        message::{Response, code_in},
    },
    host::{gate::Pass, panics},
    link::STREAM_WINDOW,
    machine::probes,
    observe::recorder::CallRecorder,
};

/// The body of a response, with the facts that hold for the whole call. Does not announce its length: it may be cut
/// off, and is longer for a browser.
pub(crate) struct CallBody {
    /// The module's body; `None` once it was cut off.
    body: Option<Body>,
    slot: Arc<Slot>,
    path: PathAndQuery,
    context: CallContext,
    pub(crate) from: Option<Responder>,
    /// Whether the body is a stream from another process, which may send a window ahead.
    pub(crate) passes_through: bool,
    /// Whether a body that has to wait counts as a stream, which a move ends early.
    pub(crate) may_be_endless: bool,
    timer: Option<Pin<Box<Sleep>>>,
    started: bool,
    pub(crate) ongoing: Option<CallGuard>,
    pub(crate) requests: Option<Arc<RequestStream>>,
    /// The room for what another process sends ahead, while the client has yet to take the last frame.
    backlog: Option<Reservation>,
    pub(crate) pass: Option<Pass>,
    pub(crate) in_flight: Option<InFlight>,
    /// Keeps the client's identity for as long as the call lasts.
    pub(crate) client: Option<BaggageGuard>,
    /// The recorder of the call, which is closed with the trailers.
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
            passes_through: false,
            may_be_endless: true,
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

    /// Returns whether a stream has outlasted its deadline. A stream that always has a next message never waits for the
    /// timer.
    fn late(&mut self) -> bool {
        // The first poll needs no clock: the message of a unary call is there by then.
        let started = std::mem::replace(&mut self.started, true);
        started && self.context.deadline.is_some_and(|deadline| deadline <= Instant::now())
    }

    /// Returns whether the deadline has passed. If not, the task is woken when it does.
    fn expired(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(deadline) = self.context.deadline else { return false };
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        timer.as_mut().poll(cx).is_ready()
    }

    /// Ends a call that was cut off, since the module moves.
    fn end(&mut self) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let stream = self.pass.as_ref().is_some_and(Pass::is_stream);
        let epoch = self.pass.as_ref().map(Pass::epoch).unwrap_or_default();
        let error = if stream {
            self.slot.shard().goes_on(epoch)
        } else {
            CallError::CancelledByMove { module: self.slot.module().clone(), epoch }
        };
        self.cut(error)
    }

    fn node_stops(&self) -> CallError {
        let module = self.slot.module().clone();
        let is_passing = self.in_flight.as_ref().is_some_and(InFlight::is_passing);
        if is_passing { CallError::StreamClosed { module } } else { CallError::NodeStopping { module } }
    }

    /// Ends a stream in the middle, with a status in its trailers.
    fn cut(&mut self, error: impl Into<Status>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        panics::discard(self.slot.shard(), self.path.path(), self.body.take());
        Poll::Ready(Some(status_trailers(error)))
    }

    /// Shows an answer to the observer of a simulation.
    fn passes(&self, message: Option<&Bytes>) {
        let (epoch, from) = match (&self.pass, &self.from) {
            (Some(pass), _) => (pass.epoch(), None),
            (None, Some(Responder::Node(link, Some(epoch)))) => (*epoch, Some(&link.node)),
            (None, _) => return,
        };
        probes::passes(self.slot.module(), epoch, from, message.map(AsRef::as_ref));
    }

    fn poll_module(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.body.is_some() && self.late() {
            return self.cut(CallError::DeadlineExceeded);
        }
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        if self.pass.as_ref().is_some_and(Pass::is_cut) {
            return self.end();
        }
        if self.in_flight.as_ref().is_some_and(InFlight::is_cut) {
            return self.cut(self.node_stops());
        }
        let frame = panics::run(self.slot.shard(), self.path.path(), self.context, || {
            http_body::Body::poll_frame(Pin::new(body), cx)
        });
        let is_data = matches!(&frame, Ok(Poll::Ready(Some(Ok(frame)))) if frame.is_data());
        if !is_data && let Some(fault) = self.requests.as_deref().and_then(RequestStream::fault) {
            return self.cut(fault);
        }
        match frame {
            Ok(Poll::Pending) if self.expired(cx) => self.cut(CallError::DeadlineExceeded),
            Ok(Poll::Pending) if self.in_flight.as_mut().is_some_and(|call| call.poll_cut(cx).is_ready()) => {
                self.cut(self.node_stops())
            }
            Ok(Poll::Pending) => {
                let Some(pass) = &mut self.pass else { return Poll::Pending };
                if self.may_be_endless {
                    pass.streams();
                }
                ready!(pass.poll_cut(cx));
                self.end()
            }
            Ok(Poll::Ready(Some(Err(broken)))) => match &self.from {
                None => Poll::Ready(Some(Err(broken))),
                Some(from) => self.cut(from.broken(&self.slot, broken.message().to_owned())),
            },
            Ok(Poll::Ready(Some(Ok(mut frame)))) => {
                let counts = match (&self.pass, &self.from) {
                    (Some(pass), _) => self.slot.shard().may_respond(pass),
                    (None, Some(Responder::Node(_, epoch))) => fenced(&self.slot, *epoch),
                    (None, _) => Ok(()),
                };
                if let Err(error) = counts {
                    return self.cut(error);
                }
                self.passes(frame.data_ref());
                if let Some(requests) = &self.requests {
                    requests.begin();
                }
                if self.passes_through
                    && let Some(connection) = self.in_flight.as_ref().and_then(InFlight::connection)
                {
                    self.backlog = Some(connection.unread(STREAM_WINDOW as usize));
                }
                // A node's report on a call that the module made does not apply to this call: neither here nor in the
                // headers.
                if let (None, Some(trailers)) = (&self.from, frame.trailers_mut()) {
                    headers::strip(trailers);
                }
                // tonic's body may go on behind its trailers: see `findings/tonic-body-goes-on-after-trailers.sh`.
                if frame.is_trailers() {
                    panics::discard(self.slot.shard(), self.path.path(), self.body.take());
                }
                Poll::Ready(Some(Ok(frame)))
            }
            Ok(frame) => frame,
            Err(panic) => self.cut(panic),
        }
    }
}

impl http_body::Body for CallBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.backlog = None;
        let frame = self.poll_module(cx);
        if let (Poll::Ready(frame), Some(recorder)) = (&frame, &mut self.recorder) {
            match frame {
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

/// Reads a unary answer to its end, which ends its call. Otherwise a client that does not read would keep the call's
/// permit or seat for as long as it likes.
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
