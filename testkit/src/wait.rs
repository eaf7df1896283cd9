//! Waits for facts. A wait that fails reports its reason and the last state.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

/// The time after which a wait has failed. Normal waits are far shorter.
pub(crate) const LIMIT: Duration = Duration::from_secs(30);

/// Calls `check` until it succeeds. Its error describes the current state.
///
/// # Panics
/// After 30 seconds. The message has the reason and the last state.
pub async fn until<T>(reason: &str, mut check: impl AsyncFnMut() -> Result<T, String>) -> T {
    let given_up_at = Instant::now() + LIMIT;
    loop {
        match timeout(LIMIT, check()).await {
            Ok(Ok(found)) => return found,
            Ok(Err(seen)) if Instant::now() > given_up_at => panic!("waited for {reason}; last seen: {seen}"),
            Ok(Err(_)) => sleep(Duration::from_millis(10)).await,
            Err(_) => panic!("waited for {reason}; a look at it does not end"),
        }
    }
}

/// Waits for a future that must end.
///
/// # Panics
/// After 30 seconds. The message has the reason.
pub async fn within<T>(reason: &str, future: impl Future<Output = T>) -> T {
    timeout(LIMIT, future).await.unwrap_or_else(|_| panic!("waited for {reason}; it did not come"))
}
