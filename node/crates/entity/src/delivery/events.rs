//! Dispatcher for the transactional outbox.
//!
//! Delivers the events and one-way calls committed by the entities of a single shard.

mod batch;
mod deadlines;
mod ending;
mod handover;
mod lanes;
mod pauses;
mod stalls;

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{FutureExt as _, future::OptionFuture};
use outpost_call::{
    host::{
        deliveries::{DeliverySelector, DeliverySource},
        inbox::{CommandError, CommandQueue, CommandResult},
    },
    routing::channel::Channel,
};
use outpost_core::machine::probes::{self, SafetyRule};
use outpost_jobs::{
    call::Call,
    delivery::{engine::DeliveryEngine, source::SupervisedSource},
    outbox_routes::{OutboxBacklog, OutboxRoutes},
};
use outpost_module::FactoryInputs;
use outpost_proto::{
    admin::v1::{Backlog, DeliveriesResponse, change_deliveries_request::Action},
    delivery::DeliveryKind,
    id::Timestamp,
    shard::{AsKey as _, HashRange, Key},
};
use outpost_store::{
    delivery::DeliveryId,
    engine::StoreError,
    entry::OutboxEntry,
    outbox::EntryFilter,
    outbox_pages::{EntryPage, PageRequest},
    shard_store::ShardStore,
};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tonic::Status;

use batch::DeliveryBatch;
use deadlines::DeadlineWatch;
use handover::KnownClaims;
use lanes::{BucketCursor, LanePermit, LaneWork, Lanes, ShardTime};
use pauses::AwaitedMethods;
use stalls::SlowKeys;

/// Maximum number of concurrent calls from a module to one receiver.
///
/// Each shard gets a share proportional to its hash range, but no less than [`MIN_SHARD_CONCURRENCY`].
const MAX_CONCURRENCY: usize = 256;
const MIN_SHARD_CONCURRENCY: usize = 16;
/// Maximum size of the entries that a module buffers in memory for one receiver, in bytes.
///
/// Each shard gets a share proportional to its hash range, but no less than [`MIN_SHARD_BUFFER_BYTES`].
const MAX_BUFFER_BYTES: usize = 4 << 20;
const MIN_SHARD_BUFFER_BYTES: usize = 64 << 10;
/// Delay before retrying a failed scan of the outbox.
const SCAN_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The [`ShardTime`] at which a dispatcher is created. This leaves room to backdate the entries of previous owners.
const START_TIME: Duration = Duration::from_secs(365 * 24 * 3600);

/// Delivers the outbox entries of a shard. Only the current owner of the shard runs a dispatcher.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    engine: DeliveryEngine,
    rows: Arc<ShardStore>,
    routes: Arc<OutboxRoutes>,
    channel: Channel,
    lanes: Mutex<Lanes>,
    /// Wakes the dispatch loop when a delivery lane changes, since the next delivery may now be due sooner.
    changed: Notify,
    /// Like `changed`, but for [`SupervisedSource::wait_for_work`].
    may_have_work: Notify,
    claims: KnownClaims,
    deadlines: DeadlineWatch,
    awaited: AwaitedMethods,
    slow_keys: SlowKeys,
    commands: CommandQueue<(DeliverySelector, Action)>,
    /// Number of operator commands and deletions that have modified the outbox.
    commands_executed: AtomicU64,
    /// Revision of the store that the lanes were last filled from, or `None` before the first scan.
    scanned_revision: Mutex<Option<u64>>,
    /// Revision of the store at the last activation or scan. A later one may lack some recorded attempts.
    trusted_revision: AtomicU64,
    started: Instant,
    /// Time of the last activation, according to both the monotonic clock and the cluster clock.
    activated: Mutex<(Instant, Timestamp)>,
}

/// Outbox entries that belong to an in-flight commit.
///
/// The entries are handed to their lanes on drop, so they are accounted for even if the commit is cancelled.
pub(crate) struct StagedEntries<'a> {
    dispatcher: &'a Dispatcher,
    pub(crate) entries: Vec<Arc<OutboxEntry>>,
    /// Whether the store confirmed that the entries were written.
    pub(crate) is_saved: bool,
}

/// Starts the dispatcher of an instance, if that has an outbox and durable entities.
pub fn start_dispatcher(inputs: &mut FactoryInputs) -> Option<Arc<dyn OutboxBacklog>> {
    Some(Dispatcher::of(inputs)?)
}

impl OutboxBacklog for Dispatcher {
    fn check_backlog(&self, method: &str) -> Result<(), Status> {
        let limit = self.engine.policy.max_backlog;
        let receiver = self.routes.methods.module_of(method);
        if self.lanes.lock().pending(receiver) < limit {
            return Ok(());
        }
        let shard = self.engine.context.module();
        Err(Status::resource_exhausted(format!(
            "outbox backlog is full: `{shard}` has {limit} pending calls to `{receiver}` (`delivery.max_backlog`); \
             run `outpost job list` for details"
        )))
    }
}

impl Dispatcher {
    /// Returns the instance's dispatcher, starting it on first use.
    ///
    /// Returns `None` if the module does not deliver outbox entries.
    pub(crate) fn of(inputs: &mut FactoryInputs) -> Option<Arc<Self>> {
        if let Some(dispatcher) = inputs.extensions.get::<Arc<Self>>() {
            return Some(Arc::clone(dispatcher));
        }
        let routes: Arc<OutboxRoutes> = inputs.context.shared.get()?;
        let hashes = inputs.context.range().size() as usize;
        let concurrency = MIN_SHARD_CONCURRENCY.max(MAX_CONCURRENCY * hashes / HashRange::ALL.size() as usize);
        let buffer_bytes = MIN_SHARD_BUFFER_BYTES.max(MAX_BUFFER_BYTES / HashRange::ALL.size() as usize * hashes);
        let dispatcher = Arc::new(Self {
            rows: inputs.rows.clone()?,
            engine: DeliveryEngine::of(&inputs.context),
            channel: Channel::of_module(Arc::clone(&routes.sender), Arc::clone(&inputs.table)).for_outbox(),
            lanes: Mutex::new(Lanes::new(concurrency, buffer_bytes)),
            routes,
            changed: Notify::new(),
            may_have_work: Notify::new(),
            claims: KnownClaims::default(),
            deadlines: DeadlineWatch::default(),
            awaited: AwaitedMethods::default(),
            slow_keys: SlowKeys::default(),
            commands: CommandQueue::default(),
            commands_executed: AtomicU64::new(0),
            scanned_revision: Mutex::default(),
            trusted_revision: AtomicU64::new(0),
            started: Instant::now(),
            activated: Mutex::new((Instant::now(), Timestamp::MIN)),
        });
        dispatcher.engine.supervise("outbox", Arc::clone(&dispatcher));
        inputs.extensions.insert(Arc::clone(&dispatcher));
        Some(dispatcher)
    }

    fn module(&self) -> &str {
        self.engine.context.module().module()
    }

    /// Returns a number that changes whenever the entries held in memory may no longer match the store.
    fn revision(&self) -> u64 {
        self.commands_executed.load(Relaxed) + self.rows.node.revision()
    }

    /// Returns the monotonic time, including any time that tests have skipped.
    fn shard_time(&self) -> ShardTime {
        START_TIME + self.started.elapsed() + self.engine.context.clock.advanced()
    }

    /// Applies `change` to the delivery lanes and wakes the dispatch loop.
    fn update(&self, change: impl FnOnce(&mut Lanes, ShardTime)) {
        change(&mut self.lanes.lock(), self.shard_time());
        self.changed.notify_one();
        self.may_have_work.notify_one();
    }

    /// Prepares the dispatcher for an instance that has raised its fence and may use the given sequence numbers.
    ///
    /// Entries left by previous owners are picked up in the background, so a backlog doesn't delay the activation.
    pub(crate) fn activate(&self, numbers: Range<i64>) {
        *self.activated.lock() = (Instant::now(), self.engine.now());
        self.trusted_revision.store(self.rows.node.revision(), Relaxed);
        self.lanes.lock().use_numbers(numbers);
        *self.scanned_revision.lock() = None;
    }

    /// Discards the buffered entries and reads the outbox again, after entries were deleted from the store.
    pub(crate) fn rescan(&self) {
        *self.scanned_revision.lock() = None;
        self.commands_executed.fetch_add(1, Relaxed);
        self.update(Lanes::invalidate);
    }

    /// Returns `true` if the store may contain entries that the lanes don't know about.
    ///
    /// Those are left by a previous owner, or reappear when the store loses the commit that delivered them (INV-13).
    fn needs_scan(&self) -> bool {
        let Some(scanned) = *self.scanned_revision.lock() else { return true };
        scanned != self.rows.node.revision() && !probes::is_broken(SafetyRule::OutboxIsReadAfterFailover)
    }

    async fn scan_buckets(&self) -> Result<(), StoreError> {
        let revision = self.rows.node.revision();
        if self.trusted_revision.swap(revision, Relaxed) != revision {
            self.lanes.lock().distrust_history();
        }
        let below = self.lanes.lock().summary_limit();
        let mut buckets = Vec::new();
        if self.rows.node.has_entries(self.module()).await? {
            // Claims come first, so that a call that ends in the meantime is either followed or counted as a reply.
            self.refresh_claims().await?;
            buckets = self.rows.node.database.scan_buckets(self.module(), self.engine.context.range(), below).await?;
        }
        self.update(|lanes, now| lanes.apply_summary(&buckets, now, self.engine.now()));
        if !buckets.is_empty() {
            self.deadlines.add(Timestamp::MIN);
        }
        *self.scanned_revision.lock() = Some(revision);
        Ok(())
    }

    /// Records that an attempt was cut short by something other than its method or its timeout.
    fn record_interruption(&self, entry: &OutboxEntry, cause: &str) {
        let module = self.engine.context.module();
        let key = Key::new(&entry.key);
        tracing::warn!(%module, method = entry.id.method, ?key, cause, "delivery attempt was interrupted");
        self.lanes.lock().count_interruption(&entry.id);
    }

    /// Converts an entity's outgoing calls into outbox entries, which are committed together with the entity's state
    /// change.
    pub(crate) fn stage(&self, key: &Key, calls: Vec<Call>) -> StagedEntries<'_> {
        let sent_at = self.engine.now();
        let hash = key.key_hash();
        let mut staged = StagedEntries { dispatcher: self, entries: Vec::new(), is_saved: false };
        for call in calls {
            let schedule = call.options.schedule(sent_at);
            let receiver = self.routes.lane(&call).to_owned();
            let stream = self.routes.stream(key, &call, schedule.deadline);
            let Call { method, request, trace, options, .. } = call;
            let transactional_since =
                options.reply_to.and_then(|_| self.routes.methods.transactional_since(&self.channel, &method));
            let id = DeliveryId {
                module: self.module().to_owned(),
                hash: hash.into(),
                number: self.lanes.lock().begin_save(&receiver, hash),
                receiver,
                stream,
                nonce: rand::random(),
                method,
                reply_to: options.reply_to.unwrap_or_default().to_owned(),
                sender_identity: options.sender_identity,
                ..DeliveryId::default()
            };
            staged.entries.push(Arc::new(OutboxEntry {
                id,
                key: key.as_bytes().to_vec(),
                sent_at,
                request,
                trace,
                transactional_since,
                not_before: schedule.not_before,
                ..OutboxEntry::default()
            }));
        }
        if self.lanes.lock().is_low_on_numbers() {
            self.engine.context.tasks.renew("it needs a new block of outbox sequence numbers");
        }
        staged
    }

    /// Runs the dispatch loop, spawning batches and page reads as they become due. Never returns.
    async fn dispatch(self: &Arc<Self>) {
        let context = &self.engine.context;
        let mut conditions = self.rows.node.condition();
        loop {
            // Start nothing until we know what is in the store, or new entries could overtake older ones.
            if self.needs_scan() {
                // The node's health probe already reports store failures.
                if self.scan_buckets().await.is_err() {
                    sleep(SCAN_RETRY_DELAY).await;
                }
                continue;
            }
            let now = self.shard_time();
            let work = self.lanes.lock().begin(now);
            if let Some((permit, work)) = work {
                let dispatcher = Arc::clone(self);
                self.engine.spawn(match work {
                    LaneWork::Read(cursor) => PageRead { dispatcher, permit, cursor, page: None }.run().boxed(),
                    LaneWork::Batch(entries) => DeliveryBatch::new(dispatcher, permit, entries).run().boxed(),
                });
                continue;
            }
            let next = self.lanes.lock().next();
            tokio::select! {
                () = self.changed.notified() => {}
                _ = conditions.changed() => {}
                Some(()) = OptionFuture::from(next.map(|next| context.clock.sleep(next.saturating_sub(now)))) => {}
            }
        }
    }
}

#[async_trait::async_trait]
impl SupervisedSource for Dispatcher {
    async fn deliver(self: Arc<Self>) {
        tokio::join!(self.dispatch(), self.enforce_deadlines(), self.watch_pauses(), self.watch_claims());
    }

    async fn wait_for_work(&self) {
        if self.backlogs().iter().all(|backlog| backlog.waiting == 0 && backlog.next_attempt_ms.is_none()) {
            self.may_have_work.notified().await;
        }
    }

    async fn change(self: Arc<Self>, selection: DeliverySelector, action: Action) -> CommandResult {
        let database = &self.rows.node.database;
        let filter = EntryFilter {
            module: self.module(),
            range: self.engine.context.range(),
            key: selection.key.as_ref(),
            method: selection.name.as_deref(),
        };
        let changed = match action {
            Action::Retry => database.retry_dead_letters(&filter).await,
            Action::RetryPending => database.retry_failed_entries(&filter).await,
            Action::Discard => database.discard_dead_letters(&filter).await,
            Action::DiscardPending => self.discard(&filter).await,
        };
        // Invalidate the buffered entries even on error, since the command may have been partially applied.
        self.update(Lanes::invalidate);
        self.commands_executed.fetch_add(1, Relaxed);
        self.scan_buckets().await.and(changed).map_err(|error| CommandError::Failed(error.to_string()))
    }
}

impl DeliverySource for Dispatcher {
    fn kind(&self) -> DeliveryKind {
        DeliveryKind::Call
    }

    fn backlogs(&self) -> Vec<Backlog> {
        let needs_scan = self.needs_scan();
        let mut backlogs = self.lanes.lock().describe(self.shard_time(), self.engine.now());
        // Ending an expired call is due even if its lane is full.
        if self.needs_deadline_search(self.shard_time()) {
            for backlog in backlogs.iter_mut().filter(|backlog| backlog.next_attempt_ms.is_some()) {
                backlog.next_attempt_ms = Some(0);
            }
        }
        // The receivers aren't known yet, but the outbox must not look empty.
        if needs_scan {
            backlogs.push(Backlog {
                kind: DeliveryKind::Call.as_str().to_owned(),
                error: "still reading the outbox; the number of pending calls is not known yet".to_owned(),
                next_attempt_ms: Some(0),
                ..Backlog::default()
            });
        }
        backlogs
    }

    fn list(&self, _: &DeliverySelector, _: usize) -> DeliveriesResponse {
        // Outbox entries are listed from the store by `StoreCatalog`.
        DeliveriesResponse::default()
    }

    fn commands(&self) -> &CommandQueue<(DeliverySelector, Action)> {
        &self.commands
    }
}

impl Drop for StagedEntries<'_> {
    fn drop(&mut self) {
        let time = self.dispatcher.engine.now();
        self.dispatcher.update(|lanes, now| {
            for entry in &self.entries {
                lanes.finish_save(entry, self.is_saved, now, time);
            }
        });
        if let Some(deadline) = self.entries.iter().filter_map(|entry| entry.id.deadline()).min() {
            self.dispatcher.deadlines.add(deadline);
        }
    }
}

/// An in-flight read of one page of entries. The permit is released on drop.
struct PageRead {
    dispatcher: Arc<Dispatcher>,
    permit: LanePermit,
    cursor: BucketCursor,
    page: Option<EntryPage>,
}

impl PageRead {
    async fn run(mut self) {
        let revision = self.dispatcher.revision();
        // A stopping node waits for this task, and the store may not be responding.
        let result = tokio::select! {
            result = self.read() => result,
            () = self.dispatcher.engine.context.draining() => return,
        };
        match result {
            // An operator command or a failover happened during the read, so the page may be out of date.
            Ok(_) if revision != self.dispatcher.revision() => {}
            Ok(page) => self.page = Some(page),
            Err(error) => self.dispatcher.lanes.lock().failed(
                &self.permit.lane,
                None,
                &format!("failed to read the outbox: {error}"),
            ),
        }
    }

    async fn read(&self) -> Result<EntryPage, StoreError> {
        let Self { dispatcher, permit, cursor, .. } = self;
        // Resolve any writes with an unknown outcome first, so that none of them can be applied after the page is read.
        dispatcher.rows.settle().await?;
        let request = PageRequest {
            module: dispatcher.module().to_owned(),
            lane: permit.lane.to_string(),
            hash: permit.hash,
            after: cursor.after.clone(),
        };
        let check = dispatcher.claim_check();
        let mut page = dispatcher.rows.node.read_outbox(request).await?;
        dispatcher.follow_claims(&mut page.entries, &check);
        Ok(page)
    }
}

impl Drop for PageRead {
    fn drop(&mut self) {
        let time = self.dispatcher.engine.now();
        self.dispatcher.update(|lanes, now| lanes.finish_read(&self.permit, &self.cursor, self.page.take(), now, time));
    }
}
