//! Makes one attempt to fire a reminder, and stores the result in its entity.

use std::{sync::Arc, time::Duration};

use http::HeaderMap;
use outpost_proto::{
    delivery::{Attempts, DeliveryKind},
    id::Timestamp,
    shard::Key,
};
use tokio::time::timeout;

use super::{Reminders, reminder::SavedReminder, schedule::Alarm};
use crate::{
    context::error::CallError,
    delivery::{
        attempt::{Delivery, Details, Failure},
        attempts::Outcome,
        call::{self, SavedCall},
        source::NO_METHOD,
    },
};

/// The longest wait for the checkpoint that records an attempt.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(10);

/// A reminder that the schedule has handed out. Dropping this gives it back.
pub(super) struct Firing {
    reminders: Arc<Reminders>,
    key: Key,
    alarm: Alarm,
    /// Whether the entity may have saved this attempt as running.
    is_marked: bool,
    /// The reason why the attempt was postponed, or why its result could not be saved.
    obstacle: Option<String>,
}

impl Firing {
    pub(super) fn new(reminders: Arc<Reminders>, key: Key, alarm: Alarm) -> Self {
        Self { reminders, key, alarm, is_marked: false, obstacle: None }
    }

    pub(super) async fn fire(mut self) {
        let reminders = Arc::clone(&self.reminders);
        let checkpoints = reminders.engine.context.ownership.checkpoints();
        let mut earlier = self.alarm.reminder.attempts();
        if self.alarm.has_started {
            // The mark is this instance's own: it could not save the result.
            earlier.is_running = false;
        } else if checkpoints.follows_crash() && self.alarm.reminder.due() <= reminders.began {
            earlier.is_running |= earlier.crashes == 0;
        }
        let is_suspect = earlier.is_running || earlier.crashes > 0;

        let outcome = reminders.engine.attempt(&mut self, earlier).await;
        if let Err(error) = self.save(outcome).await {
            self.obstacle = Some(error.to_string());
        }
        if reminders.is_checkpointed && is_suspect {
            // Another crash must not find this attempt running.
            drop(checkpoints.ask());
        }
    }

    async fn save(&mut self, outcome: Outcome) -> Result<(), CallError> {
        let now = self.reminders.engine.now();
        let ends = matches!(outcome, Outcome::Delivered | Outcome::NextPeriod(_));
        let attempts = match outcome {
            Outcome::Delivered => {
                self.reminders.schedule.count_delivery();
                None
            }
            Outcome::Failed(attempts) | Outcome::NextPeriod(attempts) => Some(attempts),
            Outcome::Postponed(attempts, reason) => {
                self.obstacle = Some(reason);
                if !self.is_marked {
                    return Ok(());
                }
                Some(attempts)
            }
        };
        // Usually the method's commit has ended the firing. A method that only reads can't.
        if self.is_pending() {
            self.edit(move |reminder| {
                reminder.set_attempts(attempts);
                !ends || reminder.advance(now)
            })
            .await?;
        }
        Ok(())
    }

    fn is_pending(&self) -> bool {
        self.reminders.schedule.has(&self.key, &self.alarm.reminder)
    }

    /// Changes the reminder, and deletes it unless `edit` returns true. Returns whether the entity still had it.
    async fn edit(&self, edit: impl FnOnce(&mut SavedReminder) -> bool + Send) -> Result<bool, CallError> {
        let edit = Box::new(|reminders: &mut Vec<SavedReminder>| {
            let Some(index) = reminders.iter().position(|it| it.is_same_firing(&self.alarm.reminder)) else { return 0 };
            if !edit(&mut reminders[index]) {
                reminders.remove(index);
            }
            1
        });
        Ok(self.reminders.owner.edit(&self.key, edit).await? > 0)
    }
}

#[async_trait::async_trait]
impl Delivery for Firing {
    fn details(&self) -> Details {
        Details {
            kind: DeliveryKind::Reminder,
            name: self.alarm.reminder.name.clone(),
            key: Some(self.key.clone()),
            idempotency_key: self.alarm.reminder.firing(),
            timeout: None,
        }
    }

    fn next_period(&self, now: Timestamp) -> Option<Timestamp> {
        self.alarm.reminder.next_period(now)
    }

    async fn start(&mut self, running: &Attempts) -> Result<(), Failure> {
        let context = &self.reminders.engine.context;
        let method = &self.alarm.reminder.method;
        if context.channel().lacks(method) {
            return Err(Failure::Postponed(format!("{NO_METHOD} {method}; restore it, or discard its reminders")));
        }
        self.is_marked = true;
        let found = self.edit(|reminder| {
            reminder.set_attempts(Some(running.clone()));
            true
        });
        if !found.await.map_err(|error| Failure::Postponed(error.to_string()))? {
            return Err(Failure::Postponed("the reminder was cancelled".to_owned()));
        }
        if self.reminders.is_checkpointed && running.crashes > 0 {
            tokio::select! {
                Ok(()) = timeout(CHECKPOINT_TIMEOUT, context.ownership.checkpoints().ask()) => {}
                _ = timeout(CHECKPOINT_TIMEOUT, context.draining()) => {
                    return Err(Failure::Postponed("no checkpoint has recorded the attempt".to_owned()));
                }
            }
        }
        Ok(())
    }

    async fn run(&mut self, call_id: &str, timeout: Duration) -> Result<(), Failure> {
        let context = &self.reminders.engine.context;
        let SavedReminder { method, request, trace, .. } = &self.alarm.reminder;
        self.reminders.schedule.expect_call(&self.key, call_id);
        let call = SavedCall { method, request, trace, call_id, timeout, headers: HeaderMap::new() };
        let status = call.send(context, &context.channel(), "reminder").await;
        // A method can commit and still return an error.
        if self.is_pending() { call::result(&status) } else { Ok(()) }
    }
}

impl Drop for Firing {
    fn drop(&mut self) {
        let now = self.reminders.engine.now();
        self.reminders.schedule.give_back(&self.key, &self.alarm.reminder, self.is_marked, self.obstacle.take(), now);
    }
}
