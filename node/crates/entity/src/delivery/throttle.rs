//! Enforces the concurrency and rate limits of all queues, for the whole cluster.
//!
//! ```text
//! key: turn ─▶ slot ─▶ rate ──▶ method: turn ─▶ slot ─▶ rate ──▶ granted, until the stream is closed
//! ```
//!
//! Only one attempt per key competes for the method's limits, so keys take turns.
//!
//! One module enforces the limits, at the price of a call to it for each limited attempt. Dividing them among the nodes
//! would waste capacity whenever the backlog is uneven, and could not express a limit of 1.
//!
//! **Invariant (INV-27):** permits are only granted by the module's current owner, and their streams end before another
//! owner starts. A new owner assumes that every burst has just been used.

mod pacer;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{
    FutureExt as _, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use indexmap::IndexMap;
use outpost_module::{
    Context, RestartPolicy,
    delivery::attempt::{DeliveryEngine, MAX_CALL_GRACE, MOVING_MESSAGE},
    queue_options::{CallLimits, QueueOptions},
};
use outpost_placement::Assignment;
use outpost_proto::{cluster::v1::AcquireResponse, shard::Key};
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, timeout},
};
use tonic::Status;

use pacer::Pacer;

/// Interval at which a waiting attempt is told how long it still has to wait, if that is longer than this.
const UPDATE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a permit can be held beyond the method's timeout. This frees the permits of a frozen node.
const HOLD_MARGIN: Duration = Duration::from_secs(15);
/// Minimum number of limiters at which idle ones are removed.
const MIN_PRUNE_SIZE: usize = 1024;

#[derive(Debug)]
pub(crate) struct Throttle {
    engine: DeliveryEngine,
    created: Instant,
    /// Time at which the instance started serving.
    started: OnceLock<Duration>,
    table: Mutex<LimiterTable>,
}

#[derive(Debug, Default)]
struct LimiterTable {
    /// The limiters of each method as a whole, and of each of its keys.
    limiters: IndexMap<(String, Option<Key>), Arc<Limiter>>,
    prune_size: usize,
}

#[derive(Debug)]
struct Limiter {
    /// Held by the attempt that is next in line.
    turn: tokio::sync::Mutex<()>,
    slots: Option<Arc<Semaphore>>,
    pacer: Option<Mutex<Pacer>>,
}

/// A request for a permit.
struct Ticket {
    throttle: Arc<Throttle>,
    /// The limiter of the key, followed by that of the method.
    limiters: [Arc<Limiter>; 2],
    max_hold: Duration,
}

enum TicketState {
    Waiting(BoxFuture<'static, Vec<OwnedSemaphorePermit>>),
    Granted(Vec<OwnedSemaphorePermit>),
    Ended,
}

impl Limiter {
    fn delay(&self, now: Duration) -> Duration {
        self.pacer.as_ref().map_or(Duration::ZERO, |pacer| pacer.lock().delay(now))
    }
}

impl Throttle {
    pub(crate) fn start(context: &Context) -> Arc<Self> {
        let engine = DeliveryEngine::of(context);
        let throttle =
            Arc::new(Self { engine, created: Instant::now(), started: OnceLock::new(), table: Mutex::default() });
        let weak = Arc::downgrade(&throttle);
        context.supervise("throttle", RestartPolicy::Never, move || {
            if let Some(throttle) = weak.upgrade() {
                throttle.started();
            }
            std::future::pending()
        });
        throttle
    }

    /// Returns the monotonic time since the throttle was created, plus any time that tests have skipped.
    fn now(&self) -> Duration {
        self.created.elapsed() + self.engine.context.clock.advanced()
    }

    fn started(&self) -> Duration {
        *self.started.get_or_init(|| self.now())
    }

    fn limiter(&self, method: &str, key: Option<Key>, limits: CallLimits) -> Arc<Limiter> {
        let mut table = self.table.lock();
        if table.limiters.len() >= table.prune_size.max(MIN_PRUNE_SIZE) {
            let now = self.now();
            table.limiters.retain(|_, limiter| {
                Arc::strong_count(limiter) > 1 || limiter.pacer.as_ref().is_some_and(|it| !it.lock().is_idle(now))
            });
            table.prune_size = table.limiters.len() * 2;
        }
        let limiter = table.limiters.entry((method.to_owned(), key)).or_insert_with(|| {
            Arc::new(Limiter {
                turn: tokio::sync::Mutex::default(),
                slots: limits.concurrency.map(|slots| Arc::new(Semaphore::new(slots as usize))),
                pacer: limits.rate.map(|rate| Mutex::new(Pacer::new(rate, self.started()))),
            })
        });
        Arc::clone(limiter)
    }

    /// Returns a stream that reports the wait for a permit, and then holds the permit until it is dropped.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        queue: &QueueOptions,
        key: Key,
    ) -> BoxStream<'static, Result<AcquireResponse, Status>> {
        let ticket = Arc::new(Ticket {
            throttle: Arc::clone(self),
            limiters: [
                self.limiter(queue.limits_owner(), Some(key), queue.key_limits),
                self.limiter(queue.limits_owner(), None, queue.limits),
            ],
            max_hold: queue.timeout.unwrap_or(self.engine.policy.timeout).saturating_add(HOLD_MARGIN),
        });
        // Report a long wait right away, so that the sender can use the time for other keys.
        let first_update = ticket.known_delay().map(|delay| Ok(wait_update(delay)));
        let waiting = TicketState::Waiting(Arc::clone(&ticket).wait().boxed());
        let updates = stream::unfold(waiting, move |state| Arc::clone(&ticket).advance(state));
        stream::iter(first_update).chain(updates).boxed()
    }
}

/// Completes shortly after the module has started to move, or has failed over. A node that stops without a successor
/// keeps its permits.
async fn moved(context: &Context) {
    context.draining().await;
    let me = context.ownership.proposer().expect("the module only runs on a node").me;
    let stays_here = |assignment: &Assignment| assignment.movement().is_none() && assignment.names(&me.node);
    let mut states = context.ownership.states();
    let _ = states.wait_for(|state| !state.assignments.get(context.module()).is_some_and(stays_here)).await;
    sleep(MAX_CALL_GRACE).await;
}

fn wait_update(delay: Duration) -> AcquireResponse {
    AcquireResponse { is_granted: false, wait_ms: delay.as_millis() as u64 }
}

impl Ticket {
    async fn wait(self: Arc<Self>) -> Vec<OwnedSemaphorePermit> {
        let throttle = &self.throttle;
        let mut turns = Vec::new();
        let mut slots = Vec::new();
        for limiter in &self.limiters {
            turns.push(limiter.turn.lock().await);
            if let Some(semaphore) = &limiter.slots {
                slots.push(Arc::clone(semaphore).acquire_owned().await.expect("the semaphore is never closed"));
            }
            while let delay = limiter.delay(throttle.now())
                && !delay.is_zero()
            {
                throttle.engine.context.clock.sleep(delay).await;
            }
        }
        // Count the call against its key only now. Otherwise, the method's limit could bunch up the calls of one key.
        for pacer in self.limiters.iter().filter_map(|limiter| limiter.pacer.as_ref()) {
            pacer.lock().record_call(throttle.now());
        }
        slots
    }

    /// Returns the time for which the rate limits hold the attempt back, if it is long enough to report.
    fn known_delay(&self) -> Option<Duration> {
        let now = self.throttle.now();
        self.limiters.iter().map(|limiter| limiter.delay(now)).max().filter(|delay| *delay > UPDATE_INTERVAL)
    }

    /// Completes when the rate limits are known to hold the attempt back for a while, and returns that time.
    async fn long_delay(&self) -> Duration {
        loop {
            self.throttle.engine.context.clock.sleep(UPDATE_INTERVAL).await;
            if let Some(delay) = self.known_delay() {
                return delay;
            }
        }
    }

    /// Returns the next message of the stream, along with the state that follows it.
    async fn advance(self: Arc<Self>, state: TicketState) -> Option<(Result<AcquireResponse, Status>, TicketState)> {
        let context = &self.throttle.engine.context;
        let error = match state {
            TicketState::Waiting(mut wait) => tokio::select! {
                biased;
                () = context.draining() => MOVING_MESSAGE,
                slots = &mut wait => {
                    if context.tasks.gate().may_respond().is_ok() {
                        let granted = AcquireResponse { is_granted: true, wait_ms: 0 };
                        return Some((Ok(granted), TicketState::Granted(slots)));
                    }
                    "the node has lost its lease"
                }
                delay = self.long_delay() => {
                    return Some((Ok(wait_update(delay)), TicketState::Waiting(wait)));
                }
            },
            TicketState::Granted(_slots) => {
                if timeout(self.max_hold, moved(context)).await.is_ok() {
                    MOVING_MESSAGE
                } else {
                    "the permit has expired"
                }
            }
            TicketState::Ended => return None,
        };
        Some((Err(Status::unavailable(error)), TicketState::Ended))
    }
}
