//! In-order delivery of a batch of outbox entries that belong to the same stream.

mod entry;

use std::{mem, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt as _;
use outpost_call::host::gate::GateGuard;
use outpost_core::{
    machine::probes::{self, SafetyRule},
    util::Backoff,
};
use outpost_jobs::delivery::{
    outcome::Outcome,
    retries::{self, DeliveryOutcome},
    saved_call::CallResult,
};
use outpost_proto::delivery::Attempts;
use outpost_store::{
    delivery::{DeliveryReport, DeliveryUpdate},
    engine::StoreError,
    entry::OutboxEntry,
};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::{
    Dispatcher,
    ending::final_report,
    handover::HeldClaim,
    lanes::{LanePermit, StreamStatus, time_to_attempt, time_to_expiry},
};
use entry::EntryDelivery;

/// Delay before retrying a failed store request.
const STORE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Backoff for attempts that never reached the receiver.
const POSTPONE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// Delay before retrying a paused call. This is only a safeguard, since resuming the method reschedules its calls.
const PAUSED_DELAY: Duration = Duration::from_secs(600);
/// Number of times a failing bucket tries an unreachable receiver before yielding to other buckets.
const MAX_POSTPONED_TRIES: u32 = 5;
/// How long to wait for another commit that delivery results can be batched with. Committing them separately would
/// delay the next entity write.
const LINGER: Duration = Duration::from_millis(5);

/// A batch of entries being delivered. The lane permit is released on drop.
pub(super) struct DeliveryBatch {
    dispatcher: Arc<Dispatcher>,
    permit: LanePermit,
    entries: Vec<Arc<OutboxEntry>>,
    /// Dispatcher revision at the time the batch was created.
    revision: u64,
    /// Delivery results that have not been written to the store yet.
    reports: Vec<DeliveryReport>,
    /// The calls that `reports` turns into replies, along with their outcomes.
    replies: Vec<(Arc<OutboxEntry>, Outcome<Bytes>)>,
    /// The number of entries that have ended and the state of the stream, once both are in the store.
    progress: Option<(usize, StreamStatus)>,
    /// The method that blocks the stream because it is paused.
    paused_method: Option<String>,
    /// Makes a move wait until the results are stored. This is released once the running attempt has a claim.
    pass: Option<GateGuard>,
    /// The claim on the batch's last entry. The outcome of the write that stores it may be unknown.
    claimed: Option<HeldClaim>,
}

impl DeliveryBatch {
    pub(super) fn new(dispatcher: Arc<Dispatcher>, permit: LanePermit, entries: Vec<Arc<OutboxEntry>>) -> Self {
        let revision = dispatcher.revision();
        Self {
            pass: Some(dispatcher.engine.context.tasks.gate().part()),
            claimed: None,
            dispatcher,
            permit,
            entries,
            revision,
            reports: Vec::new(),
            replies: Vec::new(),
            progress: None,
            paused_method: None,
        }
    }

    pub(super) async fn run(mut self) {
        self.deliver_all().await;
        if let Some(claimed) = self.claimed.take() {
            self.dispatcher.release_claim(claimed);
        }
    }

    async fn deliver_all(&mut self) {
        let mut delivered = 0;
        let mut status = StreamStatus::Drained;
        for entry in self.entries.clone() {
            if self.is_stale() {
                status = StreamStatus::Retry(Duration::ZERO);
                break;
            }
            match self.deliver(&entry).await {
                StreamStatus::Drained => delivered += 1,
                blocked => status = blocked,
            }
            // Stop at the first blocked entry, because later entries in the stream must not overtake it.
            if status != StreamStatus::Drained && !probes::is_broken(SafetyRule::DeliveryIsOrderedByKey) {
                break;
            }
            // The sender is waiting for this, and the next entry may be slow.
            if !self.replies.is_empty() && self.save_reports(Duration::ZERO).await.is_err() {
                return;
            }
        }
        if self.save_reports(LINGER).await.is_ok() {
            self.progress = Some((delivered, status));
        }
    }

    /// Returns `true` if an operator command, a failover or a new owner may have changed the outbox since the batch was
    /// created.
    fn is_stale(&self) -> bool {
        self.claimed.is_some() || self.dispatcher.revision() != self.revision
    }

    fn is_expired(&self, entry: &OutboxEntry) -> bool {
        entry.id.deadline().is_some_and(|deadline| deadline <= self.dispatcher.engine.now())
    }

    async fn deliver(&mut self, entry: &Arc<OutboxEntry>) -> StreamStatus {
        let dispatcher = Arc::clone(&self.dispatcher);
        let mut history = entry.attempts();
        if self.is_expired(entry) {
            return self.end(entry, dispatcher.expiry(entry, &history));
        }
        let mut delivery = EntryDelivery::new(self, entry);
        if let Some(claim) = history.claim.take() {
            dispatcher.record_interruption(entry, &format!("node `{}` stopped or crashed", claim.node));
            // Remove the claim first, so that its holder cannot end the call while it is running again.
            delivery.batch.report(entry, &history);
            if delivery.batch.save_reports(Duration::ZERO).await.is_err() {
                return StreamStatus::Retry(STORE_RETRY_DELAY);
            }
        } else if mem::take(&mut history.is_slow) || history.is_running {
            dispatcher.record_interruption(entry, "its sender's node crashed");
            delivery.has_flag = true;
        }
        let outcome = attempt(&dispatcher, &mut delivery, history.clone()).await;
        let EntryDelivery { has_flag, is_in_doubt, result, last_error, .. } = delivery;
        match outcome {
            DeliveryOutcome::Delivered => self.delivered(entry, &history, result),
            DeliveryOutcome::Postponed(attempts, reason) => {
                // A pause must not replace the error that made the operator pause the method.
                let paused_method = dispatcher.paused_method(entry);
                if paused_method.is_none() {
                    self.record_error(entry, &reason);
                }
                if self.is_expired(entry) {
                    return self.end(entry, dispatcher.expiry(entry, &Attempts { error: reason, ..attempts }));
                }
                // Clear the flags and the claim, or this attempt would appear to be interrupted.
                if has_flag || self.claimed.is_some() {
                    self.report(entry, &attempts);
                }
                if let Some(method) = paused_method {
                    self.paused_method = Some(method.to_owned());
                    return StreamStatus::Retry(PAUSED_DELAY.min(time_to_expiry(entry, dispatcher.engine.now())));
                }
                StreamStatus::Retry(POSTPONE_BACKOFF.delay(1))
            }
            DeliveryOutcome::Failed(attempts) | DeliveryOutcome::NextPeriod(attempts) => {
                self.record_error(entry, &attempts.error);
                if self.is_expired(entry) {
                    return self.end(entry, dispatcher.expiry(entry, &attempts));
                }
                if attempts.is_dead_letter && entry.id.has_reply() {
                    // Without a response, the attempt has either timed out or was interrupted by a crash.
                    let code = if is_in_doubt { Code::DeadlineExceeded } else { Code::Unavailable };
                    let status = last_error.unwrap_or_else(|| Status::new(code, &attempts.error));
                    return self.end(entry, dispatcher.failure(entry, &attempts, status));
                }
                self.report(entry, &attempts);
                if retries::is_deferred(&attempts) {
                    // Reading the entry again reschedules it without counting the wait as lag.
                    return StreamStatus::Retry(Duration::ZERO);
                }
                let delay = time_to_attempt(entry, &attempts, dispatcher.engine.now());
                if attempts.is_dead_letter { StreamStatus::DeadLetter } else { StreamStatus::Retry(delay) }
            }
        }
    }

    /// Handles the result of an attempt that ends its call. `history` describes the attempts before it.
    fn delivered(&mut self, entry: &Arc<OutboxEntry>, history: &Attempts, result: CallResult) -> StreamStatus {
        match result {
            CallResult::Applied(outcome) => {
                if entry.id.has_reply() {
                    self.dispatcher.schedule_reply(entry, outcome.as_ref());
                }
                StreamStatus::Drained
            }
            CallResult::Ended(outcome) => self.end(entry, outcome),
            CallResult::Refused(status) => self.end(entry, self.dispatcher.failure(entry, history, status)),
        }
    }

    /// Ends a call that its receiver has not ended.
    fn end(&mut self, entry: &Arc<OutboxEntry>, outcome: Outcome<Bytes>) -> StreamStatus {
        self.reports.push(final_report(entry, &outcome));
        if entry.id.has_reply() {
            self.replies.push((Arc::clone(entry), outcome));
        }
        StreamStatus::Drained
    }

    fn record_error(&self, entry: &OutboxEntry, error: &str) {
        self.dispatcher.lanes.lock().failed(&self.permit.lane, Some(&entry.id.method), error);
    }

    fn report(&mut self, entry: &OutboxEntry, attempts: &Attempts) {
        self.reports.push(DeliveryReport { id: entry.id.clone(), update: DeliveryUpdate::Attempts(attempts.clone()) });
    }

    async fn save_reports(&mut self, linger: Duration) -> Result<(), StoreError> {
        if self.reports.is_empty() {
            return Ok(());
        }
        // Box the future so that it doesn't inflate batches to durable receivers, which delete their own entries and
        // never get here.
        self.write_reports(linger).boxed().await?;
        for (call, outcome) in mem::take(&mut self.replies) {
            // A late attempt may have succeeded before our report of a failure, so only the store knows that outcome.
            let is_certain = matches!(outcome, Outcome::Done(_));
            self.dispatcher.schedule_reply(&call, is_certain.then_some(&outcome));
        }
        Ok(())
    }

    /// Stores a claim on the entry that is being attempted, after which the shard can move without waiting for it.
    ///
    /// This method is cancel safe.
    async fn claim(&mut self, claimed: HeldClaim) -> Result<(), StoreError> {
        let claim = claimed.report();
        self.claimed = Some(claimed);
        let reports = self.reports.iter().cloned().chain([claim]).collect();
        self.dispatcher.rows.report(reports, Duration::ZERO).await?;
        self.reports.clear();
        self.pass = None;
        Ok(())
    }

    async fn write_reports(&mut self, linger: Duration) -> Result<(), StoreError> {
        let reports: Arc<[DeliveryReport]> = mem::take(&mut self.reports).into();
        match &self.claimed {
            // Until the claim is known to be stored, the batch holds up the move and writes as the shard's owner.
            Some(claimed) if self.pass.is_none() => {
                self.write_claimed(reports.last().expect("there is something to write"), claimed).await
            }
            _ => self.write_fenced(reports, linger).await,
        }
    }

    /// Writes the result of a claimed attempt, retrying until the node is removed from the cluster.
    async fn write_claimed(&self, report: &DeliveryReport, claimed: &HeldClaim) -> Result<(), StoreError> {
        while let Err(error) = claimed.replace(&self.dispatcher.rows, report, self.dispatcher.engine.now()).await {
            if timeout(STORE_RETRY_DELAY, self.dispatcher.evicted(&claimed.claim)).await.is_ok() {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Writes results as the shard's owner, retrying until that succeeds or the instance starts draining.
    ///
    /// Giving up any earlier would cause the calls to be redelivered indefinitely.
    async fn write_fenced(&self, reports: Arc<[DeliveryReport]>, linger: Duration) -> Result<(), StoreError> {
        while let Err(error) = self.dispatcher.rows.report(Arc::clone(&reports), linger).await {
            let text = format!("failed to store the delivery result: {error}");
            self.dispatcher.lanes.lock().failed(&self.permit.lane, None, &text);
            if timeout(STORE_RETRY_DELAY, self.dispatcher.engine.context.draining()).await.is_ok() {
                return Err(error);
            }
        }
        Ok(())
    }
}

/// Makes an attempt, and a few more if the bucket is failing and they don't reach the receiver.
async fn attempt(dispatcher: &Dispatcher, delivery: &mut EntryDelivery<'_>, history: Attempts) -> DeliveryOutcome {
    let engine = &dispatcher.engine;
    let tries = if delivery.batch.permit.has_failed { MAX_POSTPONED_TRIES } else { 1 };
    let mut outcome = engine.attempt(delivery, history).await;
    // Hold on to the permit while retrying. This throttles calls to a receiver that is down and avoids reloading the
    // entries from the store.
    for failures in 1..=tries {
        let DeliveryOutcome::Postponed(attempts, _) = &outcome else { break };
        delivery.postponed();
        if failures == tries
            || dispatcher.paused_method(delivery.entry).is_some()
            || delivery.batch.is_expired(delivery.entry)
            || dispatcher.lanes.lock().is_full(&delivery.batch.permit)
            || timeout(POSTPONE_BACKOFF.delay(failures), engine.context.draining()).await.is_ok()
            || delivery.batch.is_stale()
        {
            break;
        }
        outcome = engine.attempt(delivery, attempts.clone()).await;
    }
    outcome
}

impl Drop for DeliveryBatch {
    fn drop(&mut self) {
        self.dispatcher.update(|lanes, now| {
            if self.progress.is_none() {
                lanes.distrust_history();
            }
            // If the batch was cancelled or could not save its results, reload the stream from the store.
            let (delivered, mut status) = self.progress.unwrap_or((0, StreamStatus::Retry(STORE_RETRY_DELAY)));
            if let Some(method) = self.paused_method.take()
                && !self.dispatcher.wait_for_resume(method)
            {
                status = StreamStatus::Retry(Duration::ZERO);
            }
            lanes.finish_batch(&self.permit, &self.entries, delivered, status, now);
        });
    }
}
