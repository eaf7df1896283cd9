//! Runs a module's code on other threads than its caller's.
//!
//! The threads only compute. Tasks, timers and sockets that the code creates belong to the shared workers. So a module
//! that spins delays no link and no deadline, and its threads can be replaced at any time.

use std::{
    future::{pending, poll_fn},
    panic::{AssertUnwindSafe, resume_unwind},
    pin::pin,
};

use futures_util::{FutureExt as _, StreamExt as _, stream};
use http_body::{Body as _, Frame};
use http_body_util::{BodyStream, StreamBody};
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;

use crate::{
    context::{CallContext, marks::Site, message::Response},
    machine::Threads,
};

/// The frames of a response that may wait for the caller: a message and the trailers.
const FRAMES_AHEAD: usize = 2;

/// The threads that run a module's code. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Executor {
    threads: Threads,
    workers: Threads,
}

impl Executor {
    pub(crate) fn new(threads: Threads, workers: Threads) -> Self {
        Self { threads, workers }
    }

    /// Starts `work` in a task, and returns its result. A panic of the work continues in the caller.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work at its next `await`.
    pub(crate) fn run<F>(&self, site: Site, context: CallContext, work: F) -> impl Future<Output = F::Output> + use<F>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        // The task holds the threads, so they outlive a change of the budget.
        let this = self.clone();
        let task = AbortOnDropHandle::new(self.threads.handle().spawn(async move {
            let this = this;
            let mut work = pin!(context.around(work));
            poll_fn(|cx| this.workers.enter(|| site.enter(|| work.as_mut().poll(cx)))).await
        }));
        async move {
            match task.await.map_err(tokio::task::JoinError::try_into_panic) {
                Ok(output) => output,
                Err(Ok(panic)) => resume_unwind(panic),
                // The runtime has ended, and the node with it.
                Err(Err(_)) => pending().await,
            }
        }
    }

    /// Runs a gRPC call as [`Executor::run`] does, and the body of its response too. `answer` returns a value that lives
    /// as long as the body.
    ///
    /// # Errors
    /// The error of `answer`.
    /// # Cancel safety
    /// Dropping the future, or the body, ends the call.
    pub(crate) async fn respond<K: Send, E: Send + 'static>(
        &self,
        site: Site,
        context: CallContext,
        future: impl Future<Output = Result<(Response, K), E>> + Send + 'static,
    ) -> Result<Response, E> {
        let (head, has_head) = oneshot::channel();
        let task = self.run(site, context, async move {
            let (response, _kept) = future.await?;
            relay(response, head).await;
            Ok(())
        });
        match has_head.await {
            Ok(response) => Ok(response.map(|frames| {
                let Some(mut frames) = frames else { return Body::empty() };
                Body::new(StreamBody::new(stream::poll_fn(move |cx| {
                    let _task = &task;
                    frames.poll_recv(cx).map(|frame| Some(frame?.unwrap_or_else(|panic| resume_unwind(panic))))
                })))
            })),
            Err(_) => Err(task.await.expect_err("a task that succeeds has sent its response")),
        }
    }
}

type Frames = mpsc::Receiver<std::thread::Result<Result<Frame<bytes::Bytes>, tonic::Status>>>;

/// Sends a response's head, and then its frames. Frames that are ready go with the head: a body that makes its reader
/// wait counts as a stream, and a move ends streams early.
async fn relay(response: Response, to: oneshot::Sender<http::Response<Option<Frames>>>) {
    let (parts, body) = response.into_parts();
    let (sender, frames) = mpsc::channel(FRAMES_AHEAD);
    let head = http::Response::from_parts(parts, (!body.is_end_stream()).then_some(frames));
    let mut body = AssertUnwindSafe(BodyStream::new(body)).catch_unwind();
    let mut pump = pin!(async move {
        while let Ok(room) = sender.reserve().await
            && let Some(frame) = body.next().await
        {
            let goes_on = matches!(&frame, Ok(Ok(frame)) if frame.is_data());
            room.send(frame);
            if !goes_on {
                return;
            }
        }
    });
    let ended = tokio::task::coop::unconstrained(pump.as_mut()).now_or_never().is_some();
    if to.send(head).is_ok() && !ended {
        pump.await;
    }
}
