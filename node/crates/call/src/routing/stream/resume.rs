//! Resumes response streams that were interrupted by a module move or a node failure.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};
use tonic::{Request, Response, Status, codec::Codec};

use super::Streaming;
use crate::{
    context::{CallContext, deadline, direct_response::BoxStream},
    link::RETRY,
    routing::{
        retry::{self, lost_hosts::LostHosts},
        route::{Method, Route},
        slot::Slot,
    },
};

/// Maximum number of consecutive attempts that fail without yielding a message.
const MAX_ATTEMPTS: u32 = 10;

/// A type-erased strategy for resuming an interrupted response stream.
pub(crate) trait Resume<T>: Send {
    /// Records a received message, so that a resumed stream starts after it.
    fn on_message(&mut self, message: &T);

    /// Returns a future that reopens the stream after it failed with `status`, or `None` if it cannot be resumed.
    fn reopen(&mut self, status: &Status) -> Option<ResumeFuture<T>>;
}

/// A future that resolves to the resumed stream.
pub(crate) type ResumeFuture<T> = BoxFuture<'static, Result<Streaming<T>, Status>>;

/// A function that issues the streaming call.
type MakeCall<Req, Res> =
    Arc<dyn Fn(Request<Req>) -> BoxFuture<'static, Result<Response<Streaming<Res>>, Status>> + Send + Sync>;

struct ResumableCall<Req, Res> {
    make: MakeCall<Req, Res>,
    metadata: tonic::metadata::MetadataMap,
    message: Req,
    advance: fn(&mut Req, &Res),
    /// Context of the call that originally opened the stream.
    context: CallContext,
    deadline: Option<Instant>,
    /// Number of failures since the last message.
    failures: u32,
    /// Hosts lost since the last message.
    lost_hosts: LostHosts,
    slot: Arc<Slot>,
    path: &'static str,
}

impl Route {
    /// Makes a server-streaming call that resumes automatically if it is interrupted.
    ///
    /// `advance` is called for each received message. It must update the request so that a new call would continue after
    /// that message.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Route::server_stream`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future or the returned stream cancels the call.
    pub async fn resumed_stream<L, Req, Res, C>(
        &self,
        path: &'static str,
        request: Request<Req>,
        codec: fn() -> C,
        direct: Method<L, Request<Req>, BoxStream<Res>>,
        advance: fn(&mut Req, &Res),
    ) -> Result<Response<Streaming<Res>>, Status>
    where
        L: ?Sized + 'static,
        Req: Clone + Send + Sync + 'static,
        Res: Send + Sync + 'static,
        C: Codec<Encode = Req, Decode = Res> + Send + 'static,
    {
        let route = self.clone();
        let make: MakeCall<Req, Res> = Arc::new(move |request| {
            let route = route.clone();
            Box::pin(async move { route.server_stream::<L, _, _, _>(path, request, codec(), direct).await })
        });
        let context = CallContext::current();
        let (metadata, _, message) = request.into_parts();
        let timeout = metadata.get(deadline::HEADER).map(|timeout| timeout.as_encoded_bytes());
        // Compute the deadline once, so that resuming the stream does not restart its timeout.
        let deadline = deadline::of(timeout, context.deadline);
        let mut resumable = ResumableCall {
            make,
            metadata,
            message,
            advance,
            context,
            deadline,
            failures: 0,
            lost_hosts: LostHosts::default(),
            slot: Arc::clone(&self.slot),
            path,
        };
        let mut made = resumable.make().await;
        while let Err(status) = &made
            && let Some(reopen) = resumable.after(status)?
        {
            reopen.await;
            made = resumable.make().await;
        }
        Ok(made?.map(|stream| stream.resumed_by(Box::new(resumable))))
    }
}

impl<Req, Res> ResumableCall<Req, Res>
where
    Req: Clone + Send + 'static,
    Res: 'static,
{
    /// Issues the call for the messages that have not been received yet.
    fn make(&self) -> BoxFuture<'static, Result<Response<Streaming<Res>>, Status>> {
        let mut request = Request::new(self.message.clone());
        *request.metadata_mut() = self.metadata.clone();
        if let Some(deadline) = self.deadline {
            deadline::write(deadline, request.metadata_mut().as_mut());
        }
        (self.make)(request)
    }

    /// Records a failure and returns the backoff delay, or `None` if the call should not be retried.
    ///
    /// # Errors
    ///
    /// Returns an error if two hosts have been lost while running the call. This error is reported to the caller
    /// instead of `status`.
    fn after(&mut self, status: &Status) -> Result<Option<tokio::time::Sleep>, Status> {
        self.lost_hosts.note(status.metadata().as_ref(), &self.slot, self.path)?;
        self.failures += 1;
        let delay = RETRY.jittered(self.failures);
        let in_time = self.deadline.is_none_or(|deadline| Instant::now() + delay < deadline);
        let reopen = in_time && self.failures < MAX_ATTEMPTS && retry::is_transient_routing_error(status);
        Ok(reopen.then(|| sleep(delay)))
    }
}

impl<Req, Res> Resume<Res> for ResumableCall<Req, Res>
where
    Req: Clone + Send + Sync + 'static,
    Res: Send + Sync + 'static,
{
    fn on_message(&mut self, message: &Res) {
        self.failures = 0;
        self.lost_hosts = LostHosts::default();
        (self.advance)(&mut self.message, message);
    }

    fn reopen(&mut self, status: &Status) -> Option<ResumeFuture<Res>> {
        let delay = match self.after(status) {
            Ok(delay) => delay?,
            Err(last) => return Some(Box::pin(async { Err(last) })),
        };
        let call = self.make();
        // Restore the original context, because the stream may be polled from a different call than the one that opened
        // it.
        let reopen = self.context.around(async move {
            delay.await;
            call.await.map(Response::into_inner)
        });
        Some(Box::pin(reopen))
    }
}
