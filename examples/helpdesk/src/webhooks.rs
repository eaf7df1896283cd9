//! The `webhooks` module, which posts each ticket update to a URL that the team has chosen.

mod endpoint;
mod page;

use std::time::Duration;

use outpost::prelude::*;
use outpost::{CallMetadata, Queue, Rate, retry_after};
use reqwest::redirect::Policy;
use reqwest::{Client, StatusCode, Url};

use crate::tickets::TicketUpdated;

/// How long a webhook is retried before it is dropped. This limits the backlog of a dead endpoint.
const DEADLINE: Duration = Duration::from_hours(1);
/// How long all webhooks to a host wait after it has responded with `429 Too Many Requests`.
const THROTTLE_DELAY: Duration = Duration::from_mins(1);
/// Every change to a ticket leaves two finished jobs, which would otherwise be kept for a day.
const RETENTION: Duration = Duration::from_mins(10);

pub fn module() -> Module {
    // The limits hold for the whole cluster, and hosts take turns.
    let deliveries = Queue::of::<WebhooksDeliverArgs>()
        .key(|delivery| host(&delivery.url))
        .rate_per_key(Rate::per_second(5))
        .concurrency_per_key(4)
        .pause_on_retry_after()
        .timeout(Duration::from_secs(10))
        .backoff(Duration::from_secs(5), Duration::from_mins(10))
        // The deadline comes first, so a broken endpoint leaves no dead letters.
        .max_attempts(100)
        .retention(RETENTION);
    let events = Queue::of::<WebhooksOnTicketUpdatedArgs>().retention(RETENTION);
    Module::service("webhooks", Webhooks::new)
        .schema("webhooks", outpost::migrate!("migrations/webhooks"))
        .queue(deliveries)
        .queue(events)
        .routes(page::router)
        .at("/webhooks")
}

fn host(url: &str) -> String {
    match Url::parse(url) {
        Ok(url) => url.host_str().unwrap_or_default().to_owned(),
        Err(_) => String::new(),
    }
}

struct Webhooks {
    db: Db,
    jobs: JobQueue<WebhooksHandle>,
    client: Client,
}

#[outpost::service]
impl Webhooks {
    #[allow(
        deprecated,
        reason = "rustls prefers AWS-LC for its post-quantum key exchange"
    )]
    fn new(db: Db, jobs: JobQueue<WebhooksHandle>) -> reqwest::Result<Self> {
        // Use ring, as Outpost does, so that only one cryptography library is compiled.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = Client::builder().redirect(Policy::none()).build()?;
        Ok(Self { db, jobs, client })
    }

    #[subscribe]
    pub async fn on_ticket_updated(
        &self,
        tx: &mut Tx,
        event: TicketUpdated,
    ) -> outpost::Result<()> {
        if let Some(url) = endpoint::find(&mut **tx, event.team).await? {
            self.jobs
                .enqueue_in(tx, WebhooksCall::deliver(url, event).within(DEADLINE))?;
        }
        Ok(())
    }

    pub async fn deliver(
        &self,
        metadata: &CallMetadata,
        url: String,
        event: TicketUpdated,
    ) -> outpost::Result<()> {
        // The team may have changed its URL or been deleted while this job was waiting.
        if endpoint::find(&self.db, event.team).await?.as_ref() != Some(&url) {
            return Ok(());
        }
        // All attempts have the same ID, so the receiver can ignore duplicates.
        let id = metadata.idempotency_key().unwrap_or_default();
        let request = self.client.post(url).header("webhook-id", id).json(&event);
        // A URL can contain a secret, so keep it out of the logs.
        let response = request.send().await.map_err(reqwest::Error::without_url)?;
        if response.status().is_success() {
            return Ok(());
        }
        let error =
            Status::unavailable(format!("the endpoint responded with {}", response.status()));
        if response.status() == StatusCode::TOO_MANY_REQUESTS {
            return Err(retry_after(error, THROTTLE_DELAY).into());
        }
        Err(error.into())
    }
}
