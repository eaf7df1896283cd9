//! The calling end of a shared stream, which carries many calls to another node.
//!
//! ```text
//! call ─▶ outbox ─▶ one gRPC stream ═══▶ the other node
//!   ▲                                        │
//!   └── waiting, by id ◀═════════════════════┘
//! ```
//! **Invariant:** each call ends with what is known of it. The call did not run if it was still in the outbox when the
//! stream ended, or if it came after the last call that the other node says it took. Otherwise it may have run.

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
    cluster::v1::{CarryResponse, MuxParcel, MuxReply, carry_response},
    id::ModuleName,
};
use parking_lot::Mutex;
use tokio::{sync::oneshot, task::coop::consume_budget};
use tokio_stream::Stream;
use tonic::Status;

use super::{
    error::LinkError,
    frame::{self, EncodedCall},
    send_queue::{Outbox, Place},
};

/// The most calls in flight in a stream. One module may have no more of them than there is room left for others. So a slow
/// module leaves half of the room to each module that comes after it (Choudhury and Hahne, "Dynamic queue length thresholds
/// for shared-memory packet switches", 1998). Each call beyond that gets a stream of its own.
const MAX_WAITING: usize = 2048;
/// The most bytes that may wait for the connection. Each call beyond that gets a stream of its own.
const MAX_UNSENT: usize = 8 << 20;

/// How a call ended.
#[derive(Debug)]
pub(crate) enum MuxOutcome {
    Responded(MuxReply),
    /// The answer waits at the other node, to be fetched.
    Parcel {
        token: u64,
        unfetched: PendingFetch,
    },
    /// The module did not run.
    NotRun(String),
    /// The module may have run.
    Broken(String),
}

/// The client of a shared stream. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct MuxClient(Arc<Mutex<Calls>>);

#[derive(Debug, Default)]
struct Calls {
    /// The id of the last call.
    last: u64,
    outbox: Outbox,
    /// Hashed with a fixed seed, so that each run has the same order.
    waiting: HashMap<u64, PendingCall, foldhash::fast::FixedState>,
    /// The number of calls in flight of each module.
    shares: IndexMap<ModuleName, usize, foldhash::fast::FixedState>,
    /// The number of answers that wait at the other node to be fetched. They wait only while this stream is open.
    parcels: usize,
    /// Wakes the connection when it waits for a frame.
    waker: Option<Waker>,
    /// Another stream takes new calls, and this one ends with its last call.
    retired: bool,
    closed: bool,
}

#[derive(Debug)]
struct PendingCall {
    /// The index of the call's module in `shares`.
    share: usize,
    /// The place of the call in the outbox.
    place: Place,
    response: oneshot::Sender<MuxOutcome>,
}

impl MuxClient {
    pub(crate) fn takes_calls(&self) -> bool {
        let calls = self.0.lock();
        !calls.closed && !calls.retired
    }

    /// Calls a module, and gives the call its id. Returns `None` if the stream has ended, or is full.
    ///
    /// # Cancel safety
    /// Dropping the future ends the call at the peer.
    pub(crate) async fn call(&self, module: &ModuleName, mut call: EncodedCall) -> Option<MuxOutcome> {
        let (sender, response) = oneshot::channel();
        let id = self.change(|calls| {
            if calls.closed || calls.retired || calls.outbox.size() >= MAX_UNSENT {
                return None;
            }
            let share = calls.share_of(module);
            if calls.shares[share] >= MAX_WAITING - calls.waiting.len() {
                return None;
            }
            calls.shares[share] += 1;
            calls.last += 1;
            let id = calls.last;
            let place = calls.outbox.put(|to| call.put(id, to));
            calls.waiting.insert(id, PendingCall { share, place, response: sender });
            Some(id)
        })?;
        drop(call);
        let mut given_up = CancelGuard { mux: self, id: Some(id) };
        let ended = response.await;
        given_up.id = None;
        Some(ended.unwrap_or_else(|_| MuxOutcome::Broken("the stream ended".to_owned())))
    }

    /// Returns the body of the request that opens the stream: all that is to be sent.
    pub(crate) fn requests(&self) -> Requests {
        Requests(self.clone())
    }

    /// Handles answers until there are no more, and returns why.
    pub(crate) async fn take(
        &self,
        mut responses: impl Stream<Item = Result<CarryResponse, Status>> + Unpin,
    ) -> LinkError {
        let mut arrived = Vec::new();
        let mut last = None;
        let why = 'taking: loop {
            // Other tasks get their turn, however many answers there are.
            consume_budget().await;
            let over = poll_fn(|cx| poll_arrived(&mut responses, &mut arrived, cx)).await;
            let mut ended = Vec::with_capacity(arrived.len());
            for received in arrived.drain(..) {
                match received.map(|response| response.frame) {
                    Ok(Some(carry_response::Frame::Reply(received))) => {
                        ended.push((received.id, MuxOutcome::Responded(received)))
                    }
                    Ok(Some(carry_response::Frame::Parcel(MuxParcel { id, token }))) => {
                        self.0.lock().parcels += 1;
                        let unfetched = PendingFetch { mux: self.clone(), id, fetched: false };
                        ended.push((id, MuxOutcome::Parcel { token, unfetched }));
                    }
                    Ok(Some(carry_response::Frame::Last(id))) => {
                        self.end(mem::take(&mut ended));
                        last = Some(id);
                        self.end_after(id);
                    }
                    // A later version sent a frame that this one does not know.
                    Ok(None) => {}
                    Err(status) => {
                        self.end(ended);
                        break 'taking LinkError::Status(status);
                    }
                }
            }
            self.end(ended);
            if over {
                break LinkError::StreamEnded;
            }
        };
        self.close(last, &why.to_string());
        why
    }

    /// Ends calls, and only then wakes their callers, one right after the other. Otherwise the scheduler would wake a
    /// thread for each caller, to share in the work.
    fn end(&self, ended: Vec<(u64, MuxOutcome)>) {
        let ended: Vec<_> =
            self.change(|calls| ended.into_iter().map(|(id, ended)| (calls.remove(id), ended)).collect());
        for (waiting, ended) in ended {
            if let Some(waiting) = waiting {
                // The caller may have given up in this moment.
                let _ = waiting.response.send(ended);
            }
        }
    }

    /// Ends the calls after `last`, since the other node does not take them.
    fn end_after(&self, last: u64) {
        let why = "the other node takes no more calls on this connection";
        let after = self.change(|calls| {
            calls.retired = true;
            calls.waiting.keys().filter(|id| **id > last).map(|id| (*id, MuxOutcome::NotRun(why.to_owned()))).collect()
        });
        self.end(after);
    }

    /// Takes no more calls, and closes the stream after the last call in flight.
    pub(crate) fn retire(&self) {
        self.change(|calls| calls.retired = true);
    }

    /// Changes the calls. Wakes the connection if there is something new to send, or if the stream is done.
    fn change<T>(&self, change: impl FnOnce(&mut Calls) -> T) -> T {
        let (changed, waker) = {
            let mut calls = self.0.lock();
            let before = calls.outbox.size();
            let changed = change(&mut calls);
            // When the stream of requests ends, the other node ends the stream of answers.
            let done = calls.retired && calls.waiting.is_empty() && calls.parcels == 0;
            calls.closed |= done;
            let waker = if done || calls.outbox.size() > before { calls.waker.take() } else { None };
            (changed, waker)
        };
        if let Some(waker) = waker {
            waker.wake();
        }
        changed
    }

    /// Ends all calls, since the stream is over. `last` is the last call that the other node took, if it said so.
    pub(crate) fn close(&self, last: Option<u64>, why: &str) {
        let (waiting, outbox, waker) = {
            let mut calls = self.0.lock();
            calls.closed = true;
            (mem::take(&mut calls.waiting), mem::take(&mut calls.outbox), calls.waker.take())
        };
        // The stream of requests ends, and with it the work of the other node for these calls.
        if let Some(waker) = waker {
            waker.wake();
        }
        for (id, PendingCall { place, response, .. }) in waiting {
            let not_run = !outbox.is_taken(&place) || last.is_some_and(|last| id > last);
            let ended = if not_run { MuxOutcome::NotRun(why.to_owned()) } else { MuxOutcome::Broken(why.to_owned()) };
            let _ = response.send(ended);
        }
    }
}

/// Reads all answers that have arrived, at most [`MAX_WAITING`]. Returns whether the stream has ended.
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

/// A guard that tells the other node when a caller has given up.
struct CancelGuard<'a> {
    mux: &'a MuxClient,
    id: Option<u64>,
}

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        self.mux.change(|calls| {
            // The other node need not hear of a call that was not sent.
            if let Some(PendingCall { place, .. }) = calls.remove(id)
                && !calls.outbox.withdraw(place)
            {
                calls.cancel(id);
            }
        });
    }
}

impl Calls {
    /// Returns the index at which a module's calls are counted.
    fn share_of(&mut self, module: &ModuleName) -> usize {
        let known = self.shares.get_index_of(module);
        known.unwrap_or_else(|| self.shares.insert_full(module.clone(), 0).0)
    }

    /// Removes a call that is over.
    fn remove(&mut self, id: u64) -> Option<PendingCall> {
        let waiting = self.waiting.remove(&id)?;
        self.shares[waiting.share] -= 1;
        Some(waiting)
    }

    /// Tells the other node that nobody waits for a call any more.
    fn cancel(&mut self, id: u64) {
        self.outbox.put(|to| {
            frame::put_cancelled(id, to);
            None
        });
    }
}

/// An answer that waits at the other node. Dropping this lets the other node forget the answer.
#[derive(Debug)]
pub(crate) struct PendingFetch {
    mux: MuxClient,
    id: u64,
    fetched: bool,
}

impl PendingFetch {
    /// Notes that the answer was fetched, so that it need not be cancelled.
    pub(crate) fn fetched(mut self) {
        self.fetched = true;
    }
}

impl Drop for PendingFetch {
    fn drop(&mut self) {
        self.mux.change(|calls| {
            calls.parcels -= 1;
            if !self.fetched && !calls.closed {
                calls.cancel(self.id);
            }
        });
    }
}

/// The body of the request. It ends with the connection: whatever is in the outbox then was not sent.
#[derive(Debug)]
pub(crate) struct Requests(MuxClient);

impl http_body::Body for Requests {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let mut calls = self.0.0.lock();
        if let Some(bytes) = calls.outbox.take() {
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
    use outpost_proto::cluster::v1::{CarryRequest, MuxCall, carry_request};
    use prost::Message as _;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;

    fn call() -> EncodedCall {
        EncodedCall::new(&MuxCall { path: "/shop.v1.Cart/Add".into(), ..MuxCall::default() })
    }

    /// Calls a module.
    async fn made(mux: &MuxClient, module: &str, call: EncodedCall) -> Option<MuxOutcome> {
        mux.call(&ModuleName::parse(module).unwrap(), call).await
    }

    /// The frames that the connection gets.
    struct Connection {
        requests: Requests,
        read: Bytes,
    }

    impl Connection {
        fn of(mux: &MuxClient) -> Self {
            Self { requests: mux.requests(), read: Bytes::new() }
        }

        async fn next(&mut self) -> Option<carry_request::Frame> {
            if self.read.is_empty() {
                self.read = self.requests.frame().now_or_never()??.unwrap().into_data().unwrap();
            }
            let _is_compressed = self.read.get_u8();
            let size = self.read.get_u32();
            let message = self.read.split_to(size as usize);
            CarryRequest::decode(message).unwrap().frame
        }

        async fn id(&mut self) -> u64 {
            match self.next().await {
                Some(carry_request::Frame::Call(call)) => call.id,
                other => panic!("not a call: {other:?}"),
            }
        }
    }

    fn reply_frame(id: u64) -> Result<CarryResponse, Status> {
        let response = MuxReply { id, ..MuxReply::default() };
        Ok(CarryResponse { frame: Some(carry_response::Frame::Reply(response)) })
    }

    /// Delivers all messages of the peer at once.
    async fn said(mux: &MuxClient, responses: Vec<Result<CarryResponse, Status>>) {
        mux.take(tokio_stream::iter(responses)).await;
    }

    #[tokio::test]
    async fn answers_match_their_calls_in_any_order() {
        let mux = MuxClient::default();
        let mut connection = Connection::of(&mux);
        let (to, responses) = mpsc::channel(4);
        let mut taking = pin!(mux.take(ReceiverStream::new(responses)));
        let mut one = pin!(made(&mux, "cart", call()));
        let mut two = pin!(made(&mux, "cart", call()));
        assert!(poll!(one.as_mut()).is_pending() && poll!(two.as_mut()).is_pending());
        assert_eq!((connection.id().await, connection.id().await), (1, 2));
        to.send(reply_frame(2)).await.unwrap();
        // An answer to an unknown call, and a frame of a later version.
        to.send(reply_frame(77)).await.unwrap();
        to.send(Ok(CarryResponse::default())).await.unwrap();
        assert!(poll!(taking.as_mut()).is_pending());
        assert!(matches!(two.await, Some(MuxOutcome::Responded(_))));
        assert!(poll!(one.as_mut()).is_pending());
        to.send(reply_frame(1)).await.unwrap();
        assert!(poll!(taking.as_mut()).is_pending());
        assert!(matches!(one.await, Some(MuxOutcome::Responded(_))));
    }

    #[tokio::test]
    async fn ended_stream_tells_which_calls_did_not_run() {
        let mux = MuxClient::default();
        let mut connection = Connection::of(&mux);
        let [mut sent, mut after_last, mut left] = [0; 3].map(|_| Box::pin(made(&mux, "cart", call())));
        assert!(poll!(sent.as_mut()).is_pending() && poll!(after_last.as_mut()).is_pending());
        assert_eq!((connection.id().await, connection.id().await), (1, 2));
        assert!(poll!(left.as_mut()).is_pending());
        said(&mux, vec![Ok(CarryResponse { frame: Some(carry_response::Frame::Last(1)) })]).await;
        assert!(matches!(sent.await, Some(MuxOutcome::Broken(_))), "it was taken, and has no answer");
        assert!(matches!(after_last.await, Some(MuxOutcome::NotRun(_))), "the peer says that it did not take it");
        assert!(matches!(left.await, Some(MuxOutcome::NotRun(_))), "it was not sent");
        assert!(!mux.takes_calls());
        assert!(made(&mux, "cart", call()).await.is_none(), "it takes no more");
        assert!(connection.next().await.is_none(), "the stream of requests ends too");
    }

    #[tokio::test]
    async fn sent_call_may_have_run_when_stream_breaks() {
        let mux = MuxClient::default();
        let mut connection = Connection::of(&mux);
        let mut sent = pin!(made(&mux, "cart", call()));
        let mut left = pin!(made(&mux, "cart", call()));
        assert!(poll!(sent.as_mut()).is_pending());
        assert_eq!(connection.id().await, 1);
        assert!(poll!(left.as_mut()).is_pending());
        said(&mux, vec![Err(Status::unavailable("reset"))]).await;
        assert!(matches!(sent.await, Some(MuxOutcome::Broken(why)) if why == "reset"));
        assert!(matches!(left.await, Some(MuxOutcome::NotRun(_))));
    }

    #[tokio::test]
    async fn abandoned_call_is_cancelled_at_the_peer() {
        let mux = MuxClient::default();
        let mut connection = Connection::of(&mux);
        {
            let mut sent = pin!(made(&mux, "cart", call()));
            let mut left = pin!(made(&mux, "cart", call()));
            assert!(poll!(sent.as_mut()).is_pending());
            assert_eq!(connection.id().await, 1);
            assert!(poll!(left.as_mut()).is_pending());
        }
        let mut rest = Vec::new();
        while let Some(frame) = connection.next().await {
            rest.push(frame);
        }
        assert_eq!(rest, [carry_request::Frame::Cancelled(1)], "what was not sent is not sent");
        assert!(mux.0.lock().waiting.is_empty());
    }

    #[tokio::test]
    async fn waiting_calls_and_bytes_are_bounded() {
        let mux = MuxClient::default();
        let mut connection = Connection::of(&mux);
        let mut calls = Vec::new();
        // A module with as many calls as it may have leaves half of the rest to each module that follows.
        for (module, max) in [("cart", 1024), ("orders", 512), ("payment", 256)] {
            let before = calls.len();
            calls.extend(iter::repeat_with(|| Box::pin(made(&mux, module, call()))).map_while(|mut call| {
                let is_taken = call.as_mut().now_or_never().is_none();
                is_taken.then_some(call)
            }));
            assert_eq!(calls.len() - before, max, "of {module}");
        }
        // Callers give up again and again, while the connection takes nothing.
        calls.clear();
        let large = || EncodedCall::new(&MuxCall { body: vec![0; 32 << 10].into(), ..MuxCall::default() });
        let taken = (0..1000).take_while(|_| made(&mux, "cart", large()).now_or_never().is_none()).count();
        assert!((200..300).contains(&taken), "{taken} of 32 KiB each");
        assert!(connection.next().await.is_none(), "nobody waits for any of them");
        assert!(made(&mux, "cart", call()).now_or_never().is_none(), "there is room again");
    }
}
