//! Call deadlines, represented as `grpc-timeout` on the wire and as an `Instant` in process.

use std::{future::poll_fn, pin::Pin, task::Poll, time::Duration};

use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::{
    task::coop::unconstrained,
    time::{Instant, sleep_until},
};

use super::{CallContext, error::CallError};

pub const HEADER: &str = "grpc-timeout";
/// Pre-parsed form of [`HEADER`], which makes header lookups cheaper.
pub(crate) const NAME: HeaderName = HeaderName::from_static(HEADER);

/// Returns the time remaining until the current call's deadline, or `None` if it has no deadline.
///
/// Returns zero if the deadline has already passed.
///
/// Handles propagate the deadline automatically, so a nested call never outlasts the deadline of the call that made it.
/// Spawned tasks are not part of a call and have no deadline.
///
/// ```
/// # use std::time::Duration;
/// let query_timeout = outpost::remaining().unwrap_or(Duration::from_secs(30));
/// ```
#[must_use]
pub fn remaining() -> Option<Duration> {
    CallContext::current().deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
}

/// Returns the earlier of the inherited deadline and the deadline implied by the request's timeout.
#[inline]
pub(crate) fn of(timeout: Option<&[u8]>, inherited: Option<Instant>) -> Option<Instant> {
    // tonic ignores a malformed timeout. We do the same so that all call paths behave identically.
    let Some(timeout) = timeout.and_then(parse) else { return inherited };
    let own = Instant::now() + timeout;
    Some(inherited.map_or(own, |inherited| inherited.min(own)))
}

/// Sets `grpc-timeout` to the time remaining, for a request that is sent to another process or to a tonic server.
pub fn write(deadline: Instant, headers: &mut HeaderMap) {
    let left = deadline.saturating_duration_since(Instant::now());
    headers.insert(HEADER, format(left));
}

/// Waits for `response`, failing if the deadline expires first.
///
/// The future is never polled if the deadline has already passed. It is taken by reference because it is expensive to
/// move.
pub(crate) fn within<T, E: From<CallError>>(
    deadline: Option<Instant>,
    mut response: Pin<&mut impl Future<Output = Result<T, E>>>,
) -> impl Future<Output = Result<T, E>> {
    // Many calls complete on the first poll, so the timer is created lazily.
    let mut timer = None;
    poll_fn(move |cx| {
        let Some(deadline) = deadline else { return response.as_mut().poll(cx) };
        if timer.is_none() && deadline <= Instant::now() {
            return Poll::Ready(Err(CallError::DeadlineExceeded.into()));
        }
        let polled = response.as_mut().poll(cx);
        if polled.is_ready() {
            return polled;
        }
        // Use `unconstrained` so that the timer fires even if the call exhausts the task's coop budget on every poll.
        let timer = timer.get_or_insert_with(|| Box::pin(unconstrained(sleep_until(deadline))));
        timer.as_mut().poll(cx).map(|()| Err(CallError::DeadlineExceeded.into()))
    })
}

/// Parses a `grpc-timeout` value, which the [gRPC specification][1] defines as up to eight digits followed by a unit.
///
/// [1]: https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md#requests
fn parse(text: &[u8]) -> Option<Duration> {
    let (unit, digits) = text.split_last()?;
    if digits.is_empty() || digits.len() > 8 || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let value = digits.iter().fold(0, |value, digit| value * 10 + u64::from(digit - b'0'));
    match unit {
        b'H' => Some(Duration::from_secs(value * 3600)),
        b'M' => Some(Duration::from_secs(value * 60)),
        b'S' => Some(Duration::from_secs(value)),
        b'm' => Some(Duration::from_millis(value)),
        b'u' => Some(Duration::from_micros(value)),
        b'n' => Some(Duration::from_nanos(value)),
        _ => None,
    }
}

/// Formats a timeout using the most precise unit that fits in eight digits.
///
/// The value is rounded down so that forwarding a call never extends its deadline.
pub fn format(left: Duration) -> HeaderValue {
    const MAX_VALUE: u128 = 99_999_999;
    let units = [(left.as_nanos(), 'n'), (left.as_micros(), 'u'), (left.as_millis(), 'm')];
    let seconds = (u128::from(left.as_secs()).min(MAX_VALUE), 'S');
    let (value, unit) = units.into_iter().find(|(value, _)| *value <= MAX_VALUE).unwrap_or(seconds);
    HeaderValue::try_from(format!("{value}{unit}")).expect("ASCII digits and letters are valid in a header value")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_timeouts_are_parsed_as_specified() {
        assert_eq!(parse(b"1H"), Some(Duration::from_secs(3600)));
        assert_eq!(parse(b"99999999S"), Some(Duration::from_secs(99_999_999)));
        assert_eq!(parse(b"0n"), Some(Duration::ZERO));
        for bad in [&b""[..], b"S", b"1", b"123456789S", b"1s", b"-1S", b"1.5S", b" 1S"] {
            assert_eq!(parse(bad), None, "{}", String::from_utf8_lossy(bad));
        }
    }

    #[test]
    fn forwarded_deadline_never_grows() {
        for left in [0, 1, 99_999_999, 100_000_000, 123_456_789_012, 99_999_999_999_999, 3_000_000_500_000_000] {
            let left = Duration::from_nanos(left);
            let read = parse(format(left).as_bytes()).unwrap();
            assert!(read <= left, "{left:?} became {read:?}");
            // Switching to a coarser unit still leaves at least six significant digits.
            assert!(left - read <= left / 100_000, "{left:?} became {read:?}");
        }
    }
}
