//! A fair queue for calls that are waiting for a budget permit or a pool slot. Fair queuing prevents one client from
//! starving the others.
//!
//! - Connections are served round-robin (S. Golestani, "A Self-Clocked Fair Queueing Scheme for Broadband
//!   Applications", 1994). Calls from the same connection are served in FIFO order, as are the application's own calls.
//! - When the queue is full, it rejects the call that would be served last, which belongs to the connection with the
//!   most queued calls.
//! - Clients control how long their streams stay open, so the streams of a single client are limited to 7/8 of the
//!   permits.
//!
//! A client with several connections gets several turns, which is acceptable because the order only matters when no
//! permits are free. The stream limit holds permits in reserve, so a second connection must not bypass it.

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

use indexmap::IndexMap;
use parking_lot::Mutex;

use crate::context::{error::BudgetLimit, requester::Requester};

/// The properties of a call that determine its position in the queue.
#[derive(Debug, Clone, Copy, Default)]
pub struct QueueClaim {
    pub requester: Requester,
    pub is_stream: bool,
}

impl QueueClaim {
    /// Returns the connection whose turn this call uses. Deliveries share one with the application's other calls.
    fn connection(self) -> Requester {
        if self.requester == Requester::DELIVERY { Requester::default() } else { self.requester }
    }

    /// Returns the client whose stream quota this call counts against, if any.
    fn quota_owner(self) -> Option<u32> {
        if self.is_stream { self.requester.client() } else { None }
    }
}

#[derive(Debug, Default)]
pub(crate) struct FairQueue {
    state: Mutex<QueueState>,
    /// Whether some queued call has been selected to go next. Mirrors `QueueState::turn` so that most calls can skip
    /// the lock.
    has_turn: AtomicBool,
}

/// Sort key of a queued call: its round, followed by its arrival sequence number.
type SortKey = (u64, u64);

#[derive(Debug, Default)]
struct QueueState {
    waiting: BTreeMap<SortKey, Waiter>,
    /// The round and requester of every queued call, indexed by requester.
    rounds: BTreeSet<(Requester, u64)>,
    /// The call that is next in line for a permit.
    turn: Option<SortKey>,
    round: u64,
    arrivals: u64,
    bytes: usize,
    /// Number of open streams per client.
    streams: IndexMap<u32, usize>,
    /// Maximum number of open streams per client.
    share: usize,
    /// Wakers to invoke after the lock has been released.
    to_wake: Vec<Waker>,
}

#[derive(Debug)]
struct Waiter {
    claim: QueueClaim,
    bytes: usize,
    waker: Option<Waker>,
}

impl QueueState {
    fn is_within_quota(&self, claim: QueueClaim) -> bool {
        claim.quota_owner().and_then(|client| self.streams.get(&client)).is_none_or(|streams| *streams < self.share)
    }

    fn remove(&mut self, sort_key: SortKey) -> Option<Waiter> {
        let waiter = self.waiting.remove(&sort_key)?;
        self.rounds.remove(&(waiter.claim.connection(), sort_key.0));
        self.bytes -= waiter.bytes;
        self.turn.take_if(|turn| *turn == sort_key);
        Some(waiter)
    }

    /// Evicts the last call in the queue if it is scheduled later than `round`. Returns `true` if a call was evicted.
    fn displace_after(&mut self, round: u64) -> bool {
        let last = self.waiting.last_key_value().map(|(sort_key, _)| *sort_key).filter(|last| last.0 > round);
        let Some(waiter) = last.and_then(|last| self.remove(last)) else { return false };
        self.to_wake.extend(waiter.waker);
        true
    }

    /// Selects the first eligible call as next in line, unless a call has already been selected.
    fn select_next(&mut self) {
        if self.turn.is_some() {
            return;
        }
        self.turn =
            self.waiting.iter().find(|(_, waiter)| self.is_within_quota(waiter.claim)).map(|(sort_key, _)| *sort_key);
        if let Some(sort_key) = self.turn {
            self.round = self.round.max(sort_key.0);
            self.to_wake.extend(self.waiting.get_mut(&sort_key).and_then(|waiter| waiter.waker.take()));
        }
    }
}

impl FairQueue {
    fn update<T>(&self, update: impl FnOnce(&mut QueueState) -> T) -> T {
        let mut state = self.state.lock();
        let result = update(&mut state);
        state.select_next();
        self.has_turn.store(state.turn.is_some(), Ordering::Relaxed);
        let to_wake = std::mem::take(&mut state.to_wake);
        // Release the lock first, so that the woken tasks do not immediately block on it.
        drop(state);
        for waker in to_wake {
            waker.wake();
        }
        result
    }

    /// Sets the concurrency limit from which the per-client stream quota is derived.
    pub(crate) fn set_capacity(&self, capacity: usize) {
        self.update(|state| state.share = (capacity - capacity.div_ceil(8)).max(1));
    }

    pub(crate) fn len(&self) -> usize {
        self.state.lock().waiting.len()
    }

    /// Attempts to let a call skip the queue.
    ///
    /// Returns `None` if another call is next in line or the client has used up its stream quota.
    pub(crate) fn try_bypass(self: &Arc<Self>, claim: QueueClaim) -> Option<Share> {
        if claim.quota_owner().is_none() {
            return (!self.has_turn.load(Ordering::Relaxed)).then_some(Share(None));
        }
        let mut state = self.state.lock();
        if state.turn.is_some() || !state.is_within_quota(claim) {
            return None;
        }
        Some(self.share(&mut state, claim))
    }

    fn share(self: &Arc<Self>, state: &mut QueueState, claim: QueueClaim) -> Share {
        let Some(client) = claim.quota_owner() else { return Share(None) };
        *state.streams.entry(client).or_default() += 1;
        Share(Some((Arc::clone(self), client)))
    }

    /// Enqueues a call, evicting a call from a later round if the queue already holds `max` calls.
    ///
    /// Returns `None` if the queue is full and no call can be evicted.
    pub(crate) fn join(self: &Arc<Self>, claim: QueueClaim, max: usize) -> Option<QueueTicket<'_>> {
        let sort_key = self.update(|state| {
            // A requester has at most one call per round. The call goes after the requester's own calls, and never into
            // a round that is already being served.
            let own = state.rounds.range((claim.connection(), 0)..=(claim.connection(), u64::MAX)).next_back();
            let round = own.map_or(0, |(_, round)| *round).max(state.round) + 1;
            if state.waiting.len() >= max && !state.displace_after(round) {
                return None;
            }
            state.arrivals += 1;
            let sort_key = (round, state.arrivals);
            state.rounds.insert((claim.connection(), round));
            state.waiting.insert(sort_key, Waiter { claim, bytes: 0, waker: None });
            Some(sort_key)
        });
        sort_key.map(|sort_key| QueueTicket { queue: self, claim, sort_key })
    }

    /// Returns the limit to report for a rejected call: the client's stream quota if it is used up, and `limit`
    /// otherwise.
    pub(crate) fn exceeded_limit(&self, claim: QueueClaim, limit: BudgetLimit) -> BudgetLimit {
        let state = self.state.lock();
        if state.is_within_quota(claim) { limit } else { BudgetLimit::Share(state.share) }
    }
}

/// A call's entry in the queue. Dropping the ticket removes the entry.
pub(crate) struct QueueTicket<'a> {
    queue: &'a Arc<FairQueue>,
    claim: QueueClaim,
    sort_key: SortKey,
}

impl QueueTicket<'_> {
    /// Returns the call's 1-based position in the queue.
    pub(crate) fn position(&self) -> usize {
        let state = self.queue.state.lock();
        // Count from the back, since most calls are near the end of the queue.
        state.waiting.len() + 1 - state.waiting.range(self.sort_key..).count().max(1)
    }

    /// Waits until the call is next in line, and then waits for `granted`.
    ///
    /// `size` returns the number of request bytes buffered in this process, and `max_bytes` limits the total across all
    /// queued requests.
    ///
    /// # Errors
    /// Returns an error if the call is evicted or its request exceeds the byte limit.
    pub(crate) async fn wait<T>(
        self,
        granted: impl Future<Output = T>,
        mut size: impl FnMut(&mut Context<'_>) -> usize,
        max_bytes: usize,
    ) -> Result<(T, Share), BudgetLimit> {
        let mut granted = pin!(granted);
        let value = poll_fn(|cx| {
            // Only the call that is next in line polls `granted`, so permits are handed out in queue order.
            if self.has_turn(cx)?
                && let Poll::Ready(value) = granted.as_mut().poll(cx)
            {
                return Poll::Ready(Ok(value));
            }
            self.grow_to(size(cx), max_bytes)?;
            Poll::Pending
        });
        let value = value.await?;
        // Charge the quota before the ticket is dropped, because dropping it selects the next call.
        let share = self.queue.share(&mut self.queue.state.lock(), self.claim);
        Ok((value, share))
    }

    /// Returns `true` if the call is next in line. Registers the task to be woken when the call is selected or evicted.
    fn has_turn(&self, cx: &Context<'_>) -> Result<bool, BudgetLimit> {
        let mut state = self.queue.state.lock();
        state.waiting.get_mut(&self.sort_key).ok_or(BudgetLimit::Displaced)?.waker = Some(cx.waker().clone());
        Ok(state.turn == Some(self.sort_key))
    }

    fn grow_to(&self, bytes: usize, max: usize) -> Result<(), BudgetLimit> {
        self.queue.update(|state| {
            let known = state.waiting.get(&self.sort_key).ok_or(BudgetLimit::Displaced)?.bytes;
            let Some(more @ 1..) = bytes.checked_sub(known) else { return Ok(()) };
            while state.bytes + more > max {
                // If the request alone exceeds the limit, evicting other calls would not help.
                if bytes > max || !state.displace_after(self.sort_key.0) {
                    return Err(BudgetLimit::Bytes(max));
                }
            }
            state.bytes += more;
            state.waiting.entry(self.sort_key).and_modify(|waiter| waiter.bytes = bytes);
            Ok(())
        })
    }
}

impl Drop for QueueTicket<'_> {
    fn drop(&mut self) {
        self.queue.update(|state| state.remove(self.sort_key));
    }
}

/// A guard that counts a running stream against its client's quota until dropped. Does nothing for other calls.
#[derive(Debug)]
pub(crate) struct Share(Option<(Arc<FairQueue>, u32)>);

impl Drop for Share {
    fn drop(&mut self) {
        let Some((queue, client)) = &self.0 else { return };
        queue.update(|state| match state.streams.get_mut(client) {
            Some(streams @ 2..) => *streams -= 1,
            _ => drop(state.streams.swap_remove(client)),
        });
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt as _;

    use super::*;

    fn call(connection: u32) -> QueueClaim {
        QueueClaim { requester: Requester::new("client", connection), is_stream: false }
    }

    fn stream(client: &str, connection: u32) -> QueueClaim {
        QueueClaim { requester: Requester::new(client, connection), is_stream: true }
    }

    #[test]
    fn new_connection_overtakes_flood_and_evicts_its_last_call() {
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
    fn new_connection_evicts_flood_to_stay_within_byte_limit() {
        let queue = Arc::<FairQueue>::default();
        let wait = |connection| queue.join(call(connection), 99).unwrap().wait(pending::<()>(), |_| 25, 100).boxed();
        let mut calls = [1, 1, 1, 1, 1, 2].map(wait);
        let ended = calls.each_mut().map(|call| call.now_or_never().map(Result::unwrap_err));
        assert_eq!(ended[..4], [None; 4]);
        assert_eq!(ended[4..], [Some(BudgetLimit::Bytes(100)), None]);
        assert_eq!((&mut calls[3]).now_or_never().unwrap().unwrap_err(), BudgetLimit::Displaced);
    }

    #[test]
    fn one_client_cannot_use_all_permits_for_streams() {
        let queue = Arc::<FairQueue>::default();
        queue.set_capacity(32);
        let mut held: Vec<_> = (0..).map_while(|connection| queue.try_bypass(stream("a", connection))).collect();
        assert_eq!(held.len(), 28);
        let mut next = queue.join(stream("a", 0), 1).unwrap().wait(ready(()), |_| 0, 0).boxed();
        assert!((&mut next).now_or_never().is_none());
        assert!(queue.try_bypass(stream("b", 0)).is_some());
        assert!(queue.try_bypass(QueueClaim { is_stream: false, ..stream("a", 0) }).is_some());
        held.pop();
        assert!(next.now_or_never().unwrap().is_ok());
    }
}
