//! Renews the lease that allows this node to serve exclusive modules.
//!
//! The leader honors a lease for its full duration, measured from when it receives the request. This node only uses 5/8
//! of that duration, measured from before it sends the request. It therefore stops serving before a failover can occur,
//! even if its clock runs up to 1.6 times slower than the leader's. The margin is modeled on the ratio of
//! `LeaseDuration` to `RenewDeadline` in Kubernetes' client-go.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use outpost_core::machine::{CoarseInstant, LeaseExpiry};
use outpost_placement::State;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use crate::log::{Log, leadership::Leadership, requests::LeaseResponse, timing::Timing};

/// Interval between warnings while this node has no lease.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The result of a single renewal attempt.
enum RenewalOutcome {
    Granted,
    Superseded(u64),
    /// The leader denied the request or did not respond.
    Failed,
    /// Leadership changed while the request was in flight.
    LeaderChanged,
}

/// Keeps renewing the lease until another process replaces this node, then returns that process's generation.
///
/// While the lease is valid, `held` contains its term, which changes each time the lease is reacquired. `lease_expiry` is
/// updated with the expiry time, for callers that need to check the lease synchronously.
///
/// `enforced_index` is the index of the last log entry that has been applied to the modules' admission gates. It lags
/// behind the log while the worker threads are blocked.
pub async fn keep(
    log: Log,
    lease: Duration,
    held: watch::Sender<Option<u64>>,
    lease_expiry: Arc<LeaseExpiry>,
    enforced_index: Arc<AtomicU64>,
) -> u64 {
    // The usable part of the lease spans five renewal intervals, so a few failed renewals do not interrupt service.
    let interval = lease / 8;
    let usable = Timing::usable(lease);
    let mut state = log.state();
    let mut leadership = log.leadership();
    let mut until: Option<Instant> = None;
    let mut reported = Instant::now();
    loop {
        if until.is_some() || log.has_left() {
            reported = Instant::now();
        } else if reported.elapsed() >= REPORT_INTERVAL {
            reported = Instant::now();
            tracing::warn!(status = log.status(), "still waiting to acquire a lease");
        }
        if until.is_some_and(|expiry| expiry <= Instant::now()) {
            mark_expired(&log, &held);
            until = None;
        }
        // Any leadership change after this point interrupts the request or the delay that follows it, so that we
        // contact a new leader immediately.
        leadership.mark_unchanged();
        // Take these readings before sending the request, since the lease is measured from this point.
        let requested = Instant::now();
        let requested_coarse = CoarseInstant::now();
        let revocations = lease_expiry.revocations();
        // Keep watching the current lease, which may expire while this renewal is in flight.
        let response = {
            let renewal = async {
                tokio::select! {
                    biased;
                    response = renew(&log, &mut state, enforced_index.load(Ordering::SeqCst)) => response,
                    Ok(()) = leadership.changed() => RenewalOutcome::LeaderChanged,
                }
            };
            let mut renewal = std::pin::pin!(renewal);
            match until {
                None => renewal.await,
                Some(expiry) => match timeout_at(expiry, renewal.as_mut()).await {
                    Ok(response) => response,
                    Err(_) => {
                        mark_expired(&log, &held);
                        until = None;
                        renewal.await
                    }
                },
            }
        };
        let granted = match response {
            // The lease is measured from the request, so a slow response may grant a lease that has already expired.
            RenewalOutcome::Granted if requested.elapsed() < usable => {
                if let Some(term) = lease_expiry.grant(requested_coarse + usable, revocations) {
                    until = Some(requested + usable);
                    held.send_if_modified(|held| held.replace(term) != Some(term));
                }
                true
            }
            RenewalOutcome::Superseded(generation) => {
                held.send_replace(None);
                return generation;
            }
            RenewalOutcome::LeaderChanged => continue,
            RenewalOutcome::Granted | RenewalOutcome::Failed => false,
        };
        let left = until.map(|expiry| expiry.saturating_duration_since(Instant::now()));
        pause(&lease_expiry, &mut leadership, next_delay(granted, interval, left)).await;
    }
}

/// Returns the delay before the next renewal attempt.
///
/// The delay is shorter after a failure, to leave time for retries. It never extends past the end of the lease, because
/// expiry is handled by the next loop iteration.
fn next_delay(granted: bool, interval: Duration, left: Option<Duration>) -> Duration {
    let pause = if granted { interval } else { interval / 4 };
    left.map_or(pause, |left| left.min(pause))
}

/// Sleeps for the given duration, waking early if the lease is revoked or leadership changes.
async fn pause(lease_expiry: &LeaseExpiry, leadership: &mut watch::Receiver<Leadership>, pause: Duration) {
    tokio::select! {
        () = sleep(pause) => {}
        () = lease_expiry.revoked() => {}
        Ok(()) = leadership.changed() => {}
    }
}

fn mark_expired(log: &Log, held: &watch::Sender<Option<u64>>) {
    // A node that has left may keep running for a while as a voter, but no longer gets a lease.
    if held.send_replace(None).is_some() && !log.has_left() {
        tracing::warn!("lease expired; this node will not serve exclusive modules until the lease is renewed");
    }
}

async fn renew(log: &Log, state: &mut watch::Receiver<Arc<State>>, enforced_index: u64) -> RenewalOutcome {
    // Only report an entry as applied once the gates enforce it, because the leader acts on this index.
    let applied = state.borrow().index.min(enforced_index);
    match log.renew(applied).await {
        // Before using the lease, apply any failovers that were committed while this node was unreachable.
        Ok(LeaseResponse::Granted { must_apply }) => match state.wait_for(|state| state.index >= must_apply).await {
            Ok(_) => RenewalOutcome::Granted,
            Err(_) => RenewalOutcome::Failed,
        },
        Ok(LeaseResponse::Superseded { by }) => RenewalOutcome::Superseded(by),
        Ok(LeaseResponse::Unknown | LeaseResponse::Held) => RenewalOutcome::Failed,
        Err(error) => {
            tracing::debug!(%error, "failed to renew lease; retrying");
            RenewalOutcome::Failed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_renewal_is_retried_before_the_lease_expires() {
        let [interval, left] = [250, 210].map(Duration::from_millis);
        assert_eq!(next_delay(true, interval, Some(Duration::from_secs(1))), interval);
        assert!(next_delay(false, interval, Some(left)) * 3 < left, "there should be time for three attempts");
        assert_eq!(
            next_delay(false, interval, Some(Duration::ZERO)),
            Duration::ZERO,
            "expiry should be handled immediately"
        );
    }
}
