//! Fires the reminders of a shard. A firing is a call like any other: it passes the gate, the budget and the layers.

use std::{
    pin::pin,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use bytes::BytesMut;
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream};
use http_body_util::Full;
use outpost_proto::{keys::metadata::CALL_ID, shard::Key};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::{Code, Status, body::Body};
use tower::ServiceExt as _;

use super::schedule::{Alarm, Schedule};
use crate::{
    BoxError,
    call::{Reply, link::frame},
    machine::{ClusterClock, clock},
    module::Context,
};

/// The most firings of one shard at a time. So one slow method delays no other entity.
const AT_ONCE: usize = 32;
/// The text in a call id between the id of a firing and the number of its attempt.
pub(super) const ATTEMPT: &str = "~try";
/// The deadline of a firing, as `grpc-timeout` has it.
const DEADLINE: &str = "60S";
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
            let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
            *next = now.max(*next) + self.gap;
            *next - self.gap
        };
        if turn > now + SLACK {
            sleep_until(turn - SLACK).await;
        }
    }
}

/// Fires reminders until the shard begins to move or to stop. Then lets the firings finish that are under way.
pub(super) fn ring<'a>(
    context: &'a Context,
    schedule: &'a Schedule,
    pace: &'a Pace,
    clock: &'a ClusterClock,
) -> BoxFuture<'a, Result<(), BoxError>> {
    Box::pin(async move {
        let due =
            pin!(stream::repeat(()).then(|()| next(schedule, pace, clock).boxed()).take_until(context.draining()));
        due.for_each_concurrent(AT_ONCE, |attempt| attempt.fire(context).boxed()).await;
        Ok(())
    })
}

/// Waits for the next reminder that is due by a trusted clock. Cancel safe.
async fn next<'a>(schedule: &'a Schedule, pace: &Pace, clock: &ClusterClock) -> Attempt<'a> {
    loop {
        let now = clock.until_trusted().await;
        match schedule.next().map(|at| Duration::from_millis(at.saturating_sub(now.0))) {
            None => schedule.changed.notified().await,
            Some(Duration::ZERO) => {
                pace.turn().await;
                if let Some((key, alarm)) = clock.trusted().and_then(|now| schedule.take_due(now.0)) {
                    return Attempt { schedule, key, alarm, error: String::new() };
                }
            }
            Some(left) => drop(timeout(left.min(MAX_SLEEP), schedule.changed.notified()).await),
        }
    }
}

/// An attempt to fire a reminder. Ends when dropped.
struct Attempt<'a> {
    schedule: &'a Schedule,
    key: Key,
    alarm: Alarm,
    error: String,
}

impl Attempt<'_> {
    async fn fire(mut self, context: &Context) {
        let status = self.call(context).await.unwrap_or_else(Status::from_error);
        if status.code() != Code::Ok {
            self.error = format!("{:?}: {}", status.code(), status.message());
            let (reminder, attempt) = (&self.alarm.reminder, self.alarm.attempts);
            if status.message() != CANCELLED {
                tracing::warn!(module = %context.module(), method = reminder.method, attempt, error = self.error, "a reminder failed");
            }
        }
    }

    async fn call(&self, context: &Context) -> Result<Status, BoxError> {
        let (Alarm { reminder, attempts, .. }, mut body) = (&self.alarm, BytesMut::new());
        frame::put_prefix(reminder.request.len(), &mut body);
        body.extend_from_slice(&reminder.request);
        let request = http::Request::post(&reminder.method)
            .version(http::Version::HTTP_2)
            .header(http::header::CONTENT_TYPE, "application/grpc")
            .header("grpc-timeout", DEADLINE)
            // A `DEDUPE` method would give the same id the same error for ever.
            .header(CALL_ID, format!("{}{ATTEMPT}{attempts}", reminder.firing()));
        let response = context.channel().oneshot(request.body(Body::new(Full::new(body.freeze())))?).await?;
        let reply = Reply::read(response).await;
        Ok(Status::from_header_map(reply.trailers.as_ref().unwrap_or(&reply.headers))
            .ok_or("the answer has no status")?)
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.schedule.attempted(&self.key, &self.alarm.reminder, clock::wall().0, std::mem::take(&mut self.error));
    }
}

/// The message with which an entity refuses a firing that it does not expect.
pub(super) const CANCELLED: &str = "the reminder has fired already, or was cancelled";
