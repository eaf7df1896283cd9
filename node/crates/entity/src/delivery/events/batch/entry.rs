//! The steps of one attempt to deliver an outbox entry.

use std::{borrow::Cow, mem, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use outpost_jobs::delivery::{
    engine::{Deliverable, DeliveryError, DeliveryInfo, DeliveryOverrides},
    saved_call::{CallResult, SavedCall, request_headers},
    source::MISSING_METHOD_PREFIX,
};
use outpost_proto::{
    delivery::{Attempts, DeliveryKind},
    shard::Key,
};
use outpost_store::{
    delivery::{DeliveryId, DeliveryReport, DeliveryUpdate},
    entry::OutboxEntry,
};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::{DeliveryBatch, LINGER};
use crate::delivery::events::{Dispatcher, stalls::SlowAttempt};

/// How long after activation to persist each delivery attempt in advance, for entries inherited from the previous
/// owner.
///
/// One of these entries may have crashed the previous owner. Attempts are not persisted in advance after this period,
/// because the extra write would double the cost of every event.
const PROBATION: Duration = Duration::from_secs(10);
/// Time after which an attempt counts as slow.
const SLOW: Duration = Duration::from_secs(1);
/// Time for which a draining instance waits for an attempt before it claims the entry. Most attempts end sooner.
const CLAIM_DELAY: Duration = Duration::from_millis(50);

pub(super) struct EntryDelivery<'a> {
    pub(super) batch: &'a mut DeliveryBatch,
    pub(super) entry: &'a OutboxEntry,
    /// The history of the running attempt.
    running: Attempts,
    /// Whether the entry might already be marked as running in the store.
    is_marked: bool,
    /// Whether the stored history might have any flag that indicates an unfinished attempt.
    pub(super) has_flag: bool,
    /// Whether the last attempt was sent, and has not received a response.
    pub(super) is_in_doubt: bool,
    /// The result of the attempt that ended the call.
    pub(super) result: CallResult,
    /// The error response to the last attempt.
    pub(super) last_error: Option<Status>,
}

impl<'a> EntryDelivery<'a> {
    pub(super) fn new(batch: &'a mut DeliveryBatch, entry: &'a OutboxEntry) -> Self {
        Self {
            batch,
            entry,
            running: Attempts::default(),
            is_marked: false,
            has_flag: false,
            is_in_doubt: false,
            result: CallResult::Applied(None),
            last_error: None,
        }
    }

    /// Cleans up after an attempt that doesn't count.
    pub(super) fn postponed(&mut self) {
        // The attempt was cancelled, so the method may have run without leaving a trace in the history.
        if mem::take(&mut self.is_in_doubt) && self.entry.id.has_reply() {
            self.batch.dispatcher.lanes.lock().distrust_history();
        }
    }

    /// Returns the key that the call is routed by.
    fn receiver_key(&self) -> Option<Key> {
        let OutboxEntry { id, key, request, reply, .. } = self.entry;
        if reply.is_some() {
            Some(Key::new(key))
        } else {
            self.batch.dispatcher.routes.methods.receiver_key(&id.method, request)
        }
    }

    /// Returns an error if the call should not be attempted at the moment.
    fn check_not_held(&self) -> Result<(), DeliveryError> {
        let dispatcher = &self.batch.dispatcher;
        let id = &self.entry.id;
        if let Some(method) = dispatcher.paused_method(self.entry) {
            return Err(DeliveryError::Postponed(format!("calls to `{method}` are paused")));
        }
        if !dispatcher.slow_keys.is_empty()
            && let Some(key) = self.receiver_key()
            && dispatcher.slow_keys.count(&id.receiver, key.clone()) >= dispatcher.lanes.lock().concurrency() / 4
        {
            return Err(DeliveryError::Postponed(format!("earlier calls to key {key:?} are still running")));
        }
        Ok(())
    }

    /// Returns the ID to send. A reply goes to the service's fallback method if its own method is missing.
    fn target(&self) -> Result<Cow<'a, DeliveryId>, DeliveryError> {
        let dispatcher = &self.batch.dispatcher;
        let id = &self.entry.id;
        if !dispatcher.needs_fallback(self.entry) {
            return Ok(Cow::Borrowed(id));
        }
        match dispatcher.routes.methods.reply_fallback(&id.method) {
            Some(fallback) => Ok(Cow::Owned(DeliveryId { method: fallback.clone(), ..id.clone() })),
            None => Err(DeliveryError::Postponed(format!(
                "{MISSING_METHOD_PREFIX} `{}`; restore the method, or add one with `(outpost.v1.reply_to) = \"*\"`",
                id.method
            ))),
        }
    }

    /// Keeps an attempt going when its instance drains. Completes with the reason if the attempt has to be cancelled.
    async fn supervise(&mut self, limit: Duration) -> String {
        let dispatcher = Arc::clone(&self.batch.dispatcher);
        let context = &dispatcher.engine.context;
        let started_at = Instant::now();
        let mut _slow = None;
        if timeout(SLOW, context.draining()).await.is_err() {
            _slow = self.note_slow(&dispatcher);
            self.flag_as_slow().boxed().await;
            context.draining().await;
        }
        sleep(CLAIM_DELAY).await;
        let claimed = dispatcher.claim(&self.entry.id, self.earlier(), limit.saturating_sub(started_at.elapsed()));
        if let Err(error) = self.batch.claim(claimed.clone()).boxed().await {
            return format!("failed to store the claim on a running attempt: {error}");
        }
        dispatcher.claim_lost(&claimed).boxed().await.to_owned()
    }

    /// Returns the history without the running attempt, so that the call isn't blamed if the node is killed.
    fn earlier(&self) -> Attempts {
        Attempts { count: self.running.count - 1, is_running: false, ..self.running.clone() }
    }

    /// Leaves a trace of the attempt in the store, so that the next owner can report it if this node crashes.
    async fn flag_as_slow(&mut self) {
        if self.is_marked {
            return;
        }
        self.has_flag = true;
        let update = DeliveryUpdate::Attempts(Attempts { is_slow: true, ..self.earlier() });
        let report = DeliveryReport { id: self.entry.id.clone(), update };
        // Only a statistic depends on this write.
        let _ = self.batch.dispatcher.rows.report(Arc::new([report]), LINGER).await;
    }

    /// Records that the attempt is slow, and makes room in the lane if it is stuck behind other calls to its key.
    fn note_slow<'d>(&mut self, dispatcher: &'d Dispatcher) -> Option<SlowAttempt<'d>> {
        let id = &self.entry.id;
        // A call that keeps timing out, or that cannot reach its receiver, is overdue even while it is being retried.
        if self.running.error.is_empty() && !self.batch.permit.has_failed {
            let next = self.batch.entries.iter().find(|next| next.id.number > id.number);
            dispatcher.lanes.lock().exempt_from_lag(id, next.map(|next| next.due_at()));
        }
        let slow = dispatcher.slow_keys.add(&id.receiver, self.receiver_key()?);
        if slow.is_piled_up {
            dispatcher.update(|lanes, _| lanes.stalled(&mut self.batch.permit));
        }
        Some(slow)
    }
}

/// Counts an attempt as running until it is dropped.
struct RunningAttempt<'a> {
    dispatcher: &'a Dispatcher,
    id: &'a DeliveryId,
}

impl<'a> RunningAttempt<'a> {
    fn start(dispatcher: &'a Dispatcher, id: &'a DeliveryId) -> Self {
        dispatcher.lanes.lock().set_running(id, true);
        Self { dispatcher, id }
    }
}

impl Drop for RunningAttempt<'_> {
    fn drop(&mut self) {
        self.dispatcher.lanes.lock().set_running(self.id, false);
    }
}

#[async_trait::async_trait]
impl Deliverable for EntryDelivery<'_> {
    fn details(&self) -> DeliveryInfo {
        let id = &self.entry.id;
        let queue = self.batch.dispatcher.routes.methods.queues.get(&id.method);
        let overrides = DeliveryOverrides {
            deadline: id.deadline(),
            has_reply: id.has_reply(),
            ..DeliveryOverrides::of(queue.map(AsRef::as_ref))
        };
        DeliveryInfo {
            kind: DeliveryKind::Call,
            name: id.method.clone(),
            key: Some(Key::new(&self.entry.key)),
            idempotency_key: id.idempotency_key(),
            overrides,
        }
    }

    fn admit(&mut self) -> Result<(), DeliveryError> {
        self.last_error = None;
        self.check_not_held()
    }

    async fn start(&mut self, running: &Attempts) -> Result<(), DeliveryError> {
        self.running = running.clone();
        let (activated, activated_at) = *self.batch.dispatcher.activated.lock();
        let is_on_probation = self.entry.sent_at < activated_at && activated.elapsed() < PROBATION;
        // Skip the write if an earlier attempt already made it, or if this entry is not a crash suspect.
        if self.is_marked || (running.crashes == 0 && !is_on_probation) {
            return Ok(());
        }
        self.is_marked = true;
        self.has_flag = true;
        self.batch.report(self.entry, running);
        self.batch.save_reports(Duration::ZERO).await.map_err(|error| DeliveryError::Postponed(error.to_string()))
    }

    async fn run(&mut self, call_id: &str, timeout: Duration) -> Result<(), DeliveryError> {
        let dispatcher = Arc::clone(&self.batch.dispatcher);
        let entry = self.entry;
        let id = self.target()?;
        let request = entry.method_request();
        let headers = request_headers(&id, call_id);
        let call = SavedCall { method: &id.method, request: &request, trace: &entry.trace, call_id, timeout, headers };
        let supervisor = dispatcher.engine.context.tasks.supervisor();

        let _running = RunningAttempt::start(&dispatcher, &entry.id);
        self.is_in_doubt = true;
        let response = tokio::select! {
            biased;
            response = call.send(supervisor, &dispatcher.channel, "delivery") => Ok(response),
            cause = self.supervise(timeout) => Err(cause),
        };
        let response = response.map_err(|cause| {
            dispatcher.record_interruption(entry, &cause);
            DeliveryError::Postponed(cause)
        })?;
        if response.is_interruption() {
            dispatcher.record_interruption(entry, response.status.message());
        }
        self.is_in_doubt = false;
        match response.interpret(&entry.id) {
            Ok(result) => {
                self.result = result;
                Ok(())
            }
            Err(error) => {
                self.last_error = Some(response.status);
                Err(error)
            }
        }
    }
}
