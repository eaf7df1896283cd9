//! Decides whether a call that may have run is made again.
//!
//! A call that did not run is sent to another host in any case: see [`dispatch`](super::dispatch). This file decides
//! the rest: the answer was lost, or a node reports that it can't be trusted. Only the node where the call begins
//! decides, since retries of several nodes along the way would multiply.

pub(crate) mod lost_hosts;
pub(crate) mod pending;
pub(crate) mod replay;

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::HeaderMap;
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use outpost_proto::{keys::metadata as keys, v1::Delivery};
use tonic::{Code, Status, body::Body};

use crate::{
    context::{headers, message::Response},
    link::RETRY,
};
use replay::MAX_REMEMBERED;

/// The most tries of a call that may have run each time.
const MAX_TRIES: u32 = 5;

/// The retry budget of a service, as in gRPC's retry throttling (its proposal A6). An error costs one token, and an
/// answer gives a tenth back. Retries need more than half of all tokens. So in the long run at most a tenth of the
/// calls are retries, and a node that ends with many calls inside does not use up the budget.
#[derive(Debug)]
pub(crate) struct RetryBudget {
    /// Tenths of a token.
    tokens: AtomicU32,
}

/// 1000 tokens, the most that the proposal allows.
const FULL: u32 = 10_000;
const ERROR: u32 = 10;
const RESPONSE: u32 = 1;

impl Default for RetryBudget {
    fn default() -> Self {
        Self { tokens: AtomicU32::new(FULL) }
    }
}

impl RetryBudget {
    pub(crate) fn responded(&self) {
        // The budget is full most of the time, and then nothing is written.
        if self.tokens.load(Ordering::Relaxed) < FULL {
            self.change(|tokens| (tokens + RESPONSE).min(FULL));
        }
    }

    /// Counts a failed call. Returns whether the call may be made again.
    pub(crate) fn failed(&self) -> bool {
        self.change(|tokens| tokens.saturating_sub(ERROR)) > FULL / 2
    }

    fn change(&self, change: impl Fn(u32) -> u32) -> u32 {
        let before = self.tokens.update(Ordering::Relaxed, Ordering::Relaxed, &change);
        change(before)
    }
}

/// The number of times that a call was made.
#[derive(Debug, Default)]
pub(crate) struct Tries(u32);

impl Tries {
    /// Counts a try that failed, and after which the module may have run. Returns the pause before the next try, or
    /// `None` if there must be none.
    ///
    /// `found` says that the call will find the answers that an instance has kept, wherever it goes next. That is not
    /// so if the module has several instances, or moves without its answers.
    pub(crate) fn again(&mut self, delivery: Delivery, found: bool, budget: &RetryBudget) -> Option<Duration> {
        self.0 += 1;
        let harmless = match delivery {
            Delivery::Once => false,
            Delivery::Idempotent => true,
            Delivery::Dedupe => found,
        };
        // The budget counts the error even if this call may not be made again.
        let is_within_budget = budget.failed();
        if is_within_budget && harmless && self.0 < MAX_TRIES { Some(RETRY.jittered(self.0)) } else { None }
    }
}

/// The end of a try, as far as it tells whether the module ran.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TryOutcome {
    /// The module has answered, or another try would end with the same error.
    Responded,
    NotRun,
    /// The answer was lost, or can't be trusted.
    MayHaveRun,
}

impl TryOutcome {
    pub(crate) fn of(ended: Result<&HeaderMap, &Status>) -> Self {
        let (not_run, may_have_run) = match ended {
            Ok(headers) => (headers::is_not_executed(headers), headers::may_have_run(headers)),
            Err(status) => {
                let outcome = status.metadata().get(keys::OUTCOME);
                let is_unknown = outcome.is_some_and(|outcome| outcome == headers::UNKNOWN);
                (headers::is_not_executed(status.metadata().as_ref()), is_unknown && status.code() == Code::Unavailable)
            }
        };
        match (not_run, may_have_run) {
            (true, _) => Self::NotRun,
            (false, true) => Self::MayHaveRun,
            (false, false) => Self::Responded,
        }
    }
}

/// Reads an answer to its end, or until it is too large to remember. If the answer ends with a node's own error, the
/// response has that error in its headers.
///
/// # Errors
/// The reason why the answer broke off.
pub(crate) async fn arrived(response: Response) -> Result<Response, Status> {
    let (mut parts, mut body) = response.into_parts();
    let mut frames = Vec::new();
    let mut size = 0;
    while size <= MAX_REMEMBERED {
        match body.frame().await {
            None => break,
            Some(Err(broken)) => return Err(broken),
            Some(Ok(frame)) => {
                if let Some(trailers) = frame.trailers_ref().filter(|trailers| headers::is_of_a_node(trailers)) {
                    parts.headers.extend(trailers.clone());
                    return Ok(Response::from_parts(parts, Body::empty()));
                }
                size += frame.data_ref().map_or(0, Bytes::len);
                frames.push(Ok(frame));
            }
        }
    }
    let body = if frames.is_empty() {
        Body::empty()
    } else {
        Body::new(StreamBody::new(stream::iter(frames).chain(BodyStream::new(body))))
    };
    Ok(Response::from_parts(parts, body))
}

/// Returns whether a call ended because of where its module is, and not because of the module. Then another try may
/// help. A module's own status never says so.
pub(crate) fn ended_on_the_way(status: &Status) -> bool {
    status.code() == Code::Unavailable && status.metadata().contains_key(keys::OUTCOME)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_is_tried_at_most_five_times_with_growing_pauses() {
        let budget = RetryBudget::default();
        let mut tries = Tries::default();
        let pauses: Vec<Duration> =
            std::iter::from_fn(|| tries.again(Delivery::Idempotent, true, &budget)).take(20).collect();
        assert_eq!(pauses.len(), 4);
        for (pause, nominal) in pauses.iter().zip([50, 100, 200, 400].map(Duration::from_millis)) {
            assert!((nominal.mul_f64(0.79)..nominal.mul_f64(1.21)).contains(pause), "{pauses:?}");
        }
    }

    #[test]
    fn only_safe_calls_are_retried() {
        let again = |delivery, found| Tries::default().again(delivery, found, &RetryBudget::default()).is_some();
        assert_eq!([again(Delivery::Once, false), again(Delivery::Once, true)], [false, false]);
        assert_eq!([again(Delivery::Idempotent, false), again(Delivery::Idempotent, true)], [true, true]);
        assert_eq!([again(Delivery::Dedupe, false), again(Delivery::Dedupe, true)], [false, true]);
    }

    #[test]
    fn failures_exhaust_retry_budget_and_answers_refill_it() {
        let budget = RetryBudget::default();
        let allowed = (0..2000).filter(|_| budget.failed()).count();
        assert_eq!(allowed, 499);
        // No token is left. 5,020 answers bring back 502 of 1,000. The first failure leaves 501, which is more than
        // half. The second leaves 500.
        for _ in 0..5_020 {
            budget.responded();
        }
        assert_eq!((0..10).filter(|_| budget.failed()).count(), 1);
        for _ in 0..100_000 {
            budget.responded();
        }
        assert_eq!(budget.tokens.load(Ordering::Relaxed), FULL);
    }
}
