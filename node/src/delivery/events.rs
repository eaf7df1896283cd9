//! Delivers the events and one-way calls that the entities of one shard have committed to the outbox.

mod batch;
mod lanes;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_proto::{
    admin::v1::{Backlog, DeliveriesResponse, change_deliveries_request::Action},
    delivery::DeliveryKind,
    id::Timestamp,
    shard::{AsKey as _, HashRange, Key},
};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};
use tonic::Status;

use super::{attempt::Engine, call::Call, routes::Routes, source::Source};
use crate::{
    call::channel::Channel,
    host::{
        deliveries::{DeliverySource, Selection},
        inbox::{Inbox, OrderError, OrderResult},
    },
    module::{Broadcast, Supply},
    store::{
        engine::StoreError,
        entry::{Entry, EntryId},
        outbox::{EntryFilter, EntryPage},
        shard_store::ShardStore,
    },
};
use batch::Batch;
use lanes::{Cursor, Lanes, Permit, Tick, Work};

/// The calls that a module makes to one receiver at a time. Each shard has its share, and at least [`MIN_WIDTH`].
const WIDTH: usize = 256;
const MIN_WIDTH: usize = 16;
/// The bytes of entries that a module keeps in memory for one receiver. Each shard has its share, and at least [`MIN_ROOM`].
const ROOM: usize = 4 << 20;
const MIN_ROOM: usize = 64 << 10;
/// The minimum time between two searches for entries whose [`Written`] was lost.
const SURVEY_INTERVAL: Duration = Duration::from_secs(5);

/// The broadcast by which a module with its own tables notifies its companion of a commit. Its key is the companion's name.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Written {
    #[prost(uint32, tag = "1")]
    pub(crate) hash: u32,
    #[prost(string, repeated, tag = "2")]
    pub(crate) receivers: Vec<String>,
}

impl prost::Name for Written {
    const NAME: &str = "Written";
    const PACKAGE: &str = "outpost.outbox";
}

/// The outbox of one shard. Only the shard's owner delivers its entries.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    engine: Engine,
    rows: Arc<ShardStore>,
    routes: Arc<Routes>,
    channel: Channel,
    lanes: Mutex<Lanes>,
    /// Notified when work may be due sooner.
    changed: Notify,
    written: Broadcast<Written>,
    orders: Inbox<(Selection, Action)>,
    /// The number of operators' orders so far. Each makes the entries that are in memory stale.
    revision: AtomicU64,
    began: Instant,
    /// The time of the last activation, by the monotonic clock and by the cluster's.
    activated: Mutex<(Instant, Timestamp)>,
}

/// The entries of a change whose save is in progress. Dropping this hands them to their lanes.
pub(crate) struct StagedEntries<'a> {
    dispatcher: &'a Dispatcher,
    pub(crate) entries: Vec<Arc<Entry>>,
    /// Whether the store is known to have them.
    pub(crate) is_saved: bool,
}

impl Dispatcher {
    /// Returns the dispatcher of an instance, if its module delivers entries. The first call starts it.
    pub(crate) fn of(supply: &mut Supply) -> Option<Arc<Self>> {
        if let Some(dispatcher) = supply.extensions.get::<Arc<Self>>() {
            return Some(Arc::clone(dispatcher));
        }
        let routes: Arc<Routes> = supply.context.shared.get()?;
        let hashes = supply.context.range().size() as usize;
        let width = MIN_WIDTH.max(WIDTH * hashes / HashRange::ALL.size() as usize);
        let room = MIN_ROOM.max(ROOM / HashRange::ALL.size() as usize * hashes);
        let dispatcher = Arc::new(Self {
            rows: supply.rows.clone()?,
            engine: Engine::of(&supply.context),
            channel: Channel::of_module(Arc::clone(&routes.sender), Arc::clone(&supply.table)).for_saved_calls(),
            lanes: Mutex::new(if routes.has_own_tables() { Lanes::of_others(width) } else { Lanes::new(width, room) }),
            routes,
            changed: Notify::new(),
            written: Broadcast::of(&supply.topics),
            orders: Inbox::default(),
            revision: AtomicU64::new(0),
            began: Instant::now(),
            activated: Mutex::new((Instant::now(), Timestamp::MIN)),
        });
        dispatcher.engine.supervise("outbox", Arc::clone(&dispatcher));
        supply.extensions.insert(Arc::clone(&dispatcher));
        Some(dispatcher)
    }

    fn module(&self) -> &str {
        self.engine.context.module().module()
    }

    fn revision(&self) -> u64 {
        self.revision.load(Relaxed)
    }

    fn tick(&self) -> Tick {
        self.began.elapsed() + self.engine.context.clock.turned()
    }

    /// Changes the lanes, and wakes the task that starts their work.
    fn update(&self, change: impl FnOnce(&mut Lanes, Tick)) {
        change(&mut self.lanes.lock(), self.tick());
        self.changed.notify_one();
    }

    /// Finds what earlier owners have left. The shard's fence must be raised.
    pub(crate) async fn activate(&self) -> Result<(), StoreError> {
        *self.activated.lock() = (Instant::now(), self.engine.now());
        self.survey().await
    }

    async fn survey(&self) -> Result<(), StoreError> {
        let buckets = self.rows.node.database.survey(self.module(), self.engine.context.range()).await?;
        self.update(|lanes, now| lanes.surveyed(&buckets, now));
        Ok(())
    }

    /// Checks that the backlog of a method's module has room for an entry.
    pub(crate) fn check_room(&self, method: &str) -> Result<(), Status> {
        let limit = self.engine.policy.max_backlog;
        let receiver = self.routes.module_of(method);
        if self.lanes.lock().waiting(receiver) < limit {
            return Ok(());
        }
        let shard = self.engine.context.module();
        Err(Status::resource_exhausted(format!(
            "{limit} calls of `{shard}` are waiting for `{receiver}` (`delivery.max_backlog`); see `outpost delivery list`"
        )))
    }

    /// Turns the calls of an entity into entries, for the save of its change.
    pub(crate) fn stage(&self, key: &Key, calls: Vec<Call>) -> StagedEntries<'_> {
        let sent_at = self.engine.now();
        let hash = key.key_hash();
        let mut staged = StagedEntries { dispatcher: self, entries: Vec::new(), is_saved: false };
        for call in calls {
            let receiver = self.routes.module_of(&call.method).to_owned();
            let stream = self.routes.stream(key, &call);
            let number = self.lanes.lock().save_begins(&receiver, hash);
            let Call { method, request, trace, .. } = call;
            let module = self.module().to_owned();
            let id = EntryId { module, hash: hash.into(), receiver, stream, number, nonce: rand::random(), method };
            let key = key.as_bytes().to_vec();
            staged.entries.push(Arc::new(Entry { id, key, sent_at, request, trace, ..Entry::default() }));
        }
        staged
    }

    /// Starts the work that is due. Never returns.
    async fn dispatch(self: &Arc<Self>) {
        let context = &self.engine.context;
        loop {
            let now = self.tick();
            let work = self.lanes.lock().begin(now);
            if let Some((permit, work)) = work {
                let dispatcher = Arc::clone(self);
                let work = match work {
                    Work::Read(cursor) => PageRead { dispatcher, permit, cursor, page: None }.run().boxed(),
                    Work::Batch(entries) => Batch::new(dispatcher, permit, entries).run().boxed(),
                };
                // A move waits for this task, so that its results are saved.
                drop(context.tasks.finish_inside("a delivery", work));
                continue;
            }
            let next = self.lanes.lock().next();
            let Some(next) = next else {
                self.changed.notified().await;
                continue;
            };
            tokio::select! {
                () = self.changed.notified() => {}
                () = context.clock.sleep(next.saturating_sub(now)) => {}
            }
        }
    }

    /// Finds the entries that a module writes in its own transactions. Never returns.
    async fn follow_own_tables(&self) {
        let mut commits = self.written.subscribe(self.engine.context.module().as_str()).await;
        loop {
            let began = Instant::now();
            // The node's own probe reports a store that fails.
            let _ = self.survey().await;
            // The survey of a long backlog must leave the database time for other work.
            let interval = SURVEY_INTERVAL.max(began.elapsed() * 20);
            let follow = async {
                while let Ok(written) = commits.recv().await {
                    for receiver in &written.receivers {
                        self.update(|lanes, now| lanes.written(receiver, written.hash as u16, self.engine.now(), now));
                    }
                }
            };
            // A gap ends the interval early.
            let _ = timeout(interval, follow).await;
        }
    }
}

#[async_trait::async_trait]
impl Source for Dispatcher {
    async fn deliver(self: Arc<Self>) {
        if self.routes.has_own_tables() {
            tokio::join!(self.dispatch(), self.follow_own_tables());
        } else {
            self.dispatch().await;
        }
    }

    async fn change(self: Arc<Self>, selection: Selection, action: Action) -> OrderResult {
        let database = &self.rows.node.database;
        let filter = EntryFilter {
            module: self.module(),
            range: self.engine.context.range(),
            key: selection.key.as_ref(),
            method: selection.name.as_deref(),
        };
        let changed = match action {
            Action::Retry => database.retry_dead_letters(&filter).await,
            Action::Discard => database.discard_dead_letters(&filter).await,
            Action::DiscardPending => database.discard_entries(&filter, self.engine.now()).await,
        };
        // An error may have come after a part of the work.
        self.update(Lanes::forget);
        self.revision.fetch_add(1, Relaxed);
        self.survey().await.and(changed).map_err(|error| OrderError::Failed(error.to_string()))
    }
}

impl DeliverySource for Dispatcher {
    fn kind(&self) -> DeliveryKind {
        DeliveryKind::Call
    }

    fn backlogs(&self) -> Vec<Backlog> {
        self.lanes.lock().describe(self.tick(), self.engine.now())
    }

    fn list(&self, _: &Selection, _: usize) -> DeliveriesResponse {
        DeliveriesResponse::default()
    }

    fn orders(&self) -> &Inbox<(Selection, Action)> {
        &self.orders
    }
}

impl Drop for StagedEntries<'_> {
    fn drop(&mut self) {
        self.dispatcher.update(|lanes, now| {
            for entry in self.entries.drain(..) {
                lanes.save_ends(entry, self.is_saved, now);
            }
        });
    }
}

/// The read of a page. Dropping this ends it.
struct PageRead {
    dispatcher: Arc<Dispatcher>,
    permit: Permit,
    cursor: Cursor,
    page: Option<EntryPage>,
}

impl PageRead {
    async fn run(mut self) {
        let revision = self.dispatcher.revision();
        match self.read().await {
            Ok(_) if revision != self.dispatcher.revision() => {}
            Ok(page) => self.page = Some(page),
            Err(error) => {
                self.dispatcher.lanes.lock().failed(&self.permit.receiver, &format!("the store fails: {error}"))
            }
        }
    }

    async fn read(&self) -> Result<EntryPage, StoreError> {
        let Self { dispatcher, permit, cursor, .. } = self;
        dispatcher.rows.settle().await?;
        dispatcher.rows.node.database.entries(dispatcher.module(), &permit.receiver, permit.hash, &cursor.after).await
    }
}

impl Drop for PageRead {
    fn drop(&mut self) {
        let time = self.dispatcher.engine.now();
        self.dispatcher.update(|lanes, now| lanes.read_ends(&self.permit, &self.cursor, self.page.take(), now, time));
    }
}
