//! The [`Reminder`] type, which `outpost-entity` stores and fires.

use std::time::Duration;

use outpost_module::cron::Cron;

use crate::call::Call;

/// A durable timer that calls one of an entity's own methods at a later time.
///
/// Pass a [`Call`] to `Entity::remind`, as in `WalletCall::release(&request).after(delay)`, to
/// have it fire once. [`Call::every`] and [`Call::cron`] make it repeat.
///
/// # Delivery guarantees
///
/// A reminder fires at least once, and never before its due time according to the cluster clock. It is completed in the
/// same commit as the method's changes. If the method returns an error, panics or times out, the reminder is retried
/// with exponential backoff.
///
/// After `delivery.max_attempts` failed attempts, a periodic reminder skips to its next occurrence and a one-shot
/// reminder is dead-lettered. Any reminder that is interrupted by three crashes is also dead-lettered. Use
/// `outpost job` to list, retry or cancel dead letters.
///
/// # Examples
///
/// ```
/// # use std::time::Duration;
/// # use outpost_docs::v1::{Name, counter_server::CounterCall};
/// # let mut tally = outpost::Entity::detached("ada", 0);
/// let add = CounterCall::add(&Name { name: "ada".into() });
/// tally.remind("bonus", add.after(Duration::from_secs(3600)))?;
/// assert!(tally.cancel_reminder("bonus"));
/// # Ok::<_, tonic::Status>(())
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Reminder {
    #[doc(hidden)]
    pub call: Call,
    #[doc(hidden)]
    pub recurrence: Option<Recurrence>,
}

#[derive(Debug, Clone)]
pub enum Recurrence {
    Every(Duration),
    Cron(String),
}

impl<Req, Res, const METHOD: u32> From<Call<Req, Res, METHOD>> for Reminder {
    fn from(call: Call<Req, Res, METHOD>) -> Self {
        Self { call: call.untyped(), recurrence: None }
    }
}

impl<Req, Res, const METHOD: u32> Call<Req, Res, METHOD> {
    /// Converts this call into a reminder that fires every `period`.
    ///
    /// The reminder first fires after one period, unless a start time was set with [`Call::after`] or [`Call::at`]. If
    /// several periods are missed during an outage, it fires only once to catch up and then continues on its original
    /// schedule.
    pub fn every(self, period: Duration) -> Reminder {
        Reminder { recurrence: Some(Recurrence::Every(period)), ..self.into() }
    }

    /// Converts this call into a reminder that fires on a cron schedule.
    ///
    /// If a start time was set with [`Call::after`] or [`Call::at`], the reminder first fires then. If several
    /// occurrences are missed during an outage, it fires only once to catch up.
    pub fn cron(self, cron: &Cron) -> Reminder {
        Reminder { recurrence: Some(Recurrence::Cron(cron.to_string())), ..self.into() }
    }
}
