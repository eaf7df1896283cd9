//! Runs a single attempt at firing a reminder and persists the result in its entity.
//!
//! The attempt is also persisted before it runs. This costs an extra write, but it is the only way for the next owner
//! to learn which reminder crashed the process.

use std::{sync::Arc, time::Duration};

use http::HeaderMap;
use outpost_call::context::error::CallError;
use outpost_jobs::delivery::{
    engine::{Deliverable, DeliveryError, DeliveryInfo, DeliveryOverrides, MAX_CALL_GRACE},
    retries::DeliveryOutcome,
    saved_call::{self, SavedCall},
    source::MISSING_METHOD_PREFIX,
};
use outpost_proto::{
    delivery::{Attempts, DeliveryKind},
    id::Timestamp,
    shard::Key,
};

use super::{Reminders, reminder::SavedReminder, schedule::Alarm};

/// A due reminder that has been checked out of the schedule. It is returned to the schedule on drop.
pub(super) struct Firing {
    reminders: Arc<Reminders>,
    key: Key,
    alarm: Alarm,
    /// Whether this attempt may have been persisted as running.
    is_marked: bool,
    /// Reason the attempt was postponed or its result could not be persisted.
    postpone_reason: Option<String>,
}

impl Firing {
    pub(super) fn new(reminders: Arc<Reminders>, key: Key, alarm: Alarm) -> Self {
        Self { reminders, key, alarm, is_marked: false, postpone_reason: None }
    }

    pub(super) async fn fire(mut self) {
        let reminders = Arc::clone(&self.reminders);
        // An expiry doesn't call the module, so it can neither crash the node nor use up attempts.
        if self.alarm.reminder.is_expiry() {
            match reminders.owner.expire(&self.key, &self.alarm.reminder).await {
                Ok(()) => reminders.schedule.count_delivery(),
                Err(error) => self.postpone_reason = Some(error.to_string()),
            }
            return;
        }
        let mut earlier = self.alarm.reminder.attempts();
        if self.alarm.has_started {
            // We set the running flag ourselves and then failed to persist the result, so it doesn't indicate a crash.
            earlier.is_running = false;
        }

        let outcome = reminders.engine.attempt(&mut self, earlier).await;
        if let Err(error) = self.save(outcome).await {
            self.postpone_reason = Some(error.to_string());
        }
    }

    async fn save(&mut self, outcome: DeliveryOutcome) -> Result<(), CallError> {
        let now = self.reminders.engine.now();
        let is_finished = matches!(outcome, DeliveryOutcome::Delivered | DeliveryOutcome::NextPeriod(_));
        let attempts = match outcome {
            DeliveryOutcome::Delivered => {
                self.reminders.schedule.count_delivery();
                None
            }
            DeliveryOutcome::Failed(attempts) | DeliveryOutcome::NextPeriod(attempts) => Some(attempts),
            DeliveryOutcome::Postponed(attempts, reason) => {
                self.postpone_reason = Some(reason);
                // If the attempt was never marked as running, there is nothing to undo in the entity.
                if !self.is_marked {
                    return Ok(());
                }
                Some(attempts)
            }
        };
        // The method's commit normally completes the firing, but failed and read-only methods don't commit.
        if self.is_pending() {
            self.edit(move |reminder| {
                reminder.set_attempts(attempts);
                !is_finished || reminder.advance(now)
            })
            .await?;
        }
        Ok(())
    }

    fn is_pending(&self) -> bool {
        self.reminders.schedule.has(&self.key, &self.alarm.reminder)
    }

    /// Applies `edit` to the stored reminder, removing the reminder if `edit` returns `false`.
    ///
    /// Returns `false` if the entity no longer has the reminder.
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
impl Deliverable for Firing {
    fn details(&self) -> DeliveryInfo {
        let grace = self.reminders.engine.policy.grace.min(MAX_CALL_GRACE);
        DeliveryInfo {
            kind: DeliveryKind::Reminder,
            name: self.alarm.reminder.name.clone(),
            key: Some(self.key.clone()),
            idempotency_key: self.alarm.reminder.firing(),
            overrides: DeliveryOverrides { grace: Some(grace), ..DeliveryOverrides::default() },
        }
    }

    fn next_period(&self, now: Timestamp) -> Option<Timestamp> {
        self.alarm.reminder.next_period(now)
    }

    async fn start(&mut self, running: &Attempts) -> Result<(), DeliveryError> {
        let context = &self.reminders.engine.context;
        let method = &self.alarm.reminder.method;
        if context.channel().lacks_method(method) {
            return Err(DeliveryError::Postponed(format!(
                "{MISSING_METHOD_PREFIX} `{method}`; restore the method or discard its reminders"
            )));
        }
        // Set this before the write, which may be committed even if it returns an error.
        self.is_marked = true;
        let found = self.edit(|reminder| {
            reminder.set_attempts(Some(running.clone()));
            true
        });
        if !found.await.map_err(|error| DeliveryError::Postponed(error.to_string()))? {
            return Err(DeliveryError::Postponed("the reminder was cancelled".to_owned()));
        }
        Ok(())
    }

    async fn run(&mut self, call_id: &str, timeout: Duration) -> Result<(), DeliveryError> {
        let context = &self.reminders.engine.context;
        let SavedReminder { method, request, trace, .. } = &self.alarm.reminder;
        self.reminders.schedule.expect_call(&self.key, call_id);
        let call = SavedCall { method, request, trace, call_id, timeout, headers: HeaderMap::new() };
        let status = call.send(context.tasks.supervisor(), &context.channel(), "reminder").await.status;
        // If the firing is no longer pending, treat it as delivered. A method can commit and still return an error.
        if self.is_pending() { saved_call::result(&status) } else { Ok(()) }
    }
}

impl Drop for Firing {
    fn drop(&mut self) {
        let now = self.reminders.engine.now();
        self.reminders.schedule.release(
            &self.key,
            &self.alarm.reminder,
            self.is_marked,
            self.postpone_reason.take(),
            now,
        );
    }
}
