//! Fires the reminders of a shard. A firing is a call like any other: it passes the gate, the budget and the layers.
//!
//! ```text
//! due ─▶ the entity notes the attempt, and is saved ─▶ the call ─┬─ success: its turn has ended the firing
//!                                                                └─ else the entity notes the error, and is saved
//! ```
//!
//! **Invariant:** an attempt is saved before its method runs. So the next owner knows which reminders were under way at a
//! crash, and a reminder that ends its process ends no more than two. A checkpoint is too dear for each attempt. So there, each
//! reminder that was due at a crash counts as under way at it, and only the attempts of these reminders wait for one.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream};
use http::{HeaderMap, HeaderValue};
use outpost_placement::StateClass;
use outpost_proto::shard::Key;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;

use super::{
    Entities, EntityState,
    reminder::{NO_METHOD, SavedReminder},
    schedule::Alarm,
};
use crate::{
    BoxError,
    context::{error::CallError, headers::CALL_ID},
    module::Context,
    outbox::call,
};

/// The most firings of one shard at a time. So one slow method delays no other entity.
const AT_ONCE: usize = 32;
/// The longest sleep, since the wall clock may jump meanwhile.
const MAX_SLEEP: Duration = Duration::from_secs(1);
/// The time by which firings may catch up with their pace. Timers are not finer than that.
const SLACK: Duration = Duration::from_millis(10);

/// A bound on the rate of firings: the virtual scheduling algorithm of ITU-T I.371.
#[derive(Debug)]
pub(super) struct Pace {
    gap: Duration,
    next: Mutex<Instant>,
}

impl Pace {
    pub(super) fn new(per_second: u32) -> Self {
        Self { gap: Duration::from_secs(1) / per_second, next: Mutex::new(Instant::now()) }
    }

    async fn turn(&self) {
        let now = Instant::now();
        let turn = {
            let mut next = self.next.lock();
            *next = now.max(*next) + self.gap;
            *next - self.gap
        };
        if turn > now + SLACK {
            sleep_until(turn - SLACK).await;
        }
    }
}

impl<T: EntityState> Entities<T> {
    /// Fires reminders and looks after the parked ones, until the shard begins to move or to stop.
    pub(super) fn remind(self: Arc<Self>) -> BoxFuture<'static, Result<(), BoxError>> {
        Box::pin(async move {
            let due = stream::repeat(()).then(|()| self.next_due().boxed());
            let fired = due.for_each_concurrent(AT_ONCE, |attempt| self.fire(attempt).boxed());
            tokio::select! {
                () = fired => {}
                () = self.report_parked_for_ever() => {}
                () = self.obey_orders() => {}
                () = self.page_reminders() => {}
            }
            Ok(())
        })
    }

    /// Waits for the next reminder that is due by a trusted clock. Cancel safe.
    async fn next_due(self: &Arc<Self>) -> Attempt<T> {
        let schedule = &self.table.schedule;
        loop {
            let now = self.clock.until_trusted().await;
            match schedule.next() {
                None => schedule.changed.notified().await,
                Some(at) if at <= now.0 => {
                    self.throttles().reminders.turn().await;
                    if let Some((key, alarm)) = self.clock.trusted().and_then(|now| schedule.take_due(now.0)) {
                        return Attempt { entities: Arc::clone(self), key, alarm, obstacle: None };
                    }
                }
                Some(at) => tokio::select! {
                    () = schedule.changed.notified() => {}
                    _ = timeout(MAX_SLEEP, self.clock.reaches(at)) => {}
                },
            }
        }
    }

    async fn fire(&self, attempt: Attempt<T>) {
        let _alone =
            if self.is_suspect(&attempt.alarm.reminder) { Some(self.throttles().suspect.lock().await) } else { None };
        self.finish("a reminder", attempt.run().boxed()).await;
    }

    /// Returns whether a reminder may have caused a crash.
    fn is_suspect(&self, reminder: &SavedReminder) -> bool {
        reminder.attempts.as_ref().is_some_and(|attempts| attempts.was_interrupted()) || self.was_due_at_crash(reminder)
    }

    /// Returns whether a reminder of a checkpoint may have been under way when the checkpoint's writer crashed.
    fn was_due_at_crash(&self, reminder: &SavedReminder) -> bool {
        self.context.ownership.checkpoints().follows_crash() && reminder.due_ms <= self.began.0
    }

    /// Changes the reminders of an entity between two calls, and saves the entity. The caller must be inside the gate.
    pub(super) async fn edit_reminders<R>(
        self: &Arc<Self>,
        key: &Key,
        edit: impl FnOnce(&mut Vec<SavedReminder>) -> R,
    ) -> Result<R, CallError> {
        let cell = self.open_cell(key.clone()).await?;
        let busy = |_| CallError::EntityBusy(format!("the entity is busy for {:?}", self.max_wait));
        let mut entity = timeout(self.max_wait, cell.entity.write()).await.map_err(busy)?;
        self.load(&cell, &mut entity).await?;
        let gate = self.context.tasks.gate();
        gate.may_answer().map_err(|refusal| refusal.of(self.context.module(), gate.epoch()))?;
        let before = entity.reminders().to_vec();
        let edited = edit(&mut entity.rare.get_or_insert_default().reminders);
        entity.is_unsaved |= entity.reminders() != before;
        entity.shrink();
        self.table.changed(&cell);
        if entity.is_unsaved && self.is_durable() {
            self.write_through(&cell, &mut entity).await?;
        } else if entity.is_unsaved
            && self.store.is_some()
            && let Err(error) = self.save(&mut entity).await
        {
            entity.rare.get_or_insert_default().reminders = before;
            return Err(error);
        }
        self.table.schedule.set(key, entity.reminders());
        Ok(edited)
    }
}

/// A try to fire a reminder. Ends when dropped.
struct Attempt<T: EntityState> {
    entities: Arc<Entities<T>>,
    key: Key,
    alarm: Alarm,
    /// The reason why the entity could not be changed.
    obstacle: Option<String>,
}

impl<T: EntityState> Attempt<T> {
    async fn run(mut self) {
        self.obstacle = self.steps().await.err().map(|error| error.to_string());
    }

    async fn steps(&mut self) -> Result<(), CallError> {
        let Self { entities, key, alarm, .. } = self;
        let max_attempts = entities.reminder_attempts;
        let has_begun = entities.edit_reminders(key, |reminders| {
            let Some(reminder) = find(reminders, &alarm.reminder) else { return false };
            if !std::mem::replace(&mut alarm.has_begun, true) {
                let is_presumed = entities.was_due_at_crash(reminder);
                reminder.attempts_mut().count_interruption(is_presumed);
            }
            reminder.attempts_mut().begin(max_attempts)
        });
        if !has_begun.await? {
            return Ok(());
        }
        let needs_checkpoint = entities.class == StateClass::Checkpointed && entities.is_suspect(&alarm.reminder);
        let checkpoints = entities.context.ownership.checkpoints();
        let attempt = async {
            if needs_checkpoint {
                timeout(entities.store_timeout, checkpoints.ask()).await.ok()?;
            }
            Some(ring(&entities.context, alarm).boxed().await)
        };
        // A method that has begun runs to its end without this call.
        let answer = tokio::select! {
            biased;
            () = entities.context.draining() => None,
            answer = attempt => answer,
        };
        let ended = entities.edit_reminders(key, |reminders| {
            let Some(reminder) = find(reminders, &alarm.reminder) else { return };
            let Some(answer) = answer else { return reminder.attempts_mut().withdraw() };
            let error = match answer.code() {
                tonic::Code::Ok => "the method has answered, and is not one that may change the entity".to_owned(),
                _ if entities.context.channel().lacks(&reminder.method) => format!("{NO_METHOD} {}", reminder.method),
                code => format!("{code:?}: {}", answer.message()),
            };
            reminder.attempts_mut().fail(&error, max_attempts);
            let next = if reminder.is_parked() { "is parked" } else { "fires again" };
            let module = entities.context.module();
            tracing::warn!(%module, ?key, reminder = reminder.name, error, "a reminder has failed, and {next}");
        });
        ended.await?;
        if needs_checkpoint {
            // Another crash must not find this attempt under way.
            drop(checkpoints.ask());
        }
        Ok(())
    }
}

impl<T: EntityState> Drop for Attempt<T> {
    fn drop(&mut self) {
        let now = self.entities.clock.now();
        self.entities.table.schedule.tried(&self.key, &self.alarm, self.obstacle.take(), now.0);
    }
}

fn find<'a>(reminders: &'a mut [SavedReminder], wanted: &SavedReminder) -> Option<&'a mut SavedReminder> {
    reminders.iter_mut().find(|reminder| reminder.is_same_firing(wanted))
}

/// Calls the method of a reminder, and returns the status of its answer.
async fn ring(context: &Context, alarm: &Alarm) -> Status {
    let SavedReminder { method, request, trace, .. } = &alarm.reminder;
    let id = alarm.ringing.as_deref().and_then(|id| HeaderValue::try_from(id).ok());
    let fields = HeaderMap::from_iter(id.map(|id| (CALL_ID, id)));
    let call = call::attempt(context.channel(), method, request, trace, fields).boxed();
    if trace.is_empty() { context.trace("reminder", call).await } else { call.await }
}
