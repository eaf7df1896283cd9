//! Delivers the entries that the entities of one shard have sent. Only the shard's owner does.

mod round;

use std::{collections::BTreeMap, future::pending, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use outpost_proto::{
    admin::v1::Backlog,
    id::ModuleName,
    shard::{AsKey as _, Key},
};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::{Broadcast, Context, Restart};
use crate::{
    BoxError,
    call::channel::{Channel, DeclaredCalls},
    host::census::{Selection, Unpark},
    outbox::call::Call,
    store::{
        dialect::Dialect,
        engine::StoreError,
        entry::{Entry, EntryId},
        outbox::EntryFilter,
        shard_store::ShardStore,
    },
    supervision::Problem,
};
use round::{Round, Sender};

/// The longest time until `outpost status` hears of a problem.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The lag from which a backlog is a problem, in milliseconds.
const LATE_MS: u64 = 60_000;
/// The least time between two looks for entries whose [`Written`] was lost.
const SURVEY_INTERVAL: Duration = Duration::from_secs(5);

/// The facts of a module's outbox, which all its instances on a node share.
#[derive(Debug)]
pub(crate) struct OutboxTerms {
    /// The module that sends.
    pub(crate) sender: Arc<DeclaredCalls>,
    /// The module that delivers. It is another one if the sender has tables of its own.
    pub(crate) courier: ModuleName,
    /// The paths of the subscribers of each event.
    pub(crate) subscribers: BTreeMap<String, Vec<String>>,
    /// The kind of the node's store, if it has one.
    pub(crate) dialect: Option<Dialect>,
    pub(crate) max_backlog: u64,
    pub(crate) attempts: u32,
    /// Held by a call that was under way at a crash. So it takes no other such call down with it.
    pub(crate) suspect: tokio::sync::Mutex<()>,
}

impl OutboxTerms {
    fn has_own_tables(&self) -> bool {
        self.sender.module != self.courier
    }
}

/// The live message by which a module with tables of its own tells its courier of a commit. Its key is the courier's name.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Written {
    #[prost(uint32, tag = "1")]
    pub(super) hash: u32,
    #[prost(string, repeated, tag = "2")]
    pub(super) methods: Vec<String>,
}

impl prost::Name for Written {
    const NAME: &str = "Written";
    const PACKAGE: &str = "outpost.outbox";
}

#[derive(Debug)]
pub(crate) struct Courier {
    sender: Arc<Sender>,
    written: Broadcast<Written>,
}

/// The entries of a change whose save is under way. Dropping this hands them to their lanes.
pub(super) struct StagedEntries {
    courier: Arc<Courier>,
    pub(super) entries: Vec<Arc<Entry>>,
    /// Whether the store is known to have them.
    is_saved: bool,
}

impl StagedEntries {
    /// Ends a save that the store has answered.
    pub(super) fn end(mut self, is_saved: bool) {
        self.is_saved = is_saved;
    }
}

impl Courier {
    pub(super) fn start(
        context: Context,
        rows: Arc<ShardStore>,
        terms: Arc<OutboxTerms>,
        channel: Channel,
        written: Broadcast<Written>,
    ) -> Arc<Self> {
        let sender = Arc::new(Sender::new(context, rows, terms, channel.for_saved_calls()));
        let courier = Arc::new(Self { sender, written });
        let supervised = Arc::clone(&courier);
        courier.context().supervise("outbox", Restart::Always, move || Arc::clone(&supervised).run().boxed());
        courier
    }

    fn context(&self) -> &Context {
        &self.sender.context
    }

    /// Finds what earlier owners have left. The shard's fence must be raised.
    pub(super) async fn activate(&self) -> Result<(), StoreError> {
        self.sender.activated();
        self.survey().await
    }

    async fn survey(&self) -> Result<(), StoreError> {
        let Sender { context, rows, .. } = &*self.sender;
        let buckets = rows.node.database.survey(context.module().module(), context.range()).await?;
        self.sender.lanes.lock().surveyed(&buckets, self.sender.tick());
        self.sender.changed.notify_one();
        Ok(())
    }

    /// Checks that the backlog of a method has room for an entry.
    pub(super) fn check_room(&self, method: &str) -> Result<(), Status> {
        let most = self.sender.terms.max_backlog;
        if self.sender.lanes.lock().waiting(method) < most {
            return Ok(());
        }
        let shard = self.context().module();
        Err(Status::resource_exhausted(format!(
            "{most} calls of `{shard}` wait for {method} (`outbox.max_backlog`); see `outpost topics`"
        )))
    }

    /// Turns the calls of an entity into entries, for the save of its change.
    pub(super) fn stage(self: &Arc<Self>, key: &Key, calls: Vec<Call>) -> StagedEntries {
        let at_ms = self.context().clock.now().0.cast_signed();
        let mut lanes = self.sender.lanes.lock();
        let entry = |Call { method, request, trace, .. }| {
            let id = EntryId {
                module: self.context().module().module().to_owned(),
                number: lanes.save_begins(&method, key.key_hash()),
                method,
                key: key.as_bytes().to_vec(),
                nonce: rand::random(),
            };
            Arc::new(Entry { id, at_ms, request, trace, ..Entry::default() })
        };
        StagedEntries { courier: Arc::clone(self), entries: calls.into_iter().map(entry).collect(), is_saved: false }
    }

    pub(super) fn backlogs(&self) -> Vec<Backlog> {
        self.sender.lanes.lock().describe(self.context().clock.now().0)
    }

    /// Carries an operator's order out, and returns the number of changed entries.
    pub(super) async fn unpark(&self, selection: &Selection, action: Unpark) -> Result<u64, StoreError> {
        let Sender { context, rows, .. } = &*self.sender;
        let database = &rows.node.database;
        let filter = EntryFilter {
            module: context.module().module(),
            range: context.range(),
            key: selection.key.as_ref(),
            method: selection.name.as_deref(),
        };
        let changed = match action {
            Unpark::Retry => database.retry_entries(&filter).await,
            Unpark::Cancel => database.skip_entries(&filter).await,
            Unpark::Discard => database.discard_entries(&filter).await,
        };
        // An error may have come after a part of the work.
        self.survey().await?;
        self.report();
        changed
    }

    /// Delivers entries, until the shard begins to move or to stop.
    async fn run(self: Arc<Self>) -> Result<(), BoxError> {
        tokio::select! {
            () = self.begin_visits() => {}
            () = self.report_for_ever() => {}
            () = self.follow_own_tables() => {}
        }
        Ok(())
    }

    /// Never returns.
    async fn begin_visits(&self) {
        let tasks = &self.context().tasks;
        loop {
            let now = self.sender.tick();
            let visit = self.sender.lanes.lock().begin(now);
            if let Some(visit) = visit {
                // A task of its own lets no receiver hold up another. A move waits for it, so that its reports are saved.
                let round = Round::new(Arc::clone(&self.sender), visit);
                tasks.finish("a delivery", tasks.gate().part(), tasks.own_context(), round.run().boxed());
                continue;
            }
            let next = self.sender.lanes.lock().next();
            let Some(next) = next else {
                self.sender.changed.notified().await;
                continue;
            };
            tokio::select! {
                () = self.sender.changed.notified() => {}
                () = self.context().clock.sleep(next.saturating_sub(now)) => {}
            }
        }
    }

    /// Hears of the entries that a module writes in its own transactions. Never returns.
    async fn follow_own_tables(&self) {
        if !self.sender.terms.has_own_tables() {
            return pending().await;
        }
        let mut commits = self.written.subscribe(self.context().module().as_str()).await;
        loop {
            let began = Instant::now();
            // The node's own probe reports a store that fails.
            let _ = self.survey().await;
            // The survey of a long backlog must leave the database time for other work.
            let pause = SURVEY_INTERVAL.max(began.elapsed() * 20);
            let follow = async {
                while let Ok(written) = commits.recv().await {
                    let now_ms = self.context().clock.now().0;
                    for method in &written.methods {
                        self.sender.lanes.lock().written(method, written.hash as u16, now_ms, self.sender.tick());
                    }
                    self.sender.changed.notify_one();
                }
            };
            // A gap ends the pause early.
            let _ = timeout(pause, follow).await;
        }
    }

    /// Keeps `outpost status` up to date. Never returns.
    async fn report_for_ever(&self) {
        loop {
            self.report();
            sleep(REPORT_INTERVAL).await;
        }
    }

    fn report(&self) {
        let supervisor = self.context().tasks.supervisor();
        let shard = self.context().module();
        let backlogs = self.backlogs();
        let parked = backlogs.iter().find(|backlog| backlog.parked > 0).map(|Backlog { method, .. }| {
            format!("calls of {method} are parked; see `outpost topics {} --failed`", shard.module())
        });
        let is_late =
            |backlog: &&Backlog| backlog.lag_ms > Some(LATE_MS) || backlog.waiting > self.sender.terms.max_backlog / 2;
        let late = backlogs.iter().find(is_late).map(|Backlog { method, error, .. }| {
            let error = if error.is_empty() { "it is slow" } else { error };
            format!("calls of {method} pile up (see `outpost topics`): {error}")
        });
        for (problem, text) in [(Problem::ParkedCalls, parked), (Problem::Backlog, late)] {
            match text {
                Some(text) => supervisor.problem_begins(problem, shard, &text),
                None => supervisor.problem_ends(problem, shard),
            }
        }
    }
}

impl Drop for StagedEntries {
    fn drop(&mut self) {
        let Sender { lanes, changed, .. } = &*self.courier.sender;
        let mut lanes = lanes.lock();
        for entry in self.entries.drain(..) {
            lanes.save_ends(entry, self.is_saved, self.courier.sender.tick());
        }
        changed.notify_one();
    }
}
