//! Shares part of a connection pool among the methods whose deliveries take a `Tx`.
//!
//! ```text
//! ┌──────── half: any method ────────┬─ a quarter: the reserve ─┬─ the rest: requests ─┐
//! ```
//!
//! **Invariant (INV-36):** only a method that has no connection can use the reserve, so no method can take the last one.
//! A connection that becomes free goes to the waiting method that has the fewest.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
};

use outpost_store::delivery::DeliveryId;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The job and the claim of an attempt.
type AttemptId = (String, i64);

/// The permits of one pool.
#[derive(Debug)]
pub struct TxPermits {
    /// Number of permits up to which any method gets another one.
    shared: usize,
    /// Number of permits including the reserve.
    total: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    shares: BTreeMap<String, Share>,
    /// The permits that attempts have obtained before calling their method.
    assigned: BTreeMap<AttemptId, Weak<TxPermit>>,
    /// Numbers the requests and the grants.
    sequence: u64,
}

/// The permits of one method, by the numbers of their requests.
#[derive(Debug, Default)]
struct Share {
    held: BTreeSet<u64>,
    waiting: BTreeMap<u64, CancellationToken>,
    last_grant: u64,
}

/// A place in the line for a connection, and then the right to use one, until it is dropped.
#[derive(Debug)]
pub struct TxPermit {
    permits: Arc<TxPermits>,
    method: String,
    number: u64,
    granted: CancellationToken,
    attempt: Option<AttemptId>,
}

impl State {
    fn held(&self) -> usize {
        self.shares.values().map(|share| share.held.len()).sum()
    }
}

impl TxPermits {
    pub fn new(pool_size: u32) -> Arc<Self> {
        let size = pool_size as usize;
        Arc::new(Self { shared: (size / 2).max(1), total: (size * 3 / 4).max(1), state: Mutex::default() })
    }

    /// Joins the line.
    pub(crate) fn request(self: &Arc<Self>, method: &str) -> TxPermit {
        let granted = CancellationToken::new();
        let mut state = self.state.lock();
        state.sequence += 1;
        let number = state.sequence;
        state.shares.entry(method.to_owned()).or_default().waiting.insert(number, granted.clone());
        self.grant(&mut state);
        TxPermit { permits: Arc::clone(self), method: method.to_owned(), number, granted, attempt: None }
    }

    /// Returns the permit that has been assigned to an attempt on this node, or else joins the line.
    pub fn of_attempt(self: &Arc<Self>, delivery: &DeliveryId) -> Arc<TxPermit> {
        let assigned = self.state.lock().assigned.get(&(delivery.job.clone(), delivery.claim)).and_then(Weak::upgrade);
        assigned.unwrap_or_else(|| Arc::new(self.request(&delivery.method)))
    }

    /// Returns the number of further permits that a method would get at once if it already has one.
    pub(crate) fn free(&self) -> u32 {
        self.shared.saturating_sub(self.state.lock().held()) as u32
    }

    /// Says which method has the most permits.
    pub(crate) fn describe_use(&self) -> Option<String> {
        let state = self.state.lock();
        let (method, share) = state.shares.iter().max_by_key(|(_, share)| share.held.len())?;
        Some(format!(
            "waiting for a database connection; `{}` holds {} of the {} that jobs are using (`sql.max_connections`)",
            method.trim_start_matches('/'),
            share.held.len(),
            state.held()
        ))
    }

    /// Stops counting the permits that have been granted, because their connections may never be returned.
    pub fn reset(&self) {
        let mut state = self.state.lock();
        for share in state.shares.values_mut() {
            share.held.clear();
        }
        self.grant(&mut state);
    }

    fn grant(&self, state: &mut State) {
        loop {
            let held = state.held();
            let waiting = state.shares.values_mut().filter(|share| !share.waiting.is_empty());
            let Some(share) = waiting.min_by_key(|share| (share.held.len(), share.last_grant)) else { return };
            let limit = if share.held.is_empty() { self.total } else { self.shared };
            if held >= limit {
                return;
            }
            let (number, granted) = share.waiting.pop_first().expect("the method is waiting");
            state.sequence += 1;
            share.last_grant = state.sequence;
            share.held.insert(number);
            granted.cancel();
        }
    }
}

impl TxPermit {
    pub(crate) fn is_granted(&self) -> bool {
        self.granted.is_cancelled()
    }

    /// Waits for the permit's turn. This method is cancel safe.
    pub async fn granted(&self) {
        self.granted.cancelled().await;
    }

    /// Lets the method of an attempt find the permit with [`TxPermits::of_attempt`].
    pub(crate) fn assign(mut self, delivery: &DeliveryId) -> Arc<Self> {
        let attempt = (delivery.job.clone(), delivery.claim);
        self.attempt = Some(attempt.clone());
        let permit = Arc::new(self);
        permit.permits.state.lock().assigned.insert(attempt, Arc::downgrade(&permit));
        permit
    }
}

impl Drop for TxPermit {
    fn drop(&mut self) {
        let mut state = self.permits.state.lock();
        if let Some(attempt) = &self.attempt {
            state.assigned.remove(attempt);
        }
        if let Some(share) = state.shares.get_mut(&self.method) {
            share.held.remove(&self.number);
            share.waiting.remove(&self.number);
        }
        self.permits.grant(&mut state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(permits: &Arc<TxPermits>, method: &str, count: usize) -> Vec<TxPermit> {
        (0..count).map(|_| permits.request(method)).collect()
    }

    fn granted(requests: &[TxPermit]) -> usize {
        requests.iter().filter(|permit| permit.is_granted()).count()
    }

    #[test]
    fn reserve_gives_other_methods_one_connection_each() {
        for (size, expected) in [(1, [1, 0, 0, 0]), (2, [1, 0, 0, 0]), (3, [1, 1, 0, 0]), (10, [5, 1, 1, 0])] {
            let permits = TxPermits::new(size);
            let requests = ["a", "b", "c", "d"].map(|method| request(&permits, method, 20));
            assert_eq!(requests.each_ref().map(|it| granted(it)), expected, "pool of {size}");
        }
    }

    #[test]
    fn busy_methods_end_up_with_equal_shares() {
        let permits = TxPermits::new(12);
        let mut first = request(&permits, "first", 20);
        let second = request(&permits, "second", 20);
        first.drain(..6);
        assert_eq!([granted(&first), granted(&second)], [3, 3]);
    }

    #[test]
    fn method_does_not_wait_for_the_backlog_of_another() {
        let permits = TxPermits::new(2);
        let mut busy = request(&permits, "busy", 10);
        let other = permits.request("other");
        busy.remove(0);
        assert!(other.is_granted() && granted(&busy) == 0);
    }

    #[test]
    fn assigned_permit_lasts_until_both_the_attempt_and_its_method_have_dropped_it() {
        let permits = TxPermits::new(2);
        let delivery = DeliveryId { job: "job".to_owned(), claim: 1, method: "a".to_owned(), ..DeliveryId::default() };
        let of_attempt = permits.request("a").assign(&delivery);
        let of_method = permits.of_attempt(&delivery);
        drop(of_attempt);
        assert!(of_method.is_granted() && permits.free() == 0);
        drop(of_method);
        assert!(permits.free() == 1 && permits.state.lock().assigned.is_empty());
    }

    #[test]
    fn reset_replaces_the_permits_that_are_held() {
        let permits = TxPermits::new(4);
        let mut requests = request(&permits, "a", 6);
        permits.reset();
        requests.drain(..2);
        assert_eq!(granted(&requests), 2);
    }
}
