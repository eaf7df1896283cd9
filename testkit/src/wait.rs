//! Helpers that wait for a condition and panic with a descriptive message on timeout.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

/// Timeout for all waits. A passing test should never come close to it.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Polls `check` until it succeeds, and returns its result.
///
/// `reason` describes the expected condition, and an error from `check` should describe the current state.
///
/// # Panics
/// Panics after 30 seconds. The panic message includes `reason` and the last error returned by `check`.
pub async fn until<T>(reason: &str, mut check: impl AsyncFnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        match timeout(WAIT_TIMEOUT, check()).await {
            Ok(Ok(found)) => return found,
            Ok(Err(seen)) if Instant::now() > deadline => panic!("timed out waiting for {reason}; last state: {seen}"),
            Ok(Err(_)) => sleep(Duration::from_millis(10)).await,
            Err(_) => panic!("timed out waiting for {reason}: the check itself did not complete"),
        }
    }
}

/// Awaits `future` with a timeout, and returns its output.
///
/// # Panics
/// Panics if the future does not complete within 30 seconds. The panic message includes `reason`.
pub async fn within<T>(reason: &str, future: impl Future<Output = T>) -> T {
    timeout(WAIT_TIMEOUT, future).await.unwrap_or_else(|_| panic!("timed out waiting for {reason}"))
}
