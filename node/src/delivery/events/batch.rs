//! Delivers some entries of one stream in order, and saves the results.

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
    lanes::{Permit, Rest},
};
use crate::{
    context::headers,
    delivery::{
        attempt::{self, Delivery, Details, Failure},
        attempts::{self, Outcome},
        call::{self, SavedCall},
    },
    machine::probes::{self, Rule},
    store::{
        engine::StoreError,
        entry::{Entry, Report},
    },
    util::Backoff,
};

/// The delay before the store is asked again.
const STORE_RETRY: Duration = Duration::from_secs(1);
/// The delay after an attempt that did not reach the receiver.
const POSTPONED: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// How often a troubled bucket tries such a receiver before other buckets get their turn.
const TRIES: u32 = 5;
/// The time for which results wait for a commit to join. A commit of their own would delay the next change.
const LINGER: Duration = Duration::from_millis(5);
/// The time after an activation in which each attempt of an older entry is saved first. Such an entry may have crashed the
/// previous owner. At other times, that write would double the cost of an event.
const PROBATION: Duration = Duration::from_secs(10);

/// A batch that is running. Dropping this ends it.
pub(super) struct Batch {
    dispatcher: Arc<Dispatcher>,
    permit: Permit,
    entries: Vec<Arc<Entry>>,
    /// The revision of the outbox that the entries are from.
    revision: u64,
    /// The results that the store does not have yet.
    reports: Vec<Report>,
    delivered: u64,
    rest: Rest,
}

impl Batch {
    pub(super) fn new(dispatcher: Arc<Dispatcher>, permit: Permit, entries: Vec<Arc<Entry>>) -> Self {
        let revision = dispatcher.revision();
        // A batch that is cut off leaves its stream to the store.
        Self {
            dispatcher,
            permit,
            entries,
            revision,
            reports: Vec::new(),
            delivered: 0,
            rest: Rest::Retry(STORE_RETRY),
        }
    }

    pub(super) async fn run(mut self) {
        let mut delivered = 0;
        let mut rest = Rest::Nothing;
        for entry in self.entries.clone() {
            if self.is_stale() {
                rest = Rest::Retry(Duration::ZERO);
                break;
            }
            match self.deliver(&entry).await {
                Rest::Nothing => delivered += 1,
                blocked => rest = blocked,
            }
            if rest != Rest::Nothing && !probes::is_broken(Rule::KeyKeepsItsOrder) {
                break;
            }
        }
        if self.save_reports(LINGER).await.is_ok() {
            self.delivered = delivered;
            self.rest = rest;
        }
    }

    /// Returns whether an operator may have discarded the entries.
    fn is_stale(&self) -> bool {
        self.dispatcher.revision() != self.revision
    }

    async fn deliver(&mut self, entry: &Entry) -> Rest {
        let dispatcher = Arc::clone(&self.dispatcher);
        let engine = &dispatcher.engine;
        let tries = if self.permit.is_troubled { TRIES } else { 1 };
        let mut delivery = EntryDelivery { batch: self, entry, is_marked: false, is_deleted: false };
        let mut outcome = engine.attempt(&mut delivery, entry.attempts()).await;
        // The batch keeps its permit meanwhile. So a receiver that is down gets few calls, and the store gets no reads.
        for failures in 1..tries {
            let Outcome::Postponed(attempts, _) = &outcome else { break };
            if timeout(POSTPONED.delay(failures), engine.context.draining()).await.is_ok() || delivery.batch.is_stale()
            {
                break;
            }
            outcome = engine.attempt(&mut delivery, attempts.clone()).await;
        }

        let EntryDelivery { is_marked, is_deleted, .. } = delivery;
        match outcome {
            Outcome::Delivered => {
                if !is_deleted {
                    self.reports.push(Report { id: entry.id.clone(), attempts: None });
                }
                Rest::Nothing
            }
            Outcome::Postponed(attempts, reason) => {
                self.show(&reason);
                if is_marked {
                    self.report(entry, &attempts);
                }
                Rest::Retry(POSTPONED.delay(1))
            }
            Outcome::Failed(attempts) | Outcome::NextPeriod(attempts) => {
                self.show(&attempts.error);
                self.report(entry, &attempts);
                let delay = attempts::time_to_retry(&attempts, engine.now());
                if attempts.is_dead_letter { Rest::DeadLetter } else { Rest::Retry(delay) }
            }
        }
    }

    fn show(&self, error: &str) {
        self.dispatcher.lanes.lock().failed(&self.permit.receiver, error);
    }

    fn report(&mut self, entry: &Entry, attempts: &Attempts) {
        self.reports.push(Report { id: entry.id.clone(), attempts: Some(attempts.clone()) });
    }

    async fn save_reports(&mut self, linger: Duration) -> Result<(), StoreError> {
        if self.reports.is_empty() {
            return Ok(());
        }
        // A durable receiver needs no report. The future is boxed, so that its batches do not carry its size.
        self.write_reports(linger).boxed().await
    }

    /// Waits through any failure of the store. Without the reports, the calls would be repeated again and again.
    async fn write_reports(&mut self, linger: Duration) -> Result<(), StoreError> {
        let reports: Arc<[Report]> = mem::take(&mut self.reports).into();
        while let Err(error) = self.dispatcher.rows.report(Arc::clone(&reports), linger).await {
            self.show(&format!("the store can't save the result of a call: {error}"));
            if timeout(STORE_RETRY, self.dispatcher.engine.context.draining()).await.is_ok() {
                return Err(error);
            }
        }
        Ok(())
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        let stream = &self.entries[0].id.stream;
        self.dispatcher.update(|lanes, now| lanes.batch_ends(&self.permit, stream, self.delivered, self.rest, now));
    }
}

struct EntryDelivery<'a> {
    batch: &'a mut Batch,
    entry: &'a Entry,
    /// Whether the store may have a running attempt of the entry.
    is_marked: bool,
    /// Whether the receiver has deleted the entry in its own commit.
    is_deleted: bool,
}

#[async_trait::async_trait]
impl Delivery for EntryDelivery<'_> {
    fn details(&self) -> Details {
        Details {
            kind: DeliveryKind::Call,
            name: self.entry.id.method.clone(),
            key: Some(Key::new(&self.entry.key)),
            idempotency_key: self.entry.id.idempotency_key(),
            timeout: None,
        }
    }

    async fn start(&mut self, running: &Attempts) -> Result<(), Failure> {
        let (activated, activated_at) = *self.batch.dispatcher.activated.lock();
        let is_on_probation = self.entry.sent_at < activated_at && activated.elapsed() < PROBATION;
        if self.is_marked || (running.crashes == 0 && !is_on_probation) {
            return Ok(());
        }
        self.is_marked = true;
        self.batch.report(self.entry, running);
        self.batch.save_reports(Duration::ZERO).await.map_err(|error| Failure::Postponed(error.to_string()))
    }

    async fn run(&mut self, call_id: &str, timeout: Duration) -> Result<(), Failure> {
        let Entry { id, request, trace, .. } = self.entry;
        let mut metadata = MetadataMap::new();
        metadata.insert_bin(headers::ENTRY, MetadataValue::from_bytes(&id.encode_to_vec()));
        let mut extra: HeaderMap = metadata.into_headers();
        let key = attempt::idempotency_key(call_id).expect("the call id of an attempt has one");
        extra.insert(HeaderName::from_static(keys::IDEMPOTENCY_KEY), HeaderValue::try_from(key).expect("it is ASCII"));

        let Dispatcher { engine, channel, .. } = &*self.batch.dispatcher;
        let call = SavedCall { method: &id.method, request, trace, call_id, timeout, headers: extra };
        let status = call.send(&engine.context, channel, "delivery").await;

        // A method may have passed on the headers of its own calls, so the nonce must match.
        self.is_deleted = status.metadata().get(headers::TAKEN) == Some(&id.nonce.into());
        if self.is_deleted {
            return Ok(());
        }
        call::result(&status)
    }
}
