//! Waits for news that comes once, such as the reason why a part of the node has ended.

use tokio::sync::watch;

/// Waits until the channel has a value, and returns it. Never returns if the sender ends without one: no news will come.
pub(crate) async fn first_value<T: Clone>(mut news: watch::Receiver<Option<T>>) -> T {
    let value = news.wait_for(Option::is_some).await.ok().and_then(|value| value.clone());
    match value {
        Some(value) => value,
        None => std::future::pending().await,
    }
}
