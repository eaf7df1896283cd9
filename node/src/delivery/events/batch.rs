//! In-order delivery of a batch of outbox entries that belong to the same stream.

use std::{mem, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderName, HeaderValue};
use outpost_proto::{
    delivery::{Attempts, DeliveryKind},
    keys::metadata as keys,
    shard::Key,
};
use prost::Message as _;
use tokio::time::timeout;
use tonic::metadata::{MetadataMap, MetadataValue};

use super::{
    Dispatcher,
    lanes::{LanePermit, StreamStatus},
};
use crate::{
    context::headers,
    delivery::{
        attempt::{self, Deliverable, DeliveryError, DeliveryInfo},
        attempts::{self, DeliveryOutcome},
        call::{self, SavedCall},
    },
    machine::probes::{self, SafetyRule},
    store::{
        engine::StoreError,
        entry::{OutboxEntry, OutboxReport},
    },
    util::Backoff,
};

/// Delay before retrying a failed store request.
const STORE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Backoff for attempts that never reached the receiver.
const POSTPONE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// Number of times a failing bucket tries an unreachable receiver before yielding to other buckets.
const MAX_POSTPONED_TRIES: u32 = 5;
/// How long to wait for another commit that delivery results can be batched with. Committing them separately would
/// delay the next entity write.
const LINGER: Duration = Duration::from_millis(5);
/// How long after activation to persist each delivery attempt in advance, for entries inherited from the previous
/// owner.
///
/// One of these entries may have crashed the previous owner. Attempts are not persisted in advance after this period,
/// because the extra write would double the cost of every event.
const PROBATION: Duration = Duration::from_secs(10);

/// A batch of entries being delivered. The lane permit is released on drop.
pub(super) struct DeliveryBatch {
    dispatcher: Arc<Dispatcher>,
    permit: LanePermit,
    entries: Vec<Arc<OutboxEntry>>,
    /// Dispatcher revision at the time the batch was created.
    revision: u64,
    /// Delivery results that have not been written to the store yet.
    reports: Vec<OutboxReport>,
    delivered: u64,
    status: StreamStatus,
}

impl DeliveryBatch {
    pub(super) fn new(dispatcher: Arc<Dispatcher>, permit: LanePermit, entries: Vec<Arc<OutboxEntry>>) -> Self {
        let revision = dispatcher.revision();
        // Start out as `Retry`, so that the stream is reloaded from the store if the batch is cancelled.
        Self {
            dispatcher,
            permit,
            entries,
            revision,
            reports: Vec::new(),
            delivered: 0,
            status: StreamStatus::Retry(STORE_RETRY_DELAY),
        }
    }

    pub(super) async fn run(mut self) {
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
        }
        // Progress only counts once it is in the store. Otherwise, keep the initial `Retry` status.
        if self.save_reports(LINGER).await.is_ok() {
            self.delivered = delivered;
            self.status = status;
        }
    }

    /// Returns `true` if an operator command or a failover may have changed the outbox since the batch was created.
    fn is_stale(&self) -> bool {
        self.dispatcher.revision() != self.revision
    }

    async fn deliver(&mut self, entry: &OutboxEntry) -> StreamStatus {
        let dispatcher = Arc::clone(&self.dispatcher);
        let engine = &dispatcher.engine;
        let tries = if self.permit.has_failed { MAX_POSTPONED_TRIES } else { 1 };
        let mut delivery = EntryDelivery { batch: self, entry, is_marked: false, is_deleted: false };
        let mut outcome = engine.attempt(&mut delivery, entry.attempts()).await;
        // Hold on to the permit while retrying. This throttles calls to a receiver that is down and avoids reloading
        // the entries from the store.
        for failures in 1..tries {
            let DeliveryOutcome::Postponed(attempts, _) = &outcome else { break };
            if timeout(POSTPONE_BACKOFF.delay(failures), engine.context.draining()).await.is_ok()
                || delivery.batch.is_stale()
            {
                break;
            }
            outcome = engine.attempt(&mut delivery, attempts.clone()).await;
        }

        let EntryDelivery { is_marked, is_deleted, .. } = delivery;
        match outcome {
            DeliveryOutcome::Delivered => {
                if !is_deleted {
                    self.reports.push(OutboxReport { id: entry.id.clone(), attempts: None });
                }
                StreamStatus::Drained
            }
            DeliveryOutcome::Postponed(attempts, reason) => {
                self.record_error(&reason);
                // Clear the running flag, or the next attempt would be counted as following a crash.
                if is_marked {
                    self.report(entry, &attempts);
                }
                StreamStatus::Retry(POSTPONE_BACKOFF.delay(1))
            }
            DeliveryOutcome::Failed(attempts) | DeliveryOutcome::NextPeriod(attempts) => {
                self.record_error(&attempts.error);
                self.report(entry, &attempts);
                let delay = attempts::time_to_retry(&attempts, engine.now());
                if attempts.is_dead_letter { StreamStatus::DeadLetter } else { StreamStatus::Retry(delay) }
            }
        }
    }

    fn record_error(&self, error: &str) {
        self.dispatcher.lanes.lock().failed(&self.permit.receiver, error);
    }

    fn report(&mut self, entry: &OutboxEntry, attempts: &Attempts) {
        self.reports.push(OutboxReport { id: entry.id.clone(), attempts: Some(attempts.clone()) });
    }

    async fn save_reports(&mut self, linger: Duration) -> Result<(), StoreError> {
        if self.reports.is_empty() {
            return Ok(());
        }
        // Box the future so that it doesn't inflate batches to durable receivers, which delete their own entries and
        // never get here.
        self.write_reports(linger).boxed().await
    }

    /// Writes the pending results to the store, retrying until it succeeds or the instance starts draining.
    ///
    /// Giving up any earlier would cause the calls to be redelivered indefinitely.
    async fn write_reports(&mut self, linger: Duration) -> Result<(), StoreError> {
        let reports: Arc<[OutboxReport]> = mem::take(&mut self.reports).into();
        while let Err(error) = self.dispatcher.rows.report(Arc::clone(&reports), linger).await {
            self.record_error(&format!("failed to store the delivery result: {error}"));
            if timeout(STORE_RETRY_DELAY, self.dispatcher.engine.context.draining()).await.is_ok() {
                return Err(error);
            }
        }
        Ok(())
    }
}

impl Drop for DeliveryBatch {
    fn drop(&mut self) {
        let stream = &self.entries[0].id.stream;
        self.dispatcher.update(|lanes, now| lanes.finish_batch(&self.permit, stream, self.delivered, self.status, now));
    }
}

struct EntryDelivery<'a> {
    batch: &'a mut DeliveryBatch,
    entry: &'a OutboxEntry,
    /// Whether the entry might already be marked as running in the store.
    is_marked: bool,
    /// Whether the receiver deleted the entry as part of its own commit.
    is_deleted: bool,
}

#[async_trait::async_trait]
impl Deliverable for EntryDelivery<'_> {
    fn details(&self) -> DeliveryInfo {
        DeliveryInfo {
            kind: DeliveryKind::Call,
            name: self.entry.id.method.clone(),
            key: Some(Key::new(&self.entry.key)),
            idempotency_key: self.entry.id.idempotency_key(),
            timeout: None,
        }
    }

    async fn start(&mut self, running: &Attempts) -> Result<(), DeliveryError> {
        let (activated, activated_at) = *self.batch.dispatcher.activated.lock();
        let is_on_probation = self.entry.sent_at < activated_at && activated.elapsed() < PROBATION;
        // Skip the write if an earlier try already made it, or if there is no reason to suspect this entry of causing a
        // crash.
        if self.is_marked || (running.crashes == 0 && !is_on_probation) {
            return Ok(());
        }
        self.is_marked = true;
        self.batch.report(self.entry, running);
        self.batch.save_reports(Duration::ZERO).await.map_err(|error| DeliveryError::Postponed(error.to_string()))
    }

    async fn run(&mut self, call_id: &str, timeout: Duration) -> Result<(), DeliveryError> {
        let OutboxEntry { id, request, trace, .. } = self.entry;
        let mut metadata = MetadataMap::new();
        metadata.insert_bin(headers::OUTBOX_ENTRY, MetadataValue::from_bytes(&id.encode_to_vec()));
        let mut extra: HeaderMap = metadata.into_headers();
        let key = attempt::idempotency_key(call_id).expect("attempt call IDs always contain an idempotency key");
        extra.insert(
            HeaderName::from_static(keys::IDEMPOTENCY_KEY),
            HeaderValue::try_from(key).expect("idempotency keys are ASCII"),
        );

        let Dispatcher { engine, channel, .. } = &*self.batch.dispatcher;
        let call = SavedCall { method: &id.method, request, trace, call_id, timeout, headers: extra };
        let status = call.send(&engine.context, channel, "delivery").await;

        // Compare the nonce, because the method may have forwarded response headers from a nested call.
        self.is_deleted = status.metadata().get(headers::OUTBOX_TAKEN) == Some(&id.nonce.into());
        if self.is_deleted {
            return Ok(());
        }
        call::result(&status)
    }
}
