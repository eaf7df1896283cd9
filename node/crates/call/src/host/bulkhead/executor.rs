//! Runs a module's code on dedicated threads instead of the caller's thread.
//!
//! The dedicated threads are only used for computation. Any tasks, timers and sockets that the code creates are
//! registered with the shared worker runtime. As a result, a module that hogs the CPU cannot delay network I/O or
//! deadlines, and its threads can be replaced at any time.

use std::{
    future::{pending, poll_fn},
    panic::{AssertUnwindSafe, resume_unwind},
    pin::pin,
};

use futures_util::{FutureExt as _, StreamExt as _, stream};
use http_body::{Body as _, Frame};
use http_body_util::{BodyStream, StreamBody};
use outpost_core::machine::Threads;
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;

use crate::context::{CallContext, marks::PollSite, message::Response};

/// Number of response frames buffered for the caller: enough for one message and the trailers.
const FRAME_BUFFER_SIZE: usize = 2;

/// A handle to the threads that run a module's code. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Executor {
    threads: Threads,
    workers: Threads,
}

impl Executor {
    pub fn new(threads: Threads, workers: Threads) -> Self {
        Self { threads, workers }
    }

    /// Spawns `work` on the module's threads and returns its output.
    ///
    /// If `work` panics, the panic is resumed in the caller.
    ///
    /// # Cancel safety
    /// Dropping the future cancels `work` at its next `.await` point.
    pub fn run<F>(&self, site: PollSite, context: CallContext, work: F) -> impl Future<Output = F::Output> + use<F>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        // The task owns a handle to the threads, which keeps them alive if the budget changes while it is running.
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
                // The task was cancelled because the runtime is shutting down, so the caller is about to be dropped
                // too.
                Err(Err(_)) => pending().await,
            }
        }
    }

    /// Like [`Executor::run`], but for a gRPC call, whose response body is also polled on the module's threads.
    ///
    /// `future` resolves to the response and a guard, which is kept alive until the body has been relayed.
    ///
    /// # Errors
    /// Returns the error that `future` resolves to, if any.
    ///
    /// # Cancel safety
    /// Dropping the future or the response body cancels the call.
    pub async fn respond<K: Send, E: Send + 'static>(
        &self,
        site: PollSite,
        context: CallContext,
        future: impl Future<Output = Result<(Response, K), E>> + Send + 'static,
    ) -> Result<Response, E> {
        let (head, head_rx) = oneshot::channel();
        let task = self.run(site, context, async move {
            let (response, _guard) = future.await?;
            relay(response, head).await;
            Ok(())
        });
        match head_rx.await {
            Ok(response) => Ok(response.map(|frames| {
                let Some(mut frames) = frames else { return Body::empty() };
                Body::new(StreamBody::new(stream::poll_fn(move |cx| {
                    // Move the task into the body, so that dropping the body aborts it.
                    let _task = &task;
                    frames.poll_recv(cx).map(|frame| Some(frame?.unwrap_or_else(|panic| resume_unwind(panic))))
                })))
            })),
            // The sender was dropped without a response, so the task failed or panicked. Await it to find out which.
            Err(_) => Err(task.await.expect_err("the task always sends a response before it returns `Ok`")),
        }
    }
}

type Frames = mpsc::Receiver<std::thread::Result<Result<Frame<bytes::Bytes>, tonic::Status>>>;

/// Sends the response head to `to`, followed by the body frames.
///
/// Frames that are already available are buffered before the head is sent. This matters because a body that returns
/// `Pending` is treated as a stream, and streams are terminated early when the module moves.
async fn relay(response: Response, to: oneshot::Sender<http::Response<Option<Frames>>>) {
    let (parts, body) = response.into_parts();
    let (sender, frames) = mpsc::channel(FRAME_BUFFER_SIZE);
    let head = http::Response::from_parts(parts, (!body.is_end_stream()).then_some(frames));
    let mut body = AssertUnwindSafe(BodyStream::new(body)).catch_unwind();
    let mut pump = pin!(async move {
        // Reserve capacity before polling the body, so that a slow caller applies backpressure to the module.
        while let Ok(permit) = sender.reserve().await
            && let Some(frame) = body.next().await
        {
            let has_more = matches!(&frame, Ok(Ok(frame)) if frame.is_data());
            permit.send(frame);
            if !has_more {
                return;
            }
        }
    });
    // Opt out of cooperative scheduling, which could otherwise make a ready body return `Pending`.
    let ended = tokio::task::coop::unconstrained(pump.as_mut()).now_or_never().is_some();
    if to.send(head).is_ok() && !ended {
        pump.await;
    }
}
