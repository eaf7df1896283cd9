//! Obtains a permit for an attempt from the [throttle](crate::delivery::throttle).

use std::{ops::ControlFlow, time::Duration};

use outpost_call::call::channel::Channel;
use outpost_proto::{
    cluster::v1::{AcquireRequest, AcquireResponse, queues_client::QueuesClient},
    shard::Key,
};
use tonic::{Status, Streaming};

/// An attempt's share of a method's concurrency limits, which is released on drop.
pub(super) struct LimitPermit(Streaming<AcquireResponse>);

impl LimitPermit {
    /// Waits for a permit. `on_wait` is called with the minimum remaining time while the wait is long, and can
    /// end the wait.
    pub(super) async fn acquire(
        channel: Channel,
        method: &str,
        key: &Key,
        on_wait: impl Fn(Duration) -> ControlFlow<()>,
    ) -> Result<Self, Status> {
        let request = AcquireRequest { method: method.to_owned(), key: key.as_bytes().to_vec() };
        let mut stream = QueuesClient::new(channel).acquire(request).await?.into_inner();
        while let Some(response) = stream.message().await? {
            if response.is_granted {
                return Ok(Self(stream));
            }
            if on_wait(Duration::from_millis(response.wait_ms)).is_break() {
                return Err(Status::resource_exhausted("the rate limit has been reached"));
            }
        }
        Err(Status::unavailable("the stream ended without a permit"))
    }

    /// Completes when the permit no longer counts toward the limits, and returns the reason.
    pub(super) async fn lost(&mut self) -> String {
        self.0.message().await.err().map_or_else(|| "the stream ended".to_owned(), |status| status.message().to_owned())
    }
}
