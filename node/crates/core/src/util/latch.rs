//! Helper for waiting on a value that is only set once, such as a shutdown reason.

use tokio::sync::watch;

/// Waits for the channel to contain a value and returns it.
///
/// If the sender is dropped without setting a value, the future never completes.
pub async fn first_value<T: Clone>(mut receiver: watch::Receiver<Option<T>>) -> T {
    let value = receiver.wait_for(Option::is_some).await.ok().and_then(|value| value.clone());
    match value {
        Some(value) => value,
        None => std::future::pending().await,
    }
}
