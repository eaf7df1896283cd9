//! Resumes streams of responses: a handle asks for the rest when the module has moved or its node has failed.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};
use tonic::{Request, Response, Status, codec::Codec};

use super::Streaming;
use crate::{
    call::{
        retry::{self, lost_hosts::LostHosts},
        route::{Method, Route},
        slot::Slot,
    },
    context::{CallContext, deadline, direct_response::BoxStream},
    link::RETRY,
};

/// The most tries in a row that bring no message.
const MAX_TRIES: u32 = 10;

/// The means to get the rest of a stream of responses.
pub(crate) trait Resume<T>: Send {
    /// Notes a message. The rest begins after it.
    fn saw(&mut self, message: &T);

    /// Returns the rest of a stream that has ended with this status, if the rest can be had.
    fn again(&mut self, status: &Status) -> Option<RestFuture<T>>;
}

/// The stream that replaces one that ended.
pub(crate) type RestFuture<T> = BoxFuture<'static, Result<Streaming<T>, Status>>;

/// The function that makes the call.
type CallMaker<Req, Res> =
    Arc<dyn Fn(Request<Req>) -> BoxFuture<'static, Result<Response<Streaming<Res>>, Status>> + Send + Sync>;

struct ResumableCall<Req, Res> {
    make: CallMaker<Req, Res>,
    metadata: tonic::metadata::MetadataMap,
    message: Req,
    go_on: fn(&mut Req, &Res),
    /// The context of the call in which the stream was asked for.
    context: CallContext,
    deadline: Option<Instant>,
    /// The failures since the last message.
    failures: u32,
    /// The hosts that were lost since the last message.
    lost_hosts: LostHosts,
    slot: Arc<Slot>,
    path: &'static str,
}

impl Route {
    /// Makes a call with one request and a stream of responses that continues by itself. `go_on` changes the request,
    /// so that it asks for what follows a message.
    ///
    /// # Errors
    /// The errors of [`Route::server_stream`].
    /// # Cancel safety
    /// Dropping the future, or the stream that it returned, ends the call.
    pub async fn resumed_stream<L, Req, Res, C>(
        &self,
        path: &'static str,
        request: Request<Req>,
        codec: fn() -> C,
        direct: Method<L, Request<Req>, BoxStream<Res>>,
        go_on: fn(&mut Req, &Res),
    ) -> Result<Response<Streaming<Res>>, Status>
    where
        L: ?Sized + 'static,
        Req: Clone + Send + Sync + 'static,
        Res: Send + Sync + 'static,
        C: Codec<Encode = Req, Decode = Res> + Send + 'static,
    {
        let route = self.clone();
        let make: CallMaker<Req, Res> = Arc::new(move |request| {
            let route = route.clone();
            Box::pin(async move { route.server_stream::<L, _, _, _>(path, request, codec(), direct).await })
        });
        let context = CallContext::current();
        let (metadata, _, message) = request.into_parts();
        let timeout = metadata.get(deadline::HEADER).map(|timeout| timeout.as_encoded_bytes());
        let deadline = deadline::of(timeout, context.deadline);
        let mut resumable = ResumableCall {
            make,
            metadata,
            message,
            go_on,
            context,
            deadline,
            failures: 0,
            lost_hosts: LostHosts::default(),
            slot: Arc::clone(&self.slot),
            path,
        };
        let mut made = resumable.make().await;
        while let Err(status) = &made
            && let Some(again) = resumable.after(status)?
        {
            again.await;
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
    /// Makes the call for the responses that have yet to come.
    fn make(&self) -> BoxFuture<'static, Result<Response<Streaming<Res>>, Status>> {
        let mut request = Request::new(self.message.clone());
        *request.metadata_mut() = self.metadata.clone();
        if let Some(deadline) = self.deadline {
            deadline::write(deadline, request.metadata_mut().as_mut());
        }
        (self.make)(request)
    }

    /// Returns the pause before the call may be made again, if it may.
    ///
    /// # Errors
    /// The call has lost two hosts. Its caller gets this error in place of `status`.
    fn after(&mut self, status: &Status) -> Result<Option<tokio::time::Sleep>, Status> {
        self.lost_hosts.note(status.metadata().as_ref(), &self.slot, self.path)?;
        self.failures += 1;
        let pause = RETRY.jittered(self.failures);
        let in_time = self.deadline.is_none_or(|deadline| Instant::now() + pause < deadline);
        let again = in_time && self.failures < MAX_TRIES && retry::ended_on_the_way(status);
        Ok(again.then(|| sleep(pause)))
    }
}

impl<Req, Res> Resume<Res> for ResumableCall<Req, Res>
where
    Req: Clone + Send + Sync + 'static,
    Res: Send + Sync + 'static,
{
    fn saw(&mut self, message: &Res) {
        self.failures = 0;
        self.lost_hosts = LostHosts::default();
        (self.go_on)(&mut self.message, message);
    }

    fn again(&mut self, status: &Status) -> Option<RestFuture<Res>> {
        let pause = match self.after(status) {
            Ok(pause) => pause?,
            Err(last) => return Some(Box::pin(async { Err(last) })),
        };
        let call = self.make();
        // The stream may be read in another call than the one in which it was asked for.
        let again = self.context.around(async move {
            pause.await;
            call.await.map(Response::into_inner)
        });
        Some(Box::pin(again))
    }
}
