//! Runs a single delivery attempt.
//!
//! Call IDs, timeouts, crash accounting and dead-lettering are all handled here, so that they behave identically for
//! every kind of delivery.
//!
//! Attempts that never reach the method are not counted, so that a canary or a rolling restart can't exhaust the
//! retries of healthy deliveries.

use std::{future::pending, sync::Arc, time::Duration};

use outpost_call::context::{error_marks::requested_delay, idempotency::ATTEMPT_SEPARATOR};
use outpost_core::{config::Settings, machine::ClusterClock, util::Backoff};
use outpost_module::Context;
use outpost_proto::{
    delivery::{Attempts, DeliveryKind},
    id::{ModuleName, Timestamp},
    shard::Key,
};
use tokio::{
    sync::Mutex,
    time::{sleep, timeout},
};
use tonic::Status;

use super::{
    retries::{self, DeliveryOutcome, Failure, RetryPolicy},
    running::RunningDeliveries,
};
use crate::queue_options::QueueOptions;

/// Maximum time that a move waits for a running reminder. This is kept short because the shard's callers are blocked in
/// the meantime.
pub const MAX_CALL_GRACE: Duration = Duration::from_secs(1);
pub const MOVING_MESSAGE: &str = "the module is moving or stopping";

/// Delivery limits shared by all instances of a module on this node.
#[derive(Debug)]
pub struct DeliveryPolicy {
    pub(crate) max_attempts: u32,
    pub timeout: Duration,
    pub max_backlog: u64,
    /// Time that a running reminder or cron job is given to finish when its module is moved or stopped.
    pub grace: Duration,
    pub(crate) running: RunningDeliveries,
    /// Locks that ensure deliveries suspected of causing a crash run one at a time, with one lock per delivery kind. If
    /// the process crashes again, this avoids blaming several deliveries at once.
    crash_suspect_locks: [Mutex<()>; DeliveryKind::ALL.len()],
}

impl DeliveryPolicy {
    pub fn new(settings: &Settings, running: RunningDeliveries) -> Self {
        Self {
            max_attempts: settings.delivery.max_attempts.max(1),
            timeout: settings.delivery.timeout.get(),
            max_backlog: settings.delivery.max_backlog,
            // Leave the other half of the seal timeout for persisting the result.
            grace: settings.cluster.seal_timeout.get() / 2,
            running,
            crash_suspect_locks: Default::default(),
        }
    }

    /// Returns `true` if a delivery that may have caused crashes is running, which makes the other suspects wait.
    pub(crate) fn is_running_crash_suspect(&self) -> bool {
        self.crash_suspect_locks.iter().any(|lock| lock.try_lock().is_err())
    }
}

/// Metadata describing a delivery, independent of its source.
#[derive(Debug)]
pub struct DeliveryInfo {
    pub kind: DeliveryKind,
    /// Name of the reminder or job, or the method path for a call.
    pub name: String,
    pub key: Option<Key>,
    /// Identifier that stays the same across all attempts.
    pub idempotency_key: String,
    pub overrides: DeliveryOverrides,
}

/// The settings in which a delivery differs from the module's [`DeliveryPolicy`].
#[derive(Debug, Default)]
pub struct DeliveryOverrides {
    pub timeout: Option<Duration>,
    pub max_attempts: Option<u32>,
    pub backoff: Option<Backoff>,
    /// Time after which no attempt may run.
    pub deadline: Option<Timestamp>,
    /// Whether the delivery ends in a reply instead of becoming a dead letter.
    pub has_reply: bool,
    /// Time that an attempt has left once its host drains. Without it, the attempt outlives the host (INV-32).
    pub grace: Option<Duration>,
}

impl DeliveryOverrides {
    /// Returns the settings that a method's queue declares.
    pub fn of(queue: Option<&QueueOptions>) -> Self {
        let Some(queue) = queue else { return Self::default() };
        let backoff = queue.backoff.map(|(first, max)| Backoff::new(first, max));
        Self { timeout: queue.timeout, max_attempts: queue.max_attempts, backoff, ..Self::default() }
    }
}

/// The reason a delivery attempt did not succeed.
#[derive(Debug)]
pub enum DeliveryError {
    /// The attempt failed, and the method may have run.
    Failed(String),
    /// The connection to the receiving node was lost while the method may have been running.
    HostLost(String),
    /// The method asked to be retried after a delay.
    Deferred(String, Duration),
    /// The method did not run, or was cancelled or rolled back for an external reason such as a move.
    Postponed(String),
}

/// A delivery that is due and can be attempted.
#[async_trait::async_trait]
pub trait Deliverable: Send {
    fn details(&self) -> DeliveryInfo;

    /// Returns the next occurrence after `now`, or `None` if the delivery is not periodic.
    fn next_period(&self, _now: Timestamp) -> Option<Timestamp> {
        None
    }

    /// Returns an error if the delivery may not be attempted at the moment.
    fn admit(&mut self) -> Result<(), DeliveryError> {
        Ok(())
    }

    /// Durably marks the attempt as in progress, so that the next owner can detect a crash.
    ///
    /// Implementations may skip the write, except when `running` already records a crash.
    async fn start(&mut self, running: &Attempts) -> Result<(), DeliveryError>;

    /// Invokes the target method. The returned future is dropped if the timeout elapses.
    async fn run(&mut self, call_id: &str, timeout: Duration) -> Result<(), DeliveryError>;
}

/// The module instance or node on whose behalf attempts are made.
#[async_trait::async_trait]
pub trait AttemptHost: Send + Sync {
    fn module(&self) -> &ModuleName;

    fn clock(&self) -> &ClusterClock;

    /// Returns `true` if attempts may start.
    fn serves(&self) -> bool;

    /// Completes once the host has started to move or to stop.
    async fn draining(&self);
}

/// Runs delivery attempts on behalf of a module instance.
#[derive(Debug, Clone)]
pub struct DeliveryEngine {
    pub context: Context,
    pub policy: Arc<DeliveryPolicy>,
}

impl DeliveryEngine {
    pub fn of(context: &Context) -> Self {
        let policy = context.shared.get().expect("the node registers a delivery policy for every module");
        Self { context: context.clone(), policy }
    }

    pub fn now(&self) -> Timestamp {
        self.context.clock.now()
    }

    /// Like [`DeliveryPolicy::attempt`]. The caller must have been admitted through the module's gate.
    pub async fn attempt(&self, delivery: &mut dyn Deliverable, earlier: Attempts) -> DeliveryOutcome {
        self.policy.attempt(self, delivery, earlier).await
    }
}

#[async_trait::async_trait]
impl AttemptHost for DeliveryEngine {
    fn module(&self) -> &ModuleName {
        self.context.module()
    }

    fn clock(&self) -> &ClusterClock {
        &self.context.clock
    }

    fn serves(&self) -> bool {
        self.context.tasks.serves()
    }

    async fn draining(&self) {
        self.context.draining().await;
    }
}

impl DeliveryPolicy {
    /// Attempts a delivery once and returns the outcome. `earlier` is the attempt history persisted by the source.
    pub async fn attempt(
        &self,
        host: &dyn AttemptHost,
        delivery: &mut dyn Deliverable,
        mut earlier: Attempts,
    ) -> DeliveryOutcome {
        let details = delivery.details();
        let overrides = &details.overrides;
        let given_up = if overrides.has_reply { "call ran out of attempts" } else { "delivery was dead-lettered" };
        retries::count_crash(&mut earlier);
        if earlier.is_dead_letter {
            log(host, &details, &earlier, given_up);
            return DeliveryOutcome::Failed(earlier);
        }
        let mut retry_after = None;
        let error = match self.run(host, delivery, &details, &earlier).await {
            Ok(()) => return DeliveryOutcome::Delivered,
            Err(DeliveryError::Postponed(reason)) => return DeliveryOutcome::Postponed(earlier, reason),
            Err(DeliveryError::Failed(error)) => error,
            Err(DeliveryError::Deferred(error, delay)) => {
                retry_after = Some(delay);
                error
            }
            Err(DeliveryError::HostLost(error)) => {
                retries::count_lost_host(&mut earlier);
                error
            }
        };
        let now = host.clock().now();
        let policy = RetryPolicy {
            max_attempts: overrides.max_attempts.unwrap_or(self.max_attempts),
            backoff: overrides.backoff.unwrap_or(retries::BACKOFF),
        };
        let failure = Failure { error: &error, retry_after };
        let outcome = retries::failed(&earlier, failure, policy, now, delivery.next_period(now));
        // Intermediate retries are not logged, so that a long receiver outage doesn't flood the log.
        match &outcome {
            DeliveryOutcome::Failed(updated) if updated.is_dead_letter => log(host, &details, updated, given_up),
            DeliveryOutcome::NextPeriod(updated) => {
                log(host, &details, updated, "delivery failed too many times; skipping to the next occurrence")
            }
            DeliveryOutcome::Failed(updated) if updated.count == 1 && earlier.count == 0 => {
                log(host, &details, updated, "delivery failed; retrying")
            }
            _ => {}
        }
        outcome
    }

    async fn run(
        &self,
        host: &dyn AttemptHost,
        delivery: &mut dyn Deliverable,
        details: &DeliveryInfo,
        earlier: &Attempts,
    ) -> Result<(), DeliveryError> {
        delivery.admit()?;
        let mut _guard = None;
        // If the module starts draining while we wait, the check below postpones the attempt.
        if retries::is_crash_suspect(earlier) {
            tokio::select! {
                guard = self.crash_suspect_locks[details.kind as usize].lock() => _guard = Some(guard),
                () = host.draining() => {}
            }
        }
        if !host.serves() {
            return Err(DeliveryError::Postponed(MOVING_MESSAGE.to_owned()));
        }
        delivery.start(&retries::running(earlier)).await?;

        // The random suffix prevents clients from forging the ID. It is truncated to 60 bits to keep the ID within the
        // 64-character limit.
        let call_id = format!("{}{ATTEMPT_SEPARATOR}{:x}", details.idempotency_key, rand::random::<u64>() >> 4);
        let (limit, setting) = self.time_limit(details, host.clock().now());
        if limit.is_zero() && details.overrides.deadline.is_some() {
            return Err(DeliveryError::Postponed("the call's deadline has passed".to_owned()));
        }
        let _running = self.running.begin_attempt(limit);
        tokio::select! {
            // Poll the call first, so that a result that is already available wins over the end of the grace period.
            biased;
            result = timeout(limit, delivery.run(&call_id, limit)) => result.unwrap_or_else(|_| {
                Err(DeliveryError::Failed(format!("delivery timed out after {limit:?} (`{setting}`)")))
            }),
            () = grace_expired(host, details.overrides.grace) => Err(DeliveryError::Postponed(MOVING_MESSAGE.to_owned())),
        }
    }

    /// Returns the timeout for an attempt that starts now, and the name of the setting that determines it.
    fn time_limit(
        &self,
        DeliveryInfo { kind, overrides, .. }: &DeliveryInfo,
        now: Timestamp,
    ) -> (Duration, &'static str) {
        let timeout = overrides.timeout.unwrap_or(self.timeout);
        let remaining = overrides.deadline.map(|deadline| deadline.saturating_duration_since(now));
        match remaining {
            Some(remaining) if remaining < timeout => (remaining, "Call::within"),
            _ if overrides.timeout.is_none() => (timeout, "delivery.timeout"),
            _ if *kind == DeliveryKind::Cron => (timeout, "CronJob::timeout"),
            _ => (timeout, "Queue::timeout"),
        }
    }
}

/// Completes when an attempt has to make way for a move or a stop.
async fn grace_expired(host: &dyn AttemptHost, grace: Option<Duration>) {
    let Some(grace) = grace else { return pending().await };
    host.draining().await;
    sleep(grace).await;
}

fn log(
    host: &dyn AttemptHost,
    DeliveryInfo { kind, name, key, .. }: &DeliveryInfo,
    attempts: &Attempts,
    message: &str,
) {
    let module = host.module();
    let key = key.as_ref().map(tracing::field::debug);
    tracing::warn!(%module, kind = kind.as_str(), name, key, error = attempts.error, "{message}");
}

/// Extracts the idempotency key from the call ID of a delivery attempt.
pub fn idempotency_key(call_id: &str) -> Option<&str> {
    call_id.split_once(ATTEMPT_SEPARATOR).map(|(key, _)| key)
}

/// Converts an error that a method has returned into a failed or deferred attempt.
pub fn failure(status: &Status) -> DeliveryError {
    match requested_delay(status) {
        Some(delay) => DeliveryError::Deferred(describe(status), delay),
        None => DeliveryError::Failed(describe(status)),
    }
}

pub fn describe(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}
