//! Client side of a mux stream, which multiplexes many unary calls to a peer over a single gRPC stream.
//!
//! ```text
//! call ─▶ send queue ─▶ gRPC stream ═══▶ peer node
//!   ▲                                        │
//!   └── pending, by ID ◀═════════════════════┘
//! ```
//!
//! Opening a stream would account for most of the cost of a unary call. HTTP/2 flow control provides backpressure.
//!
//! **Invariant:** a failed call is reported as never having run only if it was still in the send queue when the stream
//! closed, or if its ID is higher than the last ID that the peer accepted. In every other case it may have run.

use std::{
    collections::HashMap,
    convert::Infallible,
    future::poll_fn,
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use futures_util::StreamExt as _;
use http_body::Frame;
use indexmap::IndexMap;
use outpost_proto::{
    cluster::v1::{MultiplexResponse, MuxLargeResponse, MuxReply, multiplex_response},
    id::ModuleName,
};
use parking_lot::Mutex;
use tokio::{sync::oneshot, task::coop::consume_budget};
use tokio_stream::Stream;
use tonic::Status;

use super::{
    error::LinkError,
    frame::{self, EncodedCall},
    send_queue::{QueuePosition, SendQueue},
};

/// Maximum number of in-flight calls per mux stream. Calls over the limit use a dedicated stream.
///
/// A module can only take another slot while it holds fewer slots than are still free. A slow module therefore always
/// leaves half of the available capacity for others (Choudhury and Hahne, "Dynamic queue length thresholds for
/// shared-memory packet switches", 1998).
const MAX_WAITING: usize = 2048;
/// Maximum size of the send queue, in bytes. While the queue is full, new calls use a dedicated stream.
const MAX_UNSENT: usize = 8 << 20;

/// The outcome of a multiplexed call.
#[derive(Debug)]
pub(crate) enum MuxOutcome {
    Responded(MuxReply),
    /// The response is too large for the mux stream and must be fetched from the peer separately.
    LargeResponse {
        token: u64,
        unfetched: PendingFetch,
    },
    /// The call failed before reaching the module.
    NotRun(String),
    /// The call failed, but may have reached the module.
    Broken(String),
}

/// A cheaply cloneable handle for making calls over a mux stream.
#[derive(Debug, Clone, Default)]
pub(crate) struct MuxClient(Arc<Mutex<MuxClientState>>);

#[derive(Debug, Default)]
struct MuxClientState {
    /// Most recently assigned call ID.
    last: u64,
    send_queue: SendQueue,
    /// Calls awaiting a response. The hasher has a fixed seed to make iteration order deterministic.
    waiting: HashMap<u64, PendingCall, foldhash::fast::FixedState>,
    /// Number of in-flight calls per module.
    shares: IndexMap<ModuleName, usize, foldhash::fast::FixedState>,
    /// Number of large responses that have yet to be fetched. The peer only retains them while this stream is open.
    pending_fetches: usize,
    /// Waker for the connection task, set while it is waiting for data to send.
    waker: Option<Waker>,
    /// Whether the stream has stopped accepting calls and should close once the remaining ones complete.
    retired: bool,
    closed: bool,
}

#[derive(Debug)]
struct PendingCall {
    /// Index of the call's module in `shares`.
    share: usize,
    /// Position of the call in the send queue.
    position: QueuePosition,
    response: oneshot::Sender<MuxOutcome>,
}

impl MuxClient {
    pub(crate) fn accepts_calls(&self) -> bool {
        let calls = self.0.lock();
        !calls.closed && !calls.retired
    }

    /// Sends a call and waits for its outcome. Returns `None` if the stream is closed, retired or full.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call on the peer.
    pub(crate) async fn call(&self, module: &ModuleName, mut call: EncodedCall) -> Option<MuxOutcome> {
        let (sender, response) = oneshot::channel();
        let id = self.change(|calls| {
            if calls.closed || calls.retired || calls.send_queue.size() >= MAX_UNSENT {
                return None;
            }
            let share = calls.share_of(module);
            // The threshold is the number of free slots, as described on `MAX_WAITING`.
            if calls.shares[share] >= MAX_WAITING - calls.waiting.len() {
                return None;
            }
            calls.shares[share] += 1;
            // The ID is assigned under the same lock that queues the frame, so calls are sent in ID order. The peer's
            // `Last` frame relies on this.
            calls.last += 1;
            let id = calls.last;
            let position = calls.send_queue.put(|to| call.put(id, to));
            calls.waiting.insert(id, PendingCall { share, position, response: sender });
            Some(id)
        })?;
        // The call is in the send queue now, so free its buffer rather than holding it until the response arrives.
        drop(call);
        let mut cancel_guard = CancelGuard { mux: self, id: Some(id) };
        let ended = response.await;
        // The call has completed, so there is nothing left to cancel.
        cancel_guard.id = None;
        Some(ended.unwrap_or_else(|_| MuxOutcome::Broken("stream closed before a response was received".to_owned())))
    }

    /// Returns the request body for the mux stream, which yields frames from the send queue.
    pub(crate) fn requests(&self) -> MuxRequestBody {
        MuxRequestBody(self.clone())
    }

    /// Dispatches responses to their callers until the stream closes, and returns the reason it closed.
    pub(crate) async fn take(
        &self,
        mut responses: impl Stream<Item = Result<MultiplexResponse, Status>> + Unpin,
    ) -> LinkError {
        let mut arrived = Vec::new();
        let mut last = None;
        let reason = 'taking: loop {
            // Yield periodically so that a steady flow of responses doesn't starve other tasks.
            consume_budget().await;
            let over = poll_fn(|cx| poll_arrived(&mut responses, &mut arrived, cx)).await;
            let mut ended = Vec::with_capacity(arrived.len());
            for received in arrived.drain(..) {
                match received.map(|response| response.frame) {
                    Ok(Some(multiplex_response::Frame::Reply(received))) => {
                        ended.push((received.id, MuxOutcome::Responded(received)))
                    }
                    Ok(Some(multiplex_response::Frame::LargeResponse(MuxLargeResponse { id, token }))) => {
                        self.0.lock().pending_fetches += 1;
                        let unfetched = PendingFetch { mux: self.clone(), id, fetched: false };
                        ended.push((id, MuxOutcome::LargeResponse { token, unfetched }));
                    }
                    Ok(Some(multiplex_response::Frame::Last(id))) => {
                        // Deliver the responses that preceded this frame before failing any calls.
                        self.complete(mem::take(&mut ended));
                        last = Some(id);
                        self.reject_after(id);
                    }
                    // Ignore unknown frames from newer versions.
                    Ok(None) => {}
                    Err(status) => {
                        self.complete(ended);
                        break 'taking LinkError::Status(status);
                    }
                }
            }
            self.complete(ended);
            if over {
                break LinkError::StreamEnded;
            }
        };
        self.close(last, &reason.to_string());
        reason
    }

    /// Completes a batch of calls. All of the calls are removed first, and their callers are then woken in quick
    /// succession. Spacing out the wakeups would make the scheduler wake a separate worker thread for each caller.
    fn complete(&self, ended: Vec<(u64, MuxOutcome)>) {
        let ended: Vec<_> =
            self.change(|calls| ended.into_iter().map(|(id, ended)| (calls.remove(id), ended)).collect());
        for (waiting, ended) in ended {
            if let Some(waiting) = waiting {
                // The receiver is gone if the call was just cancelled.
                let _ = waiting.response.send(ended);
            }
        }
    }

    /// Fails all calls with an ID greater than `last`, because the peer has announced that it will not run them.
    fn reject_after(&self, last: u64) {
        let reason = "peer is no longer accepting calls on this connection";
        let after = self.change(|calls| {
            calls.retired = true;
            calls
                .waiting
                .keys()
                .filter(|id| **id > last)
                .map(|id| (*id, MuxOutcome::NotRun(reason.to_owned())))
                .collect()
        });
        self.complete(after);
    }

    /// Stops accepting new calls, and closes the stream once all in-flight calls have completed.
    pub(crate) fn retire(&self) {
        self.change(|calls| calls.retired = true);
    }

    /// Runs `change` under the lock, then wakes the connection task if there is new data to send or the stream should
    /// close.
    fn change<T>(&self, change: impl FnOnce(&mut MuxClientState) -> T) -> T {
        let (changed, waker) = {
            let mut calls = self.0.lock();
            let before = calls.send_queue.size();
            let changed = change(&mut calls);
            // Ending the request stream causes the peer to end the response stream.
            let done = calls.retired && calls.waiting.is_empty() && calls.pending_fetches == 0;
            calls.closed |= done;
            let waker = if done || calls.send_queue.size() > before { calls.waker.take() } else { None };
            (changed, waker)
        };
        // Wake after releasing the lock, because the connection task needs it.
        if let Some(waker) = waker {
            waker.wake();
        }
        changed
    }

    /// Closes the stream and fails all pending calls. `last` is the ID of the last call that the peer accepted, if
    /// known.
    pub(crate) fn close(&self, last: Option<u64>, reason: &str) {
        let (waiting, send_queue, waker) = {
            let mut calls = self.0.lock();
            calls.closed = true;
            (mem::take(&mut calls.waiting), mem::take(&mut calls.send_queue), calls.waker.take())
        };
        // Wake the connection so that it ends the request stream, which cancels these calls on the peer.
        if let Some(waker) = waker {
            waker.wake();
        }
        for (id, PendingCall { position, response, .. }) in waiting {
            let not_run = !send_queue.is_taken(&position) || last.is_some_and(|last| id > last);
            let ended =
                if not_run { MuxOutcome::NotRun(reason.to_owned()) } else { MuxOutcome::Broken(reason.to_owned()) };
            let _ = response.send(ended);
        }
    }
}

/// Reads up to [`MAX_WAITING`] responses that are ready. Returns `true` if the stream has ended.
fn poll_arrived<T>(
    responses: &mut (impl Stream<Item = T> + Unpin),
    to: &mut Vec<T>,
    cx: &mut Context<'_>,
) -> Poll<bool> {
    while to.len() < MAX_WAITING {
        match responses.poll_next_unpin(cx) {
            Poll::Ready(Some(response)) => to.push(response),
            Poll::Ready(None) => return Poll::Ready(true),
            Poll::Pending if to.is_empty() => return Poll::Pending,
            Poll::Pending => break,
        }
    }
    Poll::Ready(false)
}

/// Cancels a call on the peer if the caller's future is dropped.
struct CancelGuard<'a> {
    mux: &'a MuxClient,
    id: Option<u64>,
}

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        self.mux.change(|calls| {
            // If the call is still in the send queue, withdrawing it is enough and no cancellation frame is needed.
            if let Some(PendingCall { position, .. }) = calls.remove(id)
                && !calls.send_queue.withdraw(position)
            {
                calls.cancel(id);
            }
        });
    }
}

impl MuxClientState {
    /// Returns the index of a module's counter in `shares`, inserting it if necessary.
    fn share_of(&mut self, module: &ModuleName) -> usize {
        let known = self.shares.get_index_of(module);
        known.unwrap_or_else(|| self.shares.insert_full(module.clone(), 0).0)
    }

    /// Removes a pending call and releases its slot.
    fn remove(&mut self, id: u64) -> Option<PendingCall> {
        let waiting = self.waiting.remove(&id)?;
        self.shares[waiting.share] -= 1;
        Some(waiting)
    }

    /// Queues a cancellation frame for a call.
    fn cancel(&mut self, id: u64) {
        self.send_queue.put(|to| {
            frame::put_cancelled(id, to);
            None
        });
    }
}

/// A large response that has yet to be fetched from the peer. Dropping this without fetching tells the peer to discard
/// the response.
#[derive(Debug)]
pub(crate) struct PendingFetch {
    mux: MuxClient,
    id: u64,
    fetched: bool,
}

impl PendingFetch {
    /// Marks the response as fetched, so that no cancellation is sent.
    pub(crate) fn fetched(mut self) {
        self.fetched = true;
    }
}

impl Drop for PendingFetch {
    fn drop(&mut self) {
        self.mux.change(|calls| {
            calls.pending_fetches -= 1;
            if !self.fetched && !calls.closed {
                calls.cancel(self.id);
            }
        });
    }
}

/// The request body of a mux stream. Any frames still queued when the connection closes are known not to have been
/// sent.
#[derive(Debug)]
pub(crate) struct MuxRequestBody(MuxClient);

impl http_body::Body for MuxRequestBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let mut calls = self.0.0.lock();
        if let Some(bytes) = calls.send_queue.take() {
            return Poll::Ready(Some(Ok(Frame::data(bytes))));
        }
        if calls.closed {
            return Poll::Ready(None);
        }
        match &mut calls.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::{iter, pin::pin};

    use bytes::Buf as _;
    use futures_util::{FutureExt as _, poll};
    use http_body_util::BodyExt as _;
    use outpost_proto::cluster::v1::{MultiplexRequest, MuxCall, multiplex_request};
    use prost::Message as _;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;

    fn call() -> EncodedCall {
        EncodedCall::new(&MuxCall { path: "/shop.v1.Cart/Add".into(), ..MuxCall::default() })
    }

    /// Sends `call` to the named module.
    async fn send_call(mux: &MuxClient, module: &str, call: EncodedCall) -> Option<MuxOutcome> {
        mux.call(&ModuleName::parse(module).unwrap(), call).await
    }

    /// A mock connection that decodes the frames sent by the client.
    struct Connection {
        requests: MuxRequestBody,
        read: Bytes,
    }

    impl Connection {
        fn of(mux: &MuxClient) -> Self {
            Self { requests: mux.requests(), read: Bytes::new() }
        }

        async fn next(&mut self) -> Option<multiplex_request::Frame> {
            if self.read.is_empty() {
                self.read = self.requests.frame().now_or_never()??.unwrap().into_data().unwrap();
            }
            let _is_compressed = self.read.get_u8();
            let size = self.read.get_u32();
            let message = self.read.split_to(size as usize);
            MultiplexRequest::decode(message).unwrap().frame
        }

        async fn id(&mut self) -> u64 {
            match self.next().await {
                Some(multiplex_request::Frame::Call(call)) => call.id,
                other => panic!("expected a call frame, got {other:?}"),
            }
        }
    }

    fn reply_frame(id: u64) -> Result<MultiplexResponse, Status> {
        let response = MuxReply { id, ..MuxReply::default() };
        Ok(MultiplexResponse { frame: Some(multiplex_response::Frame::Reply(response)) })
    }

    /// Feeds `responses` to the client and then ends the stream.
    async fn feed_responses(mux: &MuxClient, responses: Vec<Result<MultiplexResponse, Status>>) {
        mux.take(tokio_stream::iter(responses)).await;
    }

    #[tokio::test]
    async fn responses_are_matched_to_calls_in_any_order() {
        let mux = MuxClient::default();
        let mut connection = Connection::of(&mux);
        let (to, responses) = mpsc::channel(4);
        let mut receiving = pin!(mux.take(ReceiverStream::new(responses)));
        let mut one = pin!(send_call(&mux, "cart", call()));
        let mut two = pin!(send_call(&mux, "cart", call()));
        assert!(poll!(one.as_mut()).is_pending() && poll!(two.as_mut()).is_pending());
        assert_eq!((connection.id().await, connection.id().await), (1, 2));
        to.send(reply_frame(2)).await.unwrap();
        // Responses to unknown calls and frames from newer versions are ignored.
        to.send(reply_frame(77)).await.unwrap();
        to.send(Ok(MultiplexResponse::default())).await.unwrap();
        assert!(poll!(receiving.as_mut()).is_pending());
        assert!(matches!(two.await, Some(MuxOutcome::Responded(_))));
        assert!(poll!(one.as_mut()).is_pending());
        to.send(reply_frame(1)).await.unwrap();
        assert!(poll!(receiving.as_mut()).is_pending());
        assert!(matches!(one.await, Some(MuxOutcome::Responded(_))));
    }

    #[tokio::test]
    async fn closed_stream_reports_which_calls_did_not_run() {
        let mux = MuxClient::default();
        let mut connection = Connection::of(&mux);
        let [mut sent, mut after_last, mut left] = [0; 3].map(|_| Box::pin(send_call(&mux, "cart", call())));
        assert!(poll!(sent.as_mut()).is_pending() && poll!(after_last.as_mut()).is_pending());
        assert_eq!((connection.id().await, connection.id().await), (1, 2));
        assert!(poll!(left.as_mut()).is_pending());
        feed_responses(&mux, vec![Ok(MultiplexResponse { frame: Some(multiplex_response::Frame::Last(1)) })]).await;
        assert!(matches!(sent.await, Some(MuxOutcome::Broken(_))), "an accepted call may have run");
        assert!(matches!(after_last.await, Some(MuxOutcome::NotRun(_))), "the peer did not accept this call");
        assert!(matches!(left.await, Some(MuxOutcome::NotRun(_))), "this call was never sent");
        assert!(!mux.accepts_calls());
        assert!(send_call(&mux, "cart", call()).await.is_none(), "new calls should be rejected");
        assert!(connection.next().await.is_none(), "the request stream should have ended");
    }

    #[tokio::test]
    async fn sent_call_may_have_run_when_stream_breaks() {
        let mux = MuxClient::default();
        let mut connection = Connection::of(&mux);
        let mut sent = pin!(send_call(&mux, "cart", call()));
        let mut left = pin!(send_call(&mux, "cart", call()));
        assert!(poll!(sent.as_mut()).is_pending());
        assert_eq!(connection.id().await, 1);
        assert!(poll!(left.as_mut()).is_pending());
        feed_responses(&mux, vec![Err(Status::unavailable("reset"))]).await;
        assert!(matches!(sent.await, Some(MuxOutcome::Broken(reason)) if reason == "reset"));
        assert!(matches!(left.await, Some(MuxOutcome::NotRun(_))));
    }

    #[tokio::test]
    async fn abandoned_call_is_cancelled_at_the_peer() {
        let mux = MuxClient::default();
        let mut connection = Connection::of(&mux);
        {
            let mut sent = pin!(send_call(&mux, "cart", call()));
            let mut left = pin!(send_call(&mux, "cart", call()));
            assert!(poll!(sent.as_mut()).is_pending());
            assert_eq!(connection.id().await, 1);
            assert!(poll!(left.as_mut()).is_pending());
        }
        let mut rest = Vec::new();
        while let Some(frame) = connection.next().await {
            rest.push(frame);
        }
        assert_eq!(rest, [multiplex_request::Frame::Cancelled(1)], "the queued call should have been withdrawn");
        assert!(mux.0.lock().waiting.is_empty());
    }

    #[tokio::test]
    async fn waiting_calls_and_bytes_are_bounded() {
        let mux = MuxClient::default();
        let mut connection = Connection::of(&mux);
        let mut calls = Vec::new();
        // Each module can use at most half of the capacity left by the previous ones.
        for (module, max) in [("cart", 1024), ("orders", 512), ("payment", 256)] {
            let before = calls.len();
            calls.extend(iter::repeat_with(|| Box::pin(send_call(&mux, module, call()))).map_while(|mut call| {
                let is_taken = call.as_mut().now_or_never().is_none();
                is_taken.then_some(call)
            }));
            assert_eq!(calls.len() - before, max, "wrong call limit for {module}");
        }
        // Keep cancelling calls while the connection is stalled.
        calls.clear();
        let large = || EncodedCall::new(&MuxCall { body: vec![0; 32 << 10].into(), ..MuxCall::default() });
        let taken = (0..1000).take_while(|_| send_call(&mux, "cart", large()).now_or_never().is_none()).count();
        assert!((200..300).contains(&taken), "queued {taken} calls of 32 KiB");
        assert!(connection.next().await.is_none(), "cancelled calls should not be sent");
        assert!(send_call(&mux, "cart", call()).now_or_never().is_none(), "the queue should have capacity again");
    }
}
