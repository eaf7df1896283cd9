//! Takes the request of a handle's tonic client to its service.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use tonic::body::Body;

use crate::{
    BoxError,
    call::{
        incoming::{self, FirstAttempt, IncomingCall},
        slot::Slot,
        stream::request_stream::{self, CallEnd},
        target::RemoteTransport,
    },
    context::message::{Request, Response},
    observe::{figures::Source, observation::Observation},
};

/// The transport of a handle's tonic client, for one call.
pub(super) struct Transport {
    pub(super) way: Way,
    /// The end of the call, if the call has a stream of requests.
    pub(super) ended: Option<CallEnd>,
}

/// The way that the request of a tonic client takes.
pub(super) enum Way {
    /// The node serves the request, wherever the slot leads.
    Slot {
        slot: Arc<Slot>,
        source: Source,
        observation: Option<Arc<Observation>>,
        first_attempt: Option<Box<FirstAttempt>>,
    },
    Remote(RemoteTransport),
}

impl tower::Service<Request> for Transport {
    type Response = Response;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match &mut self.way {
            Way::Slot { .. } => Poll::Ready(Ok(())),
            Way::Remote(remote) => remote.poll_ready(cx),
        }
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let request = match self.ended.take() {
            Some(ended) => request.map(|body| Body::new(request_stream::ResettingBody::new(body, ended))),
            None => request,
        };
        match &mut self.way {
            Way::Slot { slot, source, observation, first_attempt } => {
                let call = IncomingCall {
                    source: Some(source.clone()),
                    observation: observation.take(),
                    first_attempt: first_attempt.take(),
                    ..IncomingCall::new(Arc::clone(slot), request)
                };
                Box::pin(async move { Ok(incoming::serve_local(call).await) })
            }
            Way::Remote(remote) => remote.call(request),
        }
    }
}
