//! Confirms this node's leadership for many lease requests at once.
//!
//! Each round is a ReadIndex query (Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 6.4). The rounds
//! run in their own task. If a request ran them instead, an overloaded leader could fail forever: the oldest request is
//! always about to time out, and would take its round down with it.
//!
//! **Invariant:** a request only gets the result of a round that started after the request was made.

use std::{sync::Arc, time::Duration};

use openraft::ReadPolicy;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until, timeout},
};

use super::shared::SharedState;

/// Amount by which each node increases the minimum interval between rounds. Every node renews its lease once a second,
/// so the voters of a large cluster would otherwise be busy with nothing but rounds.
const INTERVAL_PER_NODE: Duration = Duration::from_millis(1);

/// The requests that are waiting for the next round.
#[derive(Debug, Default)]
pub(super) struct ConfirmationQueue {
    /// Receives the result of the round that has yet to start.
    next_round: Mutex<watch::Sender<bool>>,
    requested: Notify,
}

impl ConfirmationQueue {
    /// Returns `true` if a quorum confirms this node's leadership after the call. The node has then also applied all
    /// previously committed entries.
    ///
    /// This method is cancel safe.
    pub(super) async fn confirm(&self) -> bool {
        let mut result = self.next_round.lock().subscribe();
        self.requested.notify_one();
        result.changed().await.is_ok() && *result.borrow()
    }

    /// Runs a round whenever requests are waiting, but at most once per `interval`. Never returns.
    async fn serve<F: Future<Output = bool>>(&self, interval: impl Fn() -> Duration, round: impl Fn() -> F) {
        loop {
            self.requested.notified().await;
            let result = std::mem::take(&mut *self.next_round.lock());
            if result.is_closed() {
                continue;
            }
            let next_at = Instant::now() + interval();
            result.send_replace(round().await);
            sleep_until(next_at).await;
        }
    }
}

/// Serves the node's [`ConfirmationQueue`]. Never returns.
pub(super) async fn run(shared: Arc<SharedState>) {
    let interval = || {
        let nodes = shared.states.borrow().nodes.len() as u32;
        shared.timing.heartbeat.min(INTERVAL_PER_NODE * nodes)
    };
    shared.confirmations.serve(interval, || round(&shared)).await;
}

async fn round(shared: &SharedState) -> bool {
    // This node is part of the quorum, so its own confirmation counts as a leader contact.
    shared.contact.record(Instant::now());
    let confirmed = timeout(shared.timing.election_min, shared.raft.ensure_linearizable(ReadPolicy::ReadIndex)).await;
    matches!(confirmed, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Makes a request every 10 ms for a second, each with a timeout of 300 ms. Returns their results, and the number
    /// of rounds. Only rounds that start within the first `succeed_until` milliseconds succeed.
    async fn run_requests(interval: Duration, latency: Duration, succeed_until: u64) -> (Vec<Option<bool>>, usize) {
        let queue = ConfirmationQueue::default();
        let started_at = Instant::now();
        let rounds = Cell::new(0);
        let round = || async {
            rounds.set(rounds.get() + 1);
            let succeeds = started_at.elapsed() < ms(succeed_until);
            sleep(latency).await;
            succeeds
        };
        let request = async |number: u64| {
            sleep(ms(10 * number)).await;
            timeout(ms(300), queue.confirm()).await.ok()
        };
        tokio::select! {
            () = queue.serve(|| interval, round) => unreachable!(),
            results = join_all((0..100).map(request)) => (results, rounds.get()),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn request_does_not_use_a_round_that_had_already_started() {
        let (results, _) = run_requests(ms(0), ms(55), 5).await;
        assert_eq!(results[0], Some(true));
        assert_eq!(results[1..], [Some(false); 99]);
    }

    #[tokio::test(start_paused = true)]
    async fn rounds_complete_although_the_oldest_requests_time_out() {
        let (results, _) = run_requests(ms(0), ms(205), 10_000).await;
        let late = &results[50..];
        assert!(late.contains(&None) && late.contains(&Some(true)), "{late:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn number_of_rounds_does_not_grow_with_the_number_of_requests() {
        assert_eq!(run_requests(ms(100), ms(1), 10_000).await, (vec![Some(true); 100], 11));
    }
}
