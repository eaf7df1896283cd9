//! Fires the reminders of a shard.
//!
//! A reminder is delivered as a regular call, so it passes through the module's gate, budget and layers.
//!
//! ```text
//! due ─▶ persist the attempt ─▶ call the method ─┬─ success: its commit completes the firing
//!                                                └─ failure: persist the error in the entity
//! ```
//!
//! **Invariant:** an attempt is persisted before its method runs. This lets the next owner see which reminders were
//! running at the time of a crash, so that a reminder can crash at most two processes.

mod firing;
mod paging;
pub mod reminder;
pub(crate) mod schedule;

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use outpost_call::{
    context::error::CallError,
    host::{
        deliveries::{DeliverySelector, DeliverySource},
        inbox::{CommandError, CommandQueue, CommandResult},
    },
};
use outpost_core::debug_fields;
use outpost_jobs::delivery::{engine::DeliveryEngine, source::SupervisedSource};
use outpost_module::Context;
use outpost_proto::{
    admin::v1::{Backlog, DeliveriesResponse, change_deliveries_request::Action},
    delivery::{ALL_DELIVERIES, DeliveryKind},
    id::Timestamp,
    shard::Key,
};
use outpost_store::shard_store::ShardStore;
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep_until},
};

use firing::Firing;
use reminder::SavedReminder;
use schedule::Schedule;

/// Maximum number of reminders that a shard fires concurrently. Firing concurrently keeps a slow method from delaying
/// other entities.
const MAX_CONCURRENT_FIRINGS: usize = 32;
/// Maximum number of entities that an operator command updates concurrently.
const MAX_CONCURRENT_UPDATES: usize = 8;
/// How far firings are allowed to run ahead of the rate limit, to compensate for limited timer resolution.
const SLACK: Duration = Duration::from_millis(10);

/// A closure that modifies an entity's reminders and returns the number of reminders affected.
pub(crate) type ReminderEdit<'a> = Box<dyn FnOnce(&mut Vec<SavedReminder>) -> u64 + Send + 'a>;

/// Provides access to the entities in which reminders are stored.
#[async_trait::async_trait]
pub(crate) trait ReminderOwner: Send + Sync {
    /// Applies `edit` to an entity's reminders under the entity lock, commits the result and updates the schedule.
    ///
    /// The caller must have been admitted through the module's gate.
    async fn edit(&self, key: &Key, edit: ReminderEdit<'_>) -> Result<u64, CallError>;

    /// Deletes an entity, unless `expiry` has been cancelled or replaced.
    ///
    /// The caller must have been admitted through the module's gate.
    async fn expire(&self, key: &Key, expiry: &SavedReminder) -> Result<(), CallError>;

    /// Reports that the stored reminders for `key` could not be decoded.
    fn report_corruption(&self, key: &Key, error: &prost::DecodeError);
}

/// A rate limiter for reminder firings, based on the virtual scheduling algorithm (GCRA) from ITU-T I.371.
#[derive(Debug)]
struct RateLimit {
    interval: Duration,
    next: Mutex<Instant>,
}

impl RateLimit {
    async fn wait(&self) {
        let now = Instant::now();
        let slot = {
            let mut next = self.next.lock();
            *next = now.max(*next) + self.interval;
            *next - self.interval
        };
        if slot > now + SLACK {
            sleep_until(slot - SLACK).await;
        }
    }
}

/// The delivery source for a shard's reminders.
pub(crate) struct Reminders {
    engine: DeliveryEngine,
    schedule: Arc<Schedule>,
    owner: Arc<dyn ReminderOwner>,
    /// The shard's store, if the module is durable. It holds the reminders of entities that are not loaded.
    rows: Option<Arc<ShardStore>>,
    /// Rate limiter shared by all of the module's shards on this node.
    rate: Arc<RateLimit>,
    commands: CommandQueue<(DeliverySelector, Action)>,
}

debug_fields!(Reminders { schedule });

impl Reminders {
    /// Starts a supervised task that fires reminders while the instance is serving.
    ///
    /// `per_second` limits the combined firing rate of all of the module's shards on this node.
    pub(crate) fn start(
        context: &Context,
        schedule: Arc<Schedule>,
        owner: Arc<dyn ReminderOwner>,
        rows: Option<Arc<ShardStore>>,
        per_second: u32,
    ) {
        let engine = DeliveryEngine::of(context);
        let interval = Duration::from_secs(1) / per_second;
        let rate = context.shared.get_or_insert_with(|| RateLimit { interval, next: Mutex::new(Instant::now()) });
        if rows.is_some() {
            // No pages have been read yet, so the backlog must not be reported as idle.
            schedule.set_next_stored(Timestamp::MIN);
        }
        let commands = CommandQueue::default();
        let reminders = Self { engine: engine.clone(), schedule, owner, rows, rate, commands };
        engine.supervise("reminders", Arc::new(reminders));
    }

    /// Spawns a task for each reminder as it becomes due, running at most [`MAX_CONCURRENT_FIRINGS`] concurrently.
    async fn fire_when_due(self: Arc<Self>) {
        let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_FIRINGS));
        while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
            let firing = Arc::clone(&self).next_due().await;
            let work = async move {
                firing.fire().await;
                drop(permit);
            };
            // Spawn inside the gate, so that a move waits for the result to be persisted.
            drop(self.engine.context.tasks.finish_inside("reminder", work.boxed()));
        }
    }

    /// Waits until the next reminder is due. Nothing fires while the node's clock is untrusted or deliveries are paused.
    ///
    /// This method is cancel safe.
    async fn next_due(self: Arc<Self>) -> Firing {
        let context = &self.engine.context;
        let clock = &context.clock;
        loop {
            let now = clock.until_trusted().await;
            match self.schedule.next() {
                _ if context.is_paused(ALL_DELIVERIES) => {
                    context.any_resumed(&[ALL_DELIVERIES.to_owned()].into()).await
                }
                None => self.schedule.changed.notified().await,
                Some(at) if at <= now => {
                    self.rate.wait().await;
                    // Check again, since the clock or the schedule may have changed while we were rate limited.
                    if let Some((key, alarm)) = clock.trusted().and_then(|now| self.schedule.take_due(now)) {
                        return Firing::new(Arc::clone(&self), key, alarm);
                    }
                }
                Some(at) => tokio::select! {
                    () = self.schedule.changed.notified() => {}
                    () = clock.reaches(at) => {}
                },
            }
        }
    }

    /// Retries or discards the pending reminders of one entity that match `selection`.
    async fn change_key(self: Arc<Self>, key: Key, selection: DeliverySelector, action: Action) -> CommandResult {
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
                action.is_retry() || self.skip_firing(reminder, now)
            });
            count
        });
        self.owner
            .edit(&key, edit)
            .await
            .map_err(|error| CommandError::Failed(format!("failed to update the reminders of entity {key:?}: {error}")))
    }

    /// Advances a periodic reminder past a discarded firing.
    ///
    /// Returns `false` if the reminder can never fire again and should be removed.
    fn skip_firing(&self, reminder: &mut SavedReminder, now: Timestamp) -> bool {
        if reminder.next_period(now).is_none() || self.engine.context.channel().lacks_method(&reminder.method) {
            return false;
        }
        reminder.due() > now || reminder.advance(now)
    }
}

#[async_trait::async_trait]
impl SupervisedSource for Reminders {
    async fn deliver(self: Arc<Self>) {
        let fire = Arc::clone(&self).fire_when_due();
        match &self.rows {
            Some(rows) => drop(tokio::join!(fire, self.read_pages(rows))),
            None => fire.await,
        }
    }

    async fn wait_for_work(&self) {
        self.schedule.wait_for_reminders().await;
    }

    /// Applies `action` to all matching reminders, stopping at the first entity that cannot be updated.
    async fn change(self: Arc<Self>, selection: DeliverySelector, action: Action) -> CommandResult {
        let mut changes = Vec::new();
        for key in self.schedule.failing_keys(&selection) {
            changes.push(Arc::clone(&self).change_key(key, selection.clone(), action).boxed());
        }
        let tasks = self.engine.context.tasks.clone();
        let counts = stream::iter(changes).map(move |change| tasks.finish_command(change)).boxed();
        Ok(counts.buffer_unordered(MAX_CONCURRENT_UPDATES).try_collect::<Vec<u64>>().await?.into_iter().sum())
    }
}

impl DeliverySource for Reminders {
    fn kind(&self) -> DeliveryKind {
        DeliveryKind::Reminder
    }

    fn backlogs(&self) -> Vec<Backlog> {
        let Some(mut backlog) = self.schedule.backlog(self.engine.now()) else { return Vec::new() };
        if self.engine.context.is_paused(ALL_DELIVERIES) {
            backlog.next_attempt_ms = None;
        }
        vec![backlog]
    }

    fn list(&self, selection: &DeliverySelector, limit: usize) -> DeliveriesResponse {
        // In a durable shard, the schedule contains every dead letter but only some of the other reminders. Those are
        // listed from the store instead.
        if self.rows.is_some() && !selection.only_dead_letters {
            return DeliveriesResponse::default();
        }
        self.schedule.list(selection, limit)
    }

    fn commands(&self) -> &CommandQueue<(DeliverySelector, Action)> {
        &self.commands
    }
}
