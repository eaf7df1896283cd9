//! Lets a previous owner of the shard claim the attempts that it is still running, and follows those claims.
//!
//! ```text
//! previous owner:  attempt ─▶ drains ─▶ stores a claim ─▶ releases the shard ─ ··· ─▶ stores the result
//! new owner:                                              finds the claim ─▶ polls ─▶ continues the stream
//! ```
//!
//! A claim is only written when an attempt outlasts its instance, so other deliveries pay nothing for it. It is valid
//! while its process is a member of the cluster and renews its lease, and the attempt's timeout has not passed.
//!
//! **Invariant (INV-32):** neither a call with a valid claim nor a later call in its stream is attempted.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use indexmap::IndexMap;
use outpost_core::machine::probes::{self, SafetyRule};
use outpost_module::LocalProcess;
use outpost_placement::State;
use outpost_proto::{
    delivery::{AttemptClaim, Attempts},
    id::{Incarnation, Timestamp},
};
use outpost_store::{
    delivery::{DeliveryId, DeliveryReport, DeliveryUpdate},
    engine::StoreError,
    entry::OutboxEntry,
    shard_store::ShardStore,
};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use super::Dispatcher;

/// Interval at which claims are checked. It bounds the delay of a reply, or of the next call in a stream.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum interval between the statements with which a process checks or releases its own claim.
const HOLDER_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which a claim outlasts the timeout of its attempt. It covers clock skew and storing the result.
const CLAIM_MARGIN: Duration = Duration::from_secs(30);

/// The entries that had a valid claim when they were last read.
#[derive(Debug, Default)]
pub(super) struct KnownClaims {
    /// The entries by their nonce.
    entries: Mutex<IndexMap<i64, DeliveryId>>,
    on_added: Notify,
}

/// A claim of this process.
#[derive(Debug, Clone)]
pub(super) struct HeldClaim {
    id: DeliveryId,
    /// The history before the claimed attempt.
    history: Attempts,
    pub(super) claim: AttemptClaim,
}

impl HeldClaim {
    /// Returns the history that the store has while the claim is in force.
    fn claimed(&self) -> Attempts {
        Attempts { claim: Some(self.claim.clone()), ..self.history.clone() }
    }

    /// Returns the report that stores the claim.
    pub(super) fn report(&self) -> DeliveryReport {
        DeliveryReport { id: self.id.clone(), update: DeliveryUpdate::Attempts(self.claimed()) }
    }

    /// Applies a report to the entry if it still has this claim.
    pub(super) async fn replace(
        &self,
        rows: &ShardStore,
        report: &DeliveryReport,
        now: Timestamp,
    ) -> Result<(), StoreError> {
        rows.settle().await?;
        rows.node.database.report_claimed(report, &self.claimed(), now).await
    }
}

/// Decides which claims are valid. It must be created before the entries are read, because a process stores its
/// results before it leaves, and would otherwise appear to have abandoned them.
pub(super) struct ClaimCheck {
    state: Arc<State>,
    silent: BTreeSet<Incarnation>,
    now: Timestamp,
}

impl ClaimCheck {
    fn is_valid(&self, entry: &OutboxEntry) -> bool {
        let Some(claim) = entry.attempts().claim else { return false };
        is_member(&self.state, &claim)
            && !self.silent.iter().any(|process| is_held_by(&claim, process))
            && self.now < Timestamp(claim.until_ms)
            && !probes::is_broken(SafetyRule::ClaimIsRespected)
    }
}

fn is_member(state: &State, claim: &AttemptClaim) -> bool {
    state.incarnations().any(|process| is_held_by(claim, &process))
}

fn is_held_by(claim: &AttemptClaim, process: &Incarnation) -> bool {
    process.node.as_str() == claim.node && process.generation == claim.generation
}

impl Dispatcher {
    fn membership(&self) -> LocalProcess {
        self.engine.context.ownership.process().expect("a dispatcher only runs on a node")
    }

    /// Returns this process's claim on an attempt that follows `history` and has at most `time_left` to run.
    pub(super) fn claim(&self, id: &DeliveryId, history: Attempts, time_left: Duration) -> HeldClaim {
        let me = self.membership().me;
        let until = self.engine.now().saturating_add(time_left).saturating_add(CLAIM_MARGIN);
        let claim = AttemptClaim { node: me.node.to_string(), generation: me.generation, until_ms: until.0 };
        HeldClaim { id: id.clone(), history, claim }
    }

    /// Completes with the reason once a stored claim has been taken from this process.
    pub(super) async fn claim_lost(&self, held: &HeldClaim) -> &'static str {
        let lease = self.engine.context.tasks.gate().lease();
        let term = lease.valid_term();
        let claimed = held.claimed();
        while timeout(HOLDER_INTERVAL, self.evicted(&held.claim)).await.is_err() {
            // An expired lease alone proves nothing, since an outage of the store expires all of them.
            if !term.is_some_and(|term| lease.holds(term))
                && self.rows.node.database.is_claimed(&held.id, &claimed).await == Ok(false)
            {
                return "the node lost its lease, and the call has been taken over";
            }
        }
        "the node was removed from the cluster"
    }

    /// Makes sure that a claim doesn't hold up its stream now that its attempt has ended.
    ///
    /// The result normally replaces the claim, but that write may have failed, or may yet be undone by a failover.
    pub(super) fn release_claim(&self, held: HeldClaim) {
        let rows = Arc::clone(&self.rows);
        let clock = self.engine.context.clock.clone();
        let time_left = Timestamp(held.claim.until_ms).saturating_duration_since(clock.now());
        let release = async move {
            let report = DeliveryReport { id: held.id.clone(), update: DeliveryUpdate::Attempts(held.history.clone()) };
            let mut conditions = rows.node.condition();
            loop {
                let revision = rows.node.revision();
                if held.replace(&rows, &report, clock.now()).await.is_ok() {
                    let _ = conditions.wait_for(|condition| condition.revision != revision).await;
                }
                sleep(HOLDER_INTERVAL).await;
            }
        };
        self.engine.spawn_cleanup(timeout(time_left, release).map(|_: Result<(), _>| ()).boxed());
    }

    /// Completes when the cluster has removed the process that holds `claim`.
    pub(super) async fn evicted(&self, claim: &AttemptClaim) {
        // An error means that the node has stopped, which ends the claim too.
        let _ = self.engine.context.ownership.states().wait_for(|state| !is_member(state, claim)).await;
    }

    pub(super) fn claim_check(&self) -> ClaimCheck {
        let state = Arc::clone(&self.engine.context.ownership.states().borrow());
        let silent = self.membership().silent.borrow().clone();
        ClaimCheck { state, silent, now: self.engine.now() }
    }

    /// Marks the entries that have a valid claim, and starts to follow them.
    pub(super) fn follow_claims(&self, entries: &mut [OutboxEntry], check: &ClaimCheck) {
        for entry in entries {
            entry.is_claimed = check.is_valid(entry);
            if !entry.is_claimed {
                continue;
            }
            let mut known = self.claims.entries.lock();
            if known.insert(entry.id.nonce, entry.id.clone()).is_none() {
                self.update(|lanes, _| lanes.set_running(&entry.id, true));
                self.claims.on_added.notify_one();
            }
        }
    }

    /// Reads the claims from the store, and reschedules the streams of those that have ended.
    pub(super) async fn refresh_claims(&self) -> Result<(), StoreError> {
        let mut ended = self.claims.entries.lock().clone();
        let check = self.claim_check();
        let mut entries = self.rows.node.database.claimed_entries(self.module(), self.engine.context.range()).await?;
        self.follow_claims(&mut entries, &check);
        for entry in &entries {
            let was_known = ended.swap_remove(&entry.id.nonce).is_some();
            if was_known && !entry.is_claimed {
                self.forget_claim(&entry.id);
                self.update(|lanes, now| lanes.reload(&entry.id, now));
            }
        }
        for id in ended.into_values() {
            // A scan refreshes the claims too, and may have got here first.
            if self.forget_claim(&id) {
                self.update(|lanes, now| {
                    lanes.removed(&id, now);
                    lanes.look_for_replies(id.hash(), now);
                });
            }
        }
        Ok(())
    }

    /// Stops following a claim. Returns `false` if it was not being followed.
    fn forget_claim(&self, id: &DeliveryId) -> bool {
        let mut known = self.claims.entries.lock();
        let was_known = known.swap_remove(&id.nonce).is_some();
        if was_known {
            self.lanes.lock().set_running(id, false);
        }
        was_known
    }

    /// Polls the store while any entry is claimed. Never returns.
    ///
    /// This doesn't go through the lanes, where a limit or a backlog could hold up a reply for hours.
    pub(super) async fn watch_claims(&self) {
        loop {
            if self.claims.entries.lock().is_empty() {
                self.claims.on_added.notified().await;
            }
            sleep(POLL_INTERVAL).await;
            // The node's health probe already reports store failures.
            let _ = self.refresh_claims().await;
        }
    }
}
