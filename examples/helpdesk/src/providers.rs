//! Calls to other systems. Webhooks are really sent, but payments and email only write to the log.

use outpost::{Queue, Rate, prelude::*, retry_after};
use reqwest::{Client, ClientBuilder, StatusCode, Url, redirect::Policy};
use tonic::{Request, Response};

use crate::{MINUTE, require, v1::providers_server::Providers, v1::*};

pub fn module() -> Module {
    let webhooks = Queue::new(ProvidersCall::webhook).key(host).rate_per_key(Rate::per_second(5));
    let providers = Module::new("providers", async |settings: Config<Settings>| {
        let client = http_client().https_only(!settings.allow_http).build();
        client.map(|client| ProvidersServer::new(Gateway(client)))
    });
    providers.stateless().queue(webhooks).queue(Queue::new(ProvidersCall::review).max_attempts(200))
}

/// Configures reqwest to use ring, as Outpost does, so that only one cryptography library is compiled.
#[allow(deprecated, reason = "rustls prefers AWS-LC for its post-quantum key exchange")]
pub fn http_client() -> ClientBuilder {
    let _ = rustls::crypto::ring::default_provider().install_default();
    Client::builder().redirect(Policy::none())
}

fn host(notice: &Notice) -> String {
    Url::parse(&notice.to).ok().and_then(|url| url.host_str().map(str::to_owned)).unwrap_or_default()
}

struct Gateway(Client);

/// Stands in for a request to the payment provider, which refuses one of the test cards.
fn payment(step: &str, team: &Team, refused_card: Option<&str>) -> Result<Response<()>, Status> {
    require(refused_card != Some(&team.card), "The card was refused.")?;
    tracing::info!(team = team.id, "{step} succeeded");
    Ok(Response::new(()))
}

#[tonic::async_trait]
impl Providers for Gateway {
    async fn charge(&self, team: Request<Team>) -> Result<Response<()>, Status> {
        payment("charge", team.get_ref(), Some("declined"))
    }

    async fn review(&self, team: Request<Team>) -> Result<Response<()>, Status> {
        payment("review", team.get_ref(), Some("stolen"))
    }

    async fn refund(&self, team: Request<Team>) -> Result<Response<()>, Status> {
        payment("refund", team.get_ref(), None)
    }

    async fn mail(&self, notice: Request<Notice>) -> Result<Response<()>, Status> {
        tracing::info!(to = notice.get_ref().to, "email: {}", notice.get_ref().text);
        Ok(Response::new(()))
    }

    async fn webhook(&self, notice: Request<Notice>) -> Result<Response<()>, Status> {
        let id = notice.metadata().get("idempotency-key").map(|id| id.as_bytes()).unwrap_or_default();
        let post = self.0.post(&notice.get_ref().to).header("webhook-id", id).json(notice.get_ref());
        match post.send().await.map_err(|it| Status::unavailable(it.without_url().to_string()))?.status() {
            status if status.is_success() => Ok(Response::new(())),
            StatusCode::TOO_MANY_REQUESTS => Err(retry_after(Status::unavailable("rate limited"), MINUTE)),
            status => Err(Status::unavailable(format!("the endpoint responded with {status}"))),
        }
    }
}
