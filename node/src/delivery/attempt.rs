//! Makes one attempt of a delivery. This is the only place that knows call ids, timeouts, crashes and dead letters.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use outpost_proto::{
    delivery::{Attempts, DeliveryKind},
    id::Timestamp,
    shard::Key,
};
use tokio::{
    sync::Mutex,
    time::{sleep, timeout},
};

use super::attempts::{self, Outcome};
use crate::{config::Settings, module::Context};

/// The character between the idempotency key and the random part of a call id.
const SEPARATOR: char = '~';
/// The longest time that a move waits for a call. The callers of the moving shard wait too.
const MAX_CALL_GRACE: Duration = Duration::from_secs(1);
const MOVING: &str = "the module is moving or stopping";

/// The rules for the deliveries of one module on a node.
#[derive(Debug)]
pub(crate) struct Policy {
    attempts: u32,
    timeout: Duration,
    pub(super) max_backlog: u64,
    /// The time that an attempt has to finish when its module moves or stops.
    pub(super) grace: Duration,
    /// One lock for each kind. A delivery that may have caused a crash runs alone, so that no other suspect is blamed with it.
    suspects: [Mutex<()>; DeliveryKind::ALL.len()],
}

impl Policy {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            attempts: settings.delivery.max_attempts.max(1),
            timeout: settings.delivery.timeout.get(),
            max_backlog: settings.delivery.max_backlog,
            // The other half is for saving the result.
            grace: settings.cluster.seal_timeout.get() / 2,
            suspects: Default::default(),
        }
    }
}

/// The facts about a delivery.
#[derive(Debug)]
pub(super) struct Details {
    pub(super) kind: DeliveryKind,
    /// The name of a reminder or a job, or the method of a call.
    pub(super) name: String,
    pub(super) key: Option<Key>,
    /// The id that all attempts share.
    pub(super) idempotency_key: String,
    /// Overrides `delivery.timeout`.
    pub(super) timeout: Option<Duration>,
}

/// The reason why an attempt has not succeeded.
#[derive(Debug)]
pub(super) enum Failure {
    /// The method may have run.
    Failed(String),
    /// The connection to the receiver's node broke while the method may have been running.
    HostLost(String),
    /// The method has not run, or was stopped through no fault of its own.
    Postponed(String),
}

/// Something that is due.
#[async_trait::async_trait]
pub(super) trait Delivery: Send {
    fn details(&self) -> Details;

    /// Returns the first period after `now`, if the delivery is periodic.
    fn next_period(&self, _now: Timestamp) -> Option<Timestamp> {
        None
    }

    /// Stores that an attempt is running, so that the next owner can count a crash. Must do so at least if `running` has a
    /// crash already.
    async fn start(&mut self, running: &Attempts) -> Result<(), Failure>;

    /// Runs the method. The future is dropped at the timeout.
    async fn run(&mut self, call_id: &str, timeout: Duration) -> Result<(), Failure>;
}

/// The deliveries of one instance.
#[derive(Debug, Clone)]
pub(super) struct Engine {
    pub(super) context: Context,
    pub(super) policy: Arc<Policy>,
}

impl Engine {
    pub(super) fn of(context: &Context) -> Self {
        let policy = context.shared.get().expect("a node gives each module a policy");
        Self { context: context.clone(), policy }
    }

    pub(super) fn now(&self) -> Timestamp {
        self.context.clock.now()
    }

    /// Makes one attempt. `earlier` are the attempts that the source has stored. The caller must be inside the gate.
    pub(super) async fn attempt(&self, delivery: &mut dyn Delivery, mut earlier: Attempts) -> Outcome {
        let details = delivery.details();
        attempts::count_crash(&mut earlier);
        if earlier.is_dead_letter {
            self.log(&details, &earlier, "a delivery is now a dead letter");
            return Outcome::Failed(earlier);
        }
        let error = match self.run(delivery, &details, &earlier).await {
            Ok(()) => return Outcome::Delivered,
            Err(Failure::Postponed(reason)) => return Outcome::Postponed(earlier, reason),
            Err(Failure::Failed(error)) => error,
            Err(Failure::HostLost(error)) => {
                attempts::count_lost_host(&mut earlier);
                error
            }
        };
        let now = self.now();
        let outcome = attempts::failed(&earlier, &error, self.policy.attempts, now, delivery.next_period(now));
        // A receiver that is down for an hour must not flood the log.
        match &outcome {
            Outcome::Failed(all) if all.is_dead_letter => self.log(&details, all, "a delivery is now a dead letter"),
            Outcome::NextPeriod(all) => self.log(&details, all, "a delivery has failed until its next period"),
            Outcome::Failed(all) if all.count == 1 => self.log(&details, all, "a delivery has failed, and is retried"),
            _ => {}
        }
        outcome
    }

    async fn run(&self, delivery: &mut dyn Delivery, details: &Details, earlier: &Attempts) -> Result<(), Failure> {
        let mut _alone = None;
        if earlier.crashes > 0 {
            tokio::select! {
                guard = self.policy.suspects[details.kind as usize].lock() => _alone = Some(guard),
                () = self.context.draining() => {}
            }
        }
        if !self.context.tasks.serves() {
            return Err(Failure::Postponed(MOVING.to_owned()));
        }
        delivery.start(&attempts::running(earlier)).await?;

        // Under one id, a `DEDUPE` receiver would replay its first error. The id is also secret, so no client can forge it. With
        // 60 bits, it fits the limit of 64 characters.
        let call_id = format!("{}{SEPARATOR}{:x}", details.idempotency_key, rand::random::<u64>() >> 4);
        let limit = details.timeout.unwrap_or(self.policy.timeout);
        let setting = if details.timeout.is_some() { "Job::timeout" } else { "delivery.timeout" };
        let grace = match details.kind {
            DeliveryKind::Job => self.policy.grace,
            DeliveryKind::Call | DeliveryKind::Reminder => self.policy.grace.min(MAX_CALL_GRACE),
        };
        tokio::select! {
            biased;
            result = timeout(limit, delivery.run(&call_id, limit)) => result.unwrap_or_else(|_| {
                Err(Failure::Failed(format!("it timed out after {limit:?} (`{setting}`)")))
            }),
            () = self.context.draining().then(|()| sleep(grace)) => Err(Failure::Postponed(MOVING.to_owned())),
        }
    }

    fn log(&self, Details { kind, name, key, .. }: &Details, attempts: &Attempts, message: &str) {
        let module = self.context.module();
        tracing::warn!(%module, kind = kind.as_str(), name, ?key, error = attempts.error, "{message}");
    }
}

/// Returns the idempotency key in the call id of an attempt.
pub(super) fn idempotency_key(call_id: &str) -> Option<&str> {
    call_id.split_once(SEPARATOR).map(|(key, _)| key)
}
