//! Renews the lease under which this node may serve exclusive modules.
//!
//! The leader grants a whole lease, counted from the request. This node uses five eighths of it, counted from before the
//! request. So it has stopped before another node takes over, even if its clock runs up to 1.6 times slower than the
//! leader's (after the ratio of `LeaseDuration` to `RenewDeadline` in Kubernetes' client-go).

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use outpost_placement::State;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use super::log::{Log, leadership::Leadership, requests::Renewal};
use crate::machine::{CoarseInstant, LeaseEnd};

/// How often a node without a lease logs what it waits for.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The result of a renewal.
enum RenewalOutcome {
    Granted,
    Superseded(u64),
    /// The leader granted no lease, or nobody answered.
    None,
    /// The leadership has changed since the request.
    Elsewhere,
}

/// Renews the lease for ever. `held` has the term of the lease while the lease holds, and a new term each time that it
/// holds again. `end` has the end of the lease, for those that can't wait for a message. Returns only when another process
/// has taken this node's place: the generation of that process.
///
/// `obeyed` is the last entry of the log that the gates reflect. It falls behind while the workers are blocked.
pub(crate) async fn keep(
    log: Log,
    lease: Duration,
    held: watch::Sender<Option<u64>>,
    end: Arc<LeaseEnd>,
    obeyed: Arc<AtomicU64>,
) -> u64 {
    let every = lease / 8;
    let usable = lease * 5 / 8;
    let mut state = log.state();
    let mut leadership = log.leadership();
    let mut until: Option<Instant> = None;
    let mut reported = Instant::now();
    loop {
        if until.is_some() {
            reported = Instant::now();
        } else if reported.elapsed() >= REPORT_INTERVAL {
            reported = Instant::now();
            tracing::warn!(status = log.status(), "this node still has no lease");
        }
        if until.is_some_and(|over| over <= Instant::now()) {
            lost(&held);
            until = None;
        }
        // A new leader is asked at once, whatever became of the last request.
        leadership.mark_unchanged();
        let asked = Instant::now();
        let asked_at = CoarseInstant::now();
        let revocations = end.revocations();
        // The previous lease may end during this renewal.
        let response = {
            let renewal = async {
                tokio::select! {
                    biased;
                    response = renew(&log, &mut state, obeyed.load(Ordering::SeqCst)) => response,
                    Ok(()) = leadership.changed() => RenewalOutcome::Elsewhere,
                }
            };
            let mut renewal = std::pin::pin!(renewal);
            match until {
                None => renewal.await,
                Some(over) => match timeout_at(over, renewal.as_mut()).await {
                    Ok(response) => response,
                    Err(_) => {
                        lost(&held);
                        until = None;
                        renewal.await
                    }
                },
            }
        };
        let granted = match response {
            // The lease counts from the request, and the answer may have taken longer than the lease lasts.
            RenewalOutcome::Granted if asked.elapsed() < usable => {
                if let Some(term) = end.grant(asked_at + usable, revocations) {
                    until = Some(asked + usable);
                    held.send_if_modified(|held| held.replace(term) != Some(term));
                }
                true
            }
            RenewalOutcome::Superseded(generation) => {
                held.send_replace(None);
                return generation;
            }
            RenewalOutcome::Elsewhere => continue,
            RenewalOutcome::Granted | RenewalOutcome::None => false,
        };
        let left = until.map(|over| over.saturating_duration_since(Instant::now()));
        pause(&end, &mut leadership, until_next(granted, every, left)).await;
    }
}

/// Returns the pause after a renewal. The pause is shorter after a failure, so that the next renewal may come in time. It
/// never outlasts the lease, since the next round handles its end.
fn until_next(granted: bool, every: Duration, left: Option<Duration>) -> Duration {
    let pause = if granted { every } else { every / 4 };
    left.map_or(pause, |left| left.min(pause))
}

/// Waits for `pause`. Returns at once if the lease is revoked, or if the leadership changes.
async fn pause(end: &LeaseEnd, leadership: &mut watch::Receiver<Leadership>, pause: Duration) {
    // In each case, a renewal comes next.
    tokio::select! {
        () = sleep(pause) => {}
        () = end.revoked() => {}
        Ok(()) = leadership.changed() => {}
    }
}

fn lost(held: &watch::Sender<Option<u64>>) {
    if held.send_replace(None).is_some() {
        tracing::warn!("lost the lease: this node does not serve exclusive modules until it has a new one");
    }
}

async fn renew(log: &Log, state: &mut watch::Receiver<Arc<State>>, obeyed: u64) -> RenewalOutcome {
    let applied = state.borrow().index.min(obeyed);
    match log.renew(applied).await {
        // Before this node goes on, it must know what was decided while it was cut off.
        Ok(Renewal::Granted { must_apply }) => match state.wait_for(|state| state.index >= must_apply).await {
            Ok(_) => RenewalOutcome::Granted,
            Err(_) => RenewalOutcome::None,
        },
        Ok(Renewal::Superseded { by }) => RenewalOutcome::Superseded(by),
        Ok(Renewal::Unknown | Renewal::Held) => RenewalOutcome::None,
        Err(error) => {
            tracing::debug!(%error, "the lease was not renewed");
            RenewalOutcome::None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_renewal_is_retried_before_the_lease_ends() {
        let [every, left] = [250, 210].map(Duration::from_millis);
        assert_eq!(until_next(true, every, Some(Duration::from_secs(1))), every);
        assert!(until_next(false, every, Some(left)) * 3 < left, "it may be tried three times");
        assert_eq!(until_next(false, every, Some(Duration::ZERO)), Duration::ZERO, "the end is seen to at once");
    }
}
