//! Fires the reminders of a shard. A firing is a call like any other: it passes the gate, the budget and the layers.
//!
//! ```text
//! due ─▶ the entity saves the attempt ─▶ the call ─┬─ its commit ends the firing
//!                                                  └─ otherwise the entity saves the error
//! ```
//!
//! **Invariant:** an attempt is saved before its method runs. So the next owner knows which reminders were running during a
//! crash, and a reminder crashes at most two processes. A checkpoint for each attempt would be too expensive. So in a
//! checkpointed module, each reminder that was due at a crash counts as running, and only its attempts wait for a checkpoint.

mod firing;
mod paging;
pub(crate) mod reminder;
pub(crate) mod schedule;

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use outpost_proto::{
    admin::v1::{Backlog, DeliveriesResponse, change_deliveries_request::Action},
    delivery::DeliveryKind,
    id::Timestamp,
    shard::Key,
};
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep_until, timeout},
};

use super::{attempt::Engine, source::Source};
use crate::{
    context::error::CallError,
    host::{
        deliveries::{DeliverySource, Selection},
        inbox::{Inbox, OrderError, OrderResult},
    },
    module::Context,
    store::shard_store::ShardStore,
};
use firing::Firing;
use reminder::SavedReminder;
use schedule::Schedule;

/// The maximum number of firings of one shard at a time. So one slow method delays no other entity.
const MAX_FIRINGS: usize = 32;
/// The maximum number of entities that an operator's order changes at a time.
const MAX_CHANGES: usize = 8;
/// The longest sleep, since the wall clock may jump meanwhile.
const MAX_SLEEP: Duration = Duration::from_secs(1);
/// The time by which firings may run ahead of their rate limit. Timers are not finer than that.
const SLACK: Duration = Duration::from_millis(10);

/// A change of the reminders of one entity. Returns the number of reminders that it has found.
pub(crate) type Edit<'a> = Box<dyn FnOnce(&mut Vec<SavedReminder>) -> u64 + Send + 'a>;

/// The entities that hold the reminders.
#[async_trait::async_trait]
pub(crate) trait ReminderOwner: Send + Sync {
    /// Changes the reminders of an entity between two calls, commits them, and updates the schedule. The caller must be inside
    /// the gate.
    async fn edit(&self, key: &Key, edit: Edit<'_>) -> Result<u64, CallError>;

    /// Reports stored reminders that can't be decoded.
    fn report_damage(&self, key: &Key, error: &prost::DecodeError);
}

/// A rate limit for firings: the virtual scheduling algorithm of ITU-T I.371.
#[derive(Debug)]
struct RateLimit {
    interval: Duration,
    next: Mutex<Instant>,
}

impl RateLimit {
    async fn wait(&self) {
        let now = Instant::now();
        let turn = {
            let mut next = self.next.lock();
            *next = now.max(*next) + self.interval;
            *next - self.interval
        };
        if turn > now + SLACK {
            sleep_until(turn - SLACK).await;
        }
    }
}

/// The reminders of one shard.
pub(crate) struct Reminders {
    engine: Engine,
    schedule: Arc<Schedule>,
    owner: Arc<dyn ReminderOwner>,
    /// The rows of a durable shard. They have the reminders of the entities that are not in memory.
    rows: Option<Arc<ShardStore>>,
    /// Shared by all shards of the module on this node.
    rate: Arc<RateLimit>,
    is_checkpointed: bool,
    /// The time at which the factory ran, in milliseconds since 1970.
    began: Timestamp,
    orders: Inbox<(Selection, Action)>,
}

debug_fields!(Reminders { schedule });

impl Reminders {
    /// Fires reminders whenever the instance serves, at most `per_second` for the module on this node.
    pub(crate) fn start(
        context: &Context,
        schedule: Arc<Schedule>,
        owner: Arc<dyn ReminderOwner>,
        rows: Option<Arc<ShardStore>>,
        per_second: u32,
        is_checkpointed: bool,
    ) {
        let engine = Engine::of(context);
        let interval = Duration::from_secs(1) / per_second;
        let rate = context.shared.get_or_insert_with(|| RateLimit { interval, next: Mutex::new(Instant::now()) });
        if rows.is_some() {
            schedule.set_paged_until(Timestamp::MIN);
        }
        let began = engine.now();
        let orders = Inbox::default();
        let reminders = Self { engine: engine.clone(), schedule, owner, rows, rate, is_checkpointed, began, orders };
        engine.supervise("reminders", Arc::new(reminders));
    }

    /// Starts a task for each reminder that comes due, up to [`MAX_FIRINGS`] at a time.
    async fn fire_when_due(self: Arc<Self>) {
        let permits = Arc::new(Semaphore::new(MAX_FIRINGS));
        while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
            let firing = Arc::clone(&self).next_due().await;
            let work = async move {
                firing.fire().await;
                drop(permit);
            };
            drop(self.engine.context.tasks.finish_inside("a reminder", work.boxed()));
        }
    }

    /// Waits for the next reminder that is due by a trusted clock. Cancel safe.
    async fn next_due(self: Arc<Self>) -> Firing {
        let clock = &self.engine.context.clock;
        loop {
            let now = clock.until_trusted().await;
            match self.schedule.next() {
                None => self.schedule.changed.notified().await,
                Some(at) if at <= now => {
                    self.rate.wait().await;
                    if let Some((key, alarm)) = clock.trusted().and_then(|now| self.schedule.take_due(now)) {
                        return Firing::new(Arc::clone(&self), key, alarm);
                    }
                }
                Some(at) => tokio::select! {
                    () = self.schedule.changed.notified() => {}
                    _ = timeout(MAX_SLEEP, clock.reaches(at)) => {}
                },
            }
        }
    }

    /// Retries or discards the selected firings of one entity.
    async fn change_key(self: Arc<Self>, key: Key, selection: Selection, action: Action) -> OrderResult {
        let now = self.engine.now();
        let edit = Box::new(|reminders: &mut Vec<SavedReminder>| {
            let mut count = 0;
            reminders.retain_mut(|reminder| {
                let is_pending = reminder.due() <= now || reminder.attempts.is_some();
                if !is_pending || !reminder.matches(&key, &selection) {
                    return true;
                }
                count += 1;
                reminder.attempts = None;
                action == Action::Retry || self.skip_firing(reminder, now)
            });
            count
        });
        self.owner.edit(&key, edit).await.map_err(|error| OrderError::Failed(format!("entity {key:?}: {error}")))
    }

    /// Moves a periodic reminder past a discarded firing. Returns `false` if the reminder can never fire again.
    fn skip_firing(&self, reminder: &mut SavedReminder, now: Timestamp) -> bool {
        if reminder.next_period(now).is_none() || self.engine.context.channel().lacks(&reminder.method) {
            return false;
        }
        reminder.due() > now || reminder.advance(now)
    }
}

#[async_trait::async_trait]
impl Source for Reminders {
    async fn deliver(self: Arc<Self>) {
        let fire = Arc::clone(&self).fire_when_due();
        match &self.rows {
            Some(rows) => drop(tokio::join!(fire, self.read_pages(rows))),
            None => fire.await,
        }
    }

    /// Stops at the first entity that can't be changed.
    async fn change(self: Arc<Self>, selection: Selection, action: Action) -> OrderResult {
        let mut changes = Vec::new();
        for key in self.schedule.troubled_keys(&selection) {
            changes.push(Arc::clone(&self).change_key(key, selection.clone(), action).boxed());
        }
        let tasks = self.engine.context.tasks.clone();
        let counts = stream::iter(changes).map(move |change| tasks.finish_order(change)).boxed();
        Ok(counts.buffer_unordered(MAX_CHANGES).try_collect::<Vec<u64>>().await?.into_iter().sum())
    }
}

impl DeliverySource for Reminders {
    fn kind(&self) -> DeliveryKind {
        DeliveryKind::Reminder
    }

    fn backlogs(&self) -> Vec<Backlog> {
        self.schedule.backlog(self.engine.now()).into_iter().collect()
    }

    fn list(&self, selection: &Selection, limit: usize) -> DeliveriesResponse {
        // The schedule of a durable shard has all dead letters, but only the store has all other reminders.
        if self.rows.is_some() && !selection.only_dead_letters {
            return DeliveriesResponse::default();
        }
        self.schedule.list(selection, limit)
    }

    fn orders(&self) -> &Inbox<(Selection, Action)> {
        &self.orders
    }
}
