//! Orders the calls that wait for a permit or a seat, so that no client can keep the others out.
//!
//! - Connections take turns (S. Golestani: A Self-Clocked Fair Queueing Scheme for Broadband Applications, 1994). The calls
//!   of one connection, and those of the program itself, keep their order.
//! - A full queue refuses the call whose turn would come last. That is a call of the connection with the most.
//! - A client decides how long its streams last. So they may hold only seven eighths of all permits.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;

use crate::context::{error::BudgetLimit, requester::Requester};

/// A call, as far as its turn depends on it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Claim {
    pub(crate) requester: Requester,
    pub(crate) is_stream: bool,
}

impl Claim {
    /// Returns the client whose share the call counts against.
    fn holder(self) -> Option<u32> {
        if self.is_stream { self.requester.client() } else { None }
    }
}

#[derive(Debug, Default)]
pub(crate) struct FairQueue {
    state: Mutex<State>,
    /// Whether it is the turn of a waiting call. Most calls need to know no more, and take no lock.
    has_turn: AtomicBool,
}

/// The round in which a call has its turn, and the number of its arrival.
type Tag = (u64, u64);

#[derive(Debug, Default)]
struct State {
    waiting: BTreeMap<Tag, Waiter>,
    /// The rounds of the waiting calls, by requester.
    rounds: BTreeSet<(Requester, u64)>,
    /// The call whose turn it is.
    turn: Option<Tag>,
    round: u64,
    arrivals: u64,
    bytes: usize,
    /// The number of running streams of each client.
    streams: BTreeMap<u32, usize>,
    /// The most streams of one client.
    share: usize,
    /// The calls to wake once the lock is free.
    woken: Vec<Waker>,
}

#[derive(Debug)]
struct Waiter {
    claim: Claim,
    bytes: usize,
    waker: Option<Waker>,
}

impl State {
    fn is_within_share(&self, claim: Claim) -> bool {
        claim.holder().and_then(|client| self.streams.get(&client)).is_none_or(|streams| *streams < self.share)
    }

    fn remove(&mut self, tag: Tag) -> Option<Waiter> {
        let waiter = self.waiting.remove(&tag)?;
        self.rounds.remove(&(waiter.claim.requester, tag.0));
        self.bytes -= waiter.bytes;
        self.turn.take_if(|turn| *turn == tag);
        Some(waiter)
    }

    /// Refuses the last call, if its turn comes in a later round than this one.
    fn displace_after(&mut self, round: u64) -> bool {
        let last = self.waiting.last_key_value().map(|(tag, _)| *tag).filter(|last| last.0 > round);
        let Some(waiter) = last.and_then(|last| self.remove(last)) else { return false };
        self.woken.extend(waiter.waker);
        true
    }

    /// Gives the turn to the first call that may run, unless a call has it.
    fn pass_turn(&mut self) {
        if self.turn.is_some() {
            return;
        }
        self.turn = self.waiting.iter().find(|(_, waiter)| self.is_within_share(waiter.claim)).map(|(tag, _)| *tag);
        if let Some(tag) = self.turn {
            self.round = self.round.max(tag.0);
            self.woken.extend(self.waiting.get_mut(&tag).and_then(|waiter| waiter.waker.take()));
        }
    }
}

impl FairQueue {
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        state.pass_turn();
        self.has_turn.store(state.turn.is_some(), Ordering::Relaxed);
        let woken = std::mem::take(&mut state.woken);
        drop(state);
        for waker in woken {
            waker.wake();
        }
        result
    }

    /// Sets the number of calls that can run at once.
    pub(crate) fn set_capacity(&self, capacity: usize) {
        self.change(|state| state.share = (capacity - capacity.div_ceil(8)).max(1));
    }

    pub(crate) fn len(&self) -> usize {
        self.state.lock().waiting.len()
    }

    /// Lets a call pass without a wait, unless it is the turn of another one, or its client has its share.
    pub(crate) fn try_pass(self: &Arc<Self>, claim: Claim) -> Option<Share> {
        if claim.holder().is_none() {
            return (!self.has_turn.load(Ordering::Relaxed)).then_some(Share(None));
        }
        let mut state = self.state.lock();
        if state.turn.is_some() || !state.is_within_share(claim) {
            return None;
        }
        Some(self.share(&mut state, claim))
    }

    fn share(self: &Arc<Self>, state: &mut State, claim: Claim) -> Share {
        let Some(client) = claim.holder() else { return Share(None) };
        *state.streams.entry(client).or_default() += 1;
        Share(Some((Arc::clone(self), client)))
    }

    /// Adds a call to a queue that has room for `max`. Returns `None` if there is no room for this call.
    pub(crate) fn join(self: &Arc<Self>, claim: Claim, max: usize) -> Option<QueueTicket<'_>> {
        let tag = self.change(|state| {
            let own = state.rounds.range((claim.requester, 0)..=(claim.requester, u64::MAX)).next_back();
            let round = own.map_or(0, |(_, round)| *round).max(state.round) + 1;
            if state.waiting.len() >= max && !state.displace_after(round) {
                return None;
            }
            state.arrivals += 1;
            let tag = (round, state.arrivals);
            state.rounds.insert((claim.requester, round));
            state.waiting.insert(tag, Waiter { claim, bytes: 0, waker: None });
            Some(tag)
        });
        tag.map(|tag| QueueTicket { queue: self, claim, tag })
    }

    /// Returns the limit that has refused a call: its client's share, or else this one.
    pub(crate) fn blame(&self, claim: Claim, limit: BudgetLimit) -> BudgetLimit {
        let state = self.state.lock();
        if state.is_within_share(claim) { limit } else { BudgetLimit::Share(state.share) }
    }
}

/// The place of a waiting call. Dropping it leaves the queue.
pub(crate) struct QueueTicket<'a> {
    queue: &'a Arc<FairQueue>,
    claim: Claim,
    tag: Tag,
}

impl QueueTicket<'_> {
    /// Returns the position of the call, from 1.
    pub(crate) fn position(&self) -> usize {
        let state = self.queue.state.lock();
        // Most calls are near the end.
        state.waiting.len() + 1 - state.waiting.range(self.tag..).count().max(1)
    }

    /// Waits for the call's turn, and then for `granted`. `size` returns the bytes of the request that are in this process,
    /// and `max_bytes` is the limit for all waiting requests.
    ///
    /// # Errors
    /// The queue has no more room for the call.
    pub(crate) async fn wait<T>(
        self,
        granted: impl Future<Output = T>,
        mut size: impl FnMut(&mut Context<'_>) -> usize,
        max_bytes: usize,
    ) -> Result<(T, Share), BudgetLimit> {
        let mut granted = pin!(granted);
        let value = poll_fn(|cx| {
            if self.has_turn(cx)?
                && let Poll::Ready(value) = granted.as_mut().poll(cx)
            {
                return Poll::Ready(Ok(value));
            }
            self.grow_to(size(cx), max_bytes)?;
            Poll::Pending
        });
        let value = value.await?;
        // The share is counted before the turn passes on.
        let share = self.queue.share(&mut self.queue.state.lock(), self.claim);
        Ok((value, share))
    }

    /// Returns whether it is the call's turn. The task is woken when that changes, or when the call is displaced.
    fn has_turn(&self, cx: &Context<'_>) -> Result<bool, BudgetLimit> {
        let mut state = self.queue.state.lock();
        state.waiting.get_mut(&self.tag).ok_or(BudgetLimit::Displaced)?.waker = Some(cx.waker().clone());
        Ok(state.turn == Some(self.tag))
    }

    fn grow_to(&self, bytes: usize, max: usize) -> Result<(), BudgetLimit> {
        self.queue.change(|state| {
            let known = state.waiting.get(&self.tag).ok_or(BudgetLimit::Displaced)?.bytes;
            let Some(more @ 1..) = bytes.checked_sub(known) else { return Ok(()) };
            while state.bytes + more > max {
                if bytes > max || !state.displace_after(self.tag.0) {
                    return Err(BudgetLimit::Bytes(max));
                }
            }
            state.bytes += more;
            state.waiting.entry(self.tag).and_modify(|waiter| waiter.bytes = bytes);
            Ok(())
        })
    }
}

impl Drop for QueueTicket<'_> {
    fn drop(&mut self) {
        self.queue.change(|state| state.remove(self.tag));
    }
}

/// A running call. A client's stream counts against the client's share until this value is dropped.
#[derive(Debug)]
pub(crate) struct Share(Option<(Arc<FairQueue>, u32)>);

impl Drop for Share {
    fn drop(&mut self) {
        let Some((queue, client)) = &self.0 else { return };
        queue.change(|state| match state.streams.get_mut(client) {
            Some(streams @ 2..) => *streams -= 1,
            _ => drop(state.streams.remove(client)),
        });
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt as _;

    use super::*;

    fn call(connection: u32) -> Claim {
        Claim { requester: Requester::new("client", connection), is_stream: false }
    }

    fn stream(client: &str, connection: u32) -> Claim {
        Claim { requester: Requester::new(client, connection), is_stream: true }
    }

    #[test]
    fn a_newcomer_passes_a_flood_and_displaces_its_last_call() {
        let queue = Arc::<FairQueue>::default();
        let mut flood: Vec<_> = std::iter::from_fn(|| queue.join(call(1), 10)).collect();
        assert_eq!(flood.len(), 10);
        let newcomer = queue.join(call(2), 10).unwrap();
        assert_eq!((newcomer.position(), queue.len()), (3, 10));
        let last = flood.pop().unwrap().wait(ready(()), |_| 0, 0).now_or_never().unwrap();
        assert_eq!(last.unwrap_err(), BudgetLimit::Displaced);
        assert!(queue.join(call(1), 10).is_none());
    }

    #[test]
    fn a_newcomer_gets_the_bytes_of_a_flood() {
        let queue = Arc::<FairQueue>::default();
        let wait = |connection| queue.join(call(connection), 99).unwrap().wait(pending::<()>(), |_| 25, 100).boxed();
        let mut calls = [1, 1, 1, 1, 1, 2].map(wait);
        let ended = calls.each_mut().map(|call| call.now_or_never().map(Result::unwrap_err));
        assert_eq!(ended[..4], [None; 4]);
        assert_eq!(ended[4..], [Some(BudgetLimit::Bytes(100)), None]);
        assert_eq!((&mut calls[3]).now_or_never().unwrap().unwrap_err(), BudgetLimit::Displaced);
    }

    #[test]
    fn the_streams_of_one_client_leave_room_for_others() {
        let queue = Arc::<FairQueue>::default();
        queue.set_capacity(32);
        let mut held: Vec<_> = (0..).map_while(|connection| queue.try_pass(stream("a", connection))).collect();
        assert_eq!(held.len(), 28);
        let mut next = queue.join(stream("a", 0), 1).unwrap().wait(ready(()), |_| 0, 0).boxed();
        assert!((&mut next).now_or_never().is_none());
        assert!(queue.try_pass(stream("b", 0)).is_some());
        assert!(queue.try_pass(Claim { is_stream: false, ..stream("a", 0) }).is_some());
        held.pop();
        assert!(next.now_or_never().unwrap().is_ok());
    }
}
