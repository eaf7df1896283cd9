//! The steps of one attempt to deliver an outbox entry: admission, the call, and the meaning of its response.

use std::{borrow::Cow, future::pending, mem, ops::ControlFlow, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderName, HeaderValue};
use outpost_call::context::{error_marks::requested_delay, headers};
use outpost_core::util::Backoff;
use outpost_module::{
    delivery::{
        attempt::{self, Deliverable, DeliveryError, DeliveryInfo, DeliveryOverrides, MOVING_MESSAGE},
        source::MISSING_METHOD_PREFIX,
    },
    queue_options::{QUEUES_MODULE, QueueOptions},
};
use outpost_proto::{
    delivery::{Attempts, DeliveryKind},
    id::ModuleName,
    keys::metadata as keys,
    shard::Key,
};
use outpost_store::entry::{EntryId, EntryUpdate, OutboxEntry, OutboxReport};
use prost::Message as _;
use tokio::time::{Instant, sleep, timeout};
use tonic::{
    Code, Status,
    metadata::{MetadataMap, MetadataValue},
};

use super::{DeliveryBatch, LINGER};
use crate::delivery::{
    call::{self, AttemptResponse, SavedCall},
    events::{Dispatcher, lanes::time_to_expiry, permit::LimitPermit, stalls::SlowAttempt},
    reply::{Outcome, check_response_size},
};

/// How long after activation to persist each delivery attempt in advance, for entries inherited from the previous
/// owner.
///
/// One of these entries may have crashed the previous owner. Attempts are not persisted in advance after this period,
/// because the extra write would double the cost of every event.
const PROBATION: Duration = Duration::from_secs(10);
/// Interval at which an attempt that is waiting for a limit checks whether it should keep waiting.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which an attempt counts as slow.
const SLOW: Duration = Duration::from_secs(1);
/// Time for which a draining instance waits for an attempt before it claims the entry. Most attempts end sooner.
const CLAIM_DELAY: Duration = Duration::from_millis(50);

/// The result of an attempt that ends its call.
pub(super) enum CallResult {
    /// The receiver ended the call in its own commit. The outcome is given if that commit stored it as the reply.
    Taken(Option<Outcome<Bytes>>),
    /// The attempt determined the outcome, regardless of any earlier attempts.
    Ended(Outcome<Bytes>),
    /// The attempt had no effect, and another one would be refused too.
    Refused(Status),
}

pub(super) struct EntryDelivery<'a> {
    pub(super) batch: &'a mut DeliveryBatch,
    pub(super) entry: &'a OutboxEntry,
    queue: Option<Arc<QueueOptions>>,
    permit: Option<LimitPermit>,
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
            queue: batch.dispatcher.routes.queues.get(&entry.id.method).cloned(),
            batch,
            entry,
            permit: None,
            running: Attempts::default(),
            is_marked: false,
            has_flag: false,
            is_in_doubt: false,
            result: CallResult::Taken(None),
            last_error: None,
        }
    }

    /// Cleans up after an attempt that doesn't count.
    pub(super) fn postponed(&mut self) {
        self.permit = None;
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
            self.batch.dispatcher.routes.receiver_key(&id.method, request)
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

    /// Waits until the queue's limits allow an attempt.
    async fn wait_for_permit(&mut self, queue: &QueueOptions) -> Result<LimitPermit, DeliveryError> {
        if !self.batch.permit.blocks_lane {
            self.batch.dispatcher.update(|lanes, now| lanes.block(&mut self.batch.permit, now));
        }
        let batch = &*self.batch;
        let entry = self.entry;
        let dispatcher = &batch.dispatcher;
        let context = &dispatcher.engine.context;
        let key = queue.key_of(&self.entry.request);
        let mut acquire = pin!(LimitPermit::acquire(dispatcher.channel.clone(), &queue.method, &key, move |wait| {
            let wait = wait.min(time_to_expiry(entry, dispatcher.engine.now()));
            let mut lanes = dispatcher.lanes.lock();
            lanes.throttled(&batch.permit, dispatcher.shard_time() + wait);
            if lanes.is_crowded(&batch.permit) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        }));
        loop {
            tokio::select! {
                permit = &mut acquire => return permit.map_err(|status| {
                    DeliveryError::Postponed(format!("failed to get a permit from `{QUEUES_MODULE}`: {}", status.message()))
                }),
                () = context.draining() => return Err(DeliveryError::Postponed(MOVING_MESSAGE.to_owned())),
                () = context.clock.sleep(RECHECK_INTERVAL) => {}
            }
            if batch.is_stale()
                || batch.is_expired(self.entry)
                || context.is_paused(&queue.method)
                || dispatcher.lanes.lock().is_crowded(&batch.permit)
            {
                return Err(DeliveryError::Postponed("waiting for the method's limits".to_owned()));
            }
        }
    }

    /// Returns the ID to send. A reply goes to the service's fallback method if its own method is missing.
    fn target(&self) -> Result<Cow<'a, EntryId>, DeliveryError> {
        let dispatcher = &self.batch.dispatcher;
        let id = &self.entry.id;
        if !dispatcher.needs_fallback(self.entry) {
            return Ok(Cow::Borrowed(id));
        }
        match dispatcher.routes.reply_fallback(&id.method) {
            Some(fallback) => Ok(Cow::Owned(EntryId { method: fallback.clone(), ..id.clone() })),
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
        let update = EntryUpdate::Attempts(Attempts { is_slow: true, ..self.earlier() });
        let report = OutboxReport { id: self.entry.id.clone(), update };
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

    /// Interprets a response. Returns `Ok` if it ends the call.
    fn interpret(&mut self, response: AttemptResponse) -> Result<(), DeliveryError> {
        let AttemptResponse { status, headers: response_headers, message } = response;
        let id = &self.entry.id;
        // Compare the nonce, because the method may have forwarded response headers from a nested call.
        let nonce = HeaderValue::from(id.nonce);
        let is_committed = status.metadata().as_ref().contains_key(headers::COMMITTED);
        if response_headers.get(headers::OUTBOX_TAKEN) == Some(&nonce) {
            let is_stored = response_headers.get(headers::OUTBOX_REPLIED) == Some(&nonce) && status.code() == Code::Ok;
            self.result = CallResult::Taken(if is_stored { message.map(Outcome::Done) } else { None });
        } else if !id.has_reply() {
            // Business errors are only final for calls that have a reply. Without one, nobody would see the refusal,
            // and an event may just have arrived before the entity that it refers to.
            call::result(&status)?;
            self.result = CallResult::Ended(Outcome::Done(Bytes::new()));
        } else if status.code() == Code::Ok {
            self.result = CallResult::Ended(success(message));
        } else if is_committed || (headers::is_refusal(&status) && requested_delay(&status).is_none()) {
            self.result = CallResult::Refused(status);
        } else {
            let error =
                call::result(&status).err().unwrap_or_else(|| outpost_module::delivery::attempt::failure(&status));
            self.last_error = Some(status);
            return Err(error);
        }
        Ok(())
    }
}

/// Completes with the reason if an attempt has to be cancelled because it has lost its permit.
async fn permit_lost(permit: Option<&mut LimitPermit>) -> String {
    let Some(permit) = permit else { return pending().await };
    format!("lost the permit from `{QUEUES_MODULE}`: {}", permit.lost().await)
}

/// Returns `true` if a response says that the receiver has moved, stopped or crashed in the middle of the attempt.
fn is_interruption(status: &Status) -> bool {
    let metadata = status.metadata();
    metadata.contains_key(keys::LOST_HOST)
        || metadata.get(keys::REASON).is_some_and(|reason| reason == headers::MODULE_MOVED)
}

/// Returns the outcome of a call that has succeeded with the given response.
fn success(response: Option<Bytes>) -> Outcome<Bytes> {
    let Some(response) = response else { return Outcome::Unknown(Status::internal("the response is malformed")) };
    match check_response_size(response.len()) {
        Ok(()) => Outcome::Done(response),
        Err(status) => Outcome::Unknown(status),
    }
}

fn request_headers(id: &EntryId, call_id: &str) -> HeaderMap {
    let mut metadata = MetadataMap::new();
    metadata.insert_bin(headers::OUTBOX_ENTRY, MetadataValue::from_bytes(&id.encode_to_vec()));
    let mut headers = metadata.into_headers();
    let key = attempt::idempotency_key(call_id).expect("attempt call IDs always contain an idempotency key");
    let key = HeaderValue::try_from(key).expect("idempotency keys are ASCII");
    headers.insert(HeaderName::from_static(keys::IDEMPOTENCY_KEY), key);
    headers
}

/// Counts an attempt as running until it is dropped.
struct RunningAttempt<'a> {
    dispatcher: &'a Dispatcher,
    id: &'a EntryId,
}

impl<'a> RunningAttempt<'a> {
    fn start(dispatcher: &'a Dispatcher, id: &'a EntryId) -> Self {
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
        let mut overrides =
            DeliveryOverrides { deadline: id.deadline(), has_reply: id.has_reply(), ..Default::default() };
        if let Some(queue) = &self.queue {
            overrides.timeout = queue.timeout;
            overrides.max_attempts = queue.max_attempts;
            overrides.backoff = queue.backoff.map(|(first, max)| Backoff::new(first, max));
        }
        DeliveryInfo {
            kind: DeliveryKind::Call,
            name: id.method.clone(),
            key: Some(Key::new(&self.entry.key)),
            idempotency_key: id.idempotency_key(),
            overrides,
        }
    }

    async fn admit(&mut self) -> Result<(), DeliveryError> {
        self.last_error = None;
        self.check_not_held()?;
        if let Some(queue) = self.queue.clone().filter(|queue| queue.has_limits()) {
            let permit = self.wait_for_permit(&queue).boxed().await?;
            self.check_not_held()?;
            if queue.limits_concurrency() {
                self.permit = Some(permit);
            }
        }
        Ok(())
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
        // Unblock the lane only now. If it took permits while earlier attempts were stuck, they would all start at once.
        if self.batch.permit.blocks_lane {
            dispatcher.update(|lanes, _| lanes.admitted(&mut self.batch.permit));
        }
        let mut permit = self.permit.take();
        let id = self.target()?;
        let request = entry.method_request();
        let headers = request_headers(&id, call_id);
        let call = SavedCall { method: &id.method, request: &request, trace: &entry.trace, call_id, timeout, headers };
        let mut channel = Cow::Borrowed(&dispatcher.channel);
        if !entry.sender.is_empty()
            && let Ok(sender) = ModuleName::parse(&entry.sender)
        {
            channel = Cow::Owned(dispatcher.channel.on_behalf_of(sender));
        }
        // Attempts that wait for their receiver all start at once when it returns. Give up while the rate's margin still
        // covers the delay, so that the next attempt needs a new permit.
        if let Some(margin) = self.queue.as_ref().and_then(|queue| queue.rate_margin()) {
            channel = Cow::Owned(channel.limit_wait(margin / 2));
        }

        let _running = RunningAttempt::start(&dispatcher, &entry.id);
        self.is_in_doubt = true;
        let response = tokio::select! {
            biased;
            response = call.send(&dispatcher.engine.context, &channel, "delivery") => Ok(response),
            cause = permit_lost(permit.as_mut()) => Err(cause),
            cause = self.supervise(timeout) => Err(cause),
        };
        let response = response.map_err(|cause| {
            dispatcher.record_interruption(entry, &cause);
            DeliveryError::Postponed(cause)
        })?;
        if is_interruption(&response.status) {
            dispatcher.record_interruption(entry, response.status.message());
        }
        self.is_in_doubt = false;
        self.interpret(response)
    }
}
