//! Makes the calls of one visit to a bucket, and saves what has become of them.

use std::{collections::BTreeSet, mem, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderValue};
use outpost_proto::{keys::metadata as keys, shard::HashRange};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use tonic::{
    Code, Status,
    metadata::{MetadataMap, MetadataValue},
};

use super::OutboxTerms;
use crate::{
    call::channel::Channel,
    context::headers,
    machine::probes::{self, Rule},
    module::Context,
    outbox::{
        attempts::{Attempts, FIRST_PAUSE},
        call,
        lanes::{Lanes, Remainder, Tick, Visit},
    },
    store::{
        engine::StoreError,
        entry::{Entry, PARKED, Report},
        shard_store::ShardStore,
    },
};

/// The most calls of one method that all shards of a module make at a time. Each shard has its share, or [`MIN_WIDTH`].
const WIDTH: usize = 256;
const MIN_WIDTH: usize = 4;
/// The pause before the store or a receiver is asked again, if it can't be reached.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How often a visit calls a receiver that can't be reached, before other buckets get their turn.
const TRIES: u32 = 5;
/// The time for which the report of a new entry waits for a commit to join. A commit of its own would delay the next change.
const LINGER: Duration = Duration::from_millis(5);
/// The time that a move waits for a call that is under way. A call that is given up is made again.
const GRACE: Duration = Duration::from_secs(1);
/// The time after an activation in which each attempt of an older entry is saved first. Such an entry may have ended the last
/// owner's process.
const PROBATION: Duration = Duration::from_secs(10);

/// The means by which a shard makes its saved calls.
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) context: Context,
    pub(super) rows: Arc<ShardStore>,
    pub(super) terms: Arc<OutboxTerms>,
    pub(super) lanes: Mutex<Lanes>,
    /// Notified when a visit may begin sooner.
    pub(super) changed: Notify,
    channel: Channel,
    began: Instant,
    /// The last activation, also in milliseconds since 1970.
    activated: Mutex<(Instant, u64)>,
}

impl Sender {
    pub(super) fn new(context: Context, rows: Arc<ShardStore>, terms: Arc<OutboxTerms>, channel: Channel) -> Self {
        let width = MIN_WIDTH.max(WIDTH * context.range().size() as usize / HashRange::ALL.size() as usize);
        let lanes = Mutex::new(if terms.has_own_tables() { Lanes::of_others(width) } else { Lanes::new(width) });
        let began = Instant::now();
        Self { context, rows, terms, lanes, changed: Notify::new(), channel, began, activated: Mutex::new((began, 0)) }
    }

    pub(super) fn tick(&self) -> Tick {
        self.began.elapsed() + self.context.clock.turned()
    }

    pub(super) fn activated(&self) {
        *self.activated.lock() = (Instant::now(), self.context.clock.now().0);
    }

    fn is_on_probation(&self, entry: &Entry) -> bool {
        let (at, at_ms) = *self.activated.lock();
        entry.at_ms.cast_unsigned() < at_ms && at.elapsed() < PROBATION
    }

    /// Makes one call. Returns `None` if it was given up, since the shard moves or stops.
    async fn call(&self, entry: &Entry, attempt: u32) -> Option<Status> {
        let Entry { id, request, trace, .. } = entry;
        let key = id.idempotency_key();
        let mut fields = MetadataMap::new();
        fields.insert_bin(headers::ENTRY, MetadataValue::from_bytes(&id.encode_to_vec()));
        let mut fields: HeaderMap = fields.into_headers();
        // Each attempt has its own id, since `DEDUPE` would repeat a passing error for ever.
        fields.extend(HeaderValue::try_from(format!("{key}-{attempt}")).map(|id| (headers::CALL_ID, id)));
        fields.insert(keys::IDEMPOTENCY_KEY, HeaderValue::try_from(key).expect("it has only digits and letters"));
        let call = call::attempt(self.channel.clone(), &id.method, request, trace, fields).boxed();
        let call = if trace.is_empty() { self.context.trace("delivery", call).boxed() } else { call };
        let given_up = self.context.draining().then(|()| sleep(GRACE));
        tokio::select! {
            biased;
            status = call => Some(status),
            () = given_up => None,
        }
    }
}

/// Returns whether a node has turned a call away for now. That is no fault of the call.
fn is_turned_away(status: &Status) -> bool {
    let may_pass = matches!(status.code(), Code::Unavailable | Code::ResourceExhausted | Code::Aborted);
    may_pass && headers::is_not_executed(status.metadata().as_ref())
}

/// A visit that is under way. Dropping this ends it.
pub(super) struct Round {
    sender: Arc<Sender>,
    visit: Visit,
    remainder: Remainder,
    /// The keys whose later entries have to wait.
    blocked: BTreeSet<Vec<u8>>,
    /// The news that the store has yet to get.
    reports: Vec<Report>,
    is_done: bool,
}

impl Round {
    pub(super) fn new(sender: Arc<Sender>, visit: Visit) -> Self {
        let remainder = Remainder::default();
        Self { sender, visit, remainder, blocked: BTreeSet::new(), reports: Vec::new(), is_done: false }
    }

    pub(super) async fn run(mut self) {
        let entries = mem::take(&mut self.visit.entries);
        let linger = if entries.is_empty() { Duration::ZERO } else { LINGER };
        let delivered = if entries.is_empty() { self.deliver_stored().await } else { self.deliver(&entries).await };
        match delivered {
            Ok(()) => self.is_done = self.save_reports(linger).await.is_ok(),
            Err(error) => self.show(&format!("the store fails: {error}")),
        }
    }

    fn show(&self, error: &str) {
        self.sender.lanes.lock().failed(&self.visit.method, error);
    }

    /// Delivers a page of each key's entries.
    async fn deliver_stored(&mut self) -> Result<(), StoreError> {
        let Sender { context, rows, .. } = &*Arc::clone(&self.sender);
        rows.settle().await?;
        let mut after = Vec::new();
        loop {
            let Visit { method, hash, .. } = &self.visit;
            let page = rows.node.database.entries(context.module().module(), method, *hash, &after).await?;
            let last = page.entries.last().filter(|_| page.is_cut).map(|last| (last.id.key.clone(), last.at_ms));
            let entries = page.entries.into_iter().filter(|entry| self.visit.may_deliver(&entry.id));
            self.deliver(&entries.map(Arc::new).collect::<Vec<_>>()).await?;
            let Some((key, at_ms)) = last else { return Ok(()) };
            if !self.blocked.contains(&key) {
                self.remainder.again(Duration::ZERO, at_ms);
            }
            after = key;
        }
    }

    async fn deliver(&mut self, entries: &[Arc<Entry>]) -> Result<(), StoreError> {
        for entry in entries {
            if self.blocked.contains(&entry.id.key) && !probes::is_broken(Rule::KeyKeepsItsOrder) {
                continue;
            }
            if self.try_entry(entry).await? {
                self.remainder.delivered += 1;
            } else {
                self.blocked.insert(entry.id.key.clone());
            }
        }
        Ok(())
    }

    /// Makes an attempt, if one is due. Returns whether the entry is delivered.
    async fn try_entry(&mut self, entry: &Entry) -> Result<bool, StoreError> {
        let sender = Arc::clone(&self.sender);
        if entry.due_ms == PARKED {
            self.remainder.parked += 1;
            return Ok(false);
        }
        let mut attempts = Attempts::decode(&*entry.attempts).unwrap_or_default();
        let pause = Duration::from_millis(entry.due_ms.cast_unsigned().saturating_sub(sender.context.clock.now().0));
        // Only a wrong clock can have set a later time.
        if (!pause.is_zero() && pause <= attempts.pause()) || !sender.context.tasks.serves() {
            self.again(pause, entry);
            return Ok(false);
        }

        let most = sender.terms.attempts;
        attempts.count_interruption(false);
        let is_suspect = attempts.was_interrupted();
        let _alone = if is_suspect { Some(sender.terms.suspect.lock().await) } else { None };
        let is_noted = is_suspect || sender.is_on_probation(entry);
        if attempts.begin(most) {
            if is_noted {
                self.note(entry, &attempts, entry.due_ms);
                self.save_reports(Duration::ZERO).await?;
            }
            match self.call(entry, attempts.count).await {
                Some(status) if status.code() == Code::Ok => {
                    self.note_delivery(entry, &status);
                    return Ok(true);
                }
                Some(status) => self.failed(entry, &mut attempts, &status),
                None => {
                    attempts.withdraw();
                    if is_noted {
                        self.note(entry, &attempts, entry.due_ms);
                    }
                    self.again(FIRST_PAUSE, entry);
                    return Ok(false);
                }
            }
        }
        if attempts.is_parked {
            self.note(entry, &attempts, PARKED);
            self.remainder.parked += 1;
        } else {
            let due_ms = sender.context.clock.now().0 + attempts.pause().as_millis() as u64;
            self.note(entry, &attempts, due_ms.cast_signed());
            self.again(attempts.pause(), entry);
        }
        Ok(false)
    }

    fn again(&mut self, pause: Duration, entry: &Entry) {
        self.remainder.is_troubled = true;
        self.remainder.again(pause, entry.at_ms);
    }

    /// Calls the receiver. Returns `None` if the call does not count as an attempt.
    async fn call(&self, entry: &Entry, attempt: u32) -> Option<Status> {
        for tries in 0..TRIES {
            let status = self.sender.call(entry, attempt).await?;
            if !is_turned_away(&status) {
                return Some(status);
            }
            self.show(&describe(&status));
            if !self.visit.is_troubled {
                break;
            }
            // The visit keeps its place meanwhile. So a receiver that is down gets few calls, and the store no reads.
            timeout(FIRST_PAUSE * (1 << tries), self.sender.context.draining()).await.err()?;
        }
        None
    }

    fn failed(&self, entry: &Entry, attempts: &mut Attempts, status: &Status) {
        let error = describe(status);
        attempts.fail(&error, self.sender.terms.attempts);
        let module = self.sender.context.module();
        let method = &entry.id.method;
        // A receiver that fails for all keys must not flood the log.
        match attempts.count {
            _ if attempts.is_parked => {
                tracing::error!(%module, method, error, "a saved call has failed, and is parked")
            }
            1 => tracing::warn!(%module, method, error, "a saved call has failed, and is made again"),
            _ => {}
        }
        self.show(&attempts.error);
    }

    /// Deletes an entry, unless its receiver has done that.
    fn note_delivery(&mut self, entry: &Entry, status: &Status) {
        let taken = status.metadata().get(headers::TAKEN);
        if taken.is_none_or(|taken| *taken != MetadataValue::from(entry.id.nonce)) {
            self.reports.push(Report { id: entry.id.clone(), attempts: None, due_ms: 0 });
        }
    }

    fn note(&mut self, entry: &Entry, attempts: &Attempts, due_ms: i64) {
        self.reports.push(Report { id: entry.id.clone(), attempts: Some(attempts.encode_to_vec()), due_ms });
    }

    /// Waits through any failure of the store. Without the reports, the calls would be made again and again.
    async fn save_reports(&mut self, linger: Duration) -> Result<(), StoreError> {
        let reports: Arc<[Report]> = mem::take(&mut self.reports).into();
        if reports.is_empty() {
            return Ok(());
        }
        while let Err(error) = self.sender.rows.report(Arc::clone(&reports), linger).await {
            self.show(&format!("the store does not note what became of a call: {error}"));
            if timeout(RETRY_AFTER, self.sender.context.draining()).await.is_ok() {
                return Err(error);
            }
        }
        Ok(())
    }
}

fn describe(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

impl Drop for Round {
    fn drop(&mut self) {
        let remainder = self.is_done.then(|| mem::take(&mut self.remainder));
        self.sender.lanes.lock().end(&self.visit, remainder, RETRY_AFTER, self.sender.tick());
        self.sender.changed.notify_one();
    }
}
