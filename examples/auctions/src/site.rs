//! The `site` module, an axum router that serves the auction page and receives the bank's webhook.
//!
//! The page template is in `templates/`.

use std::sync::Arc;

use askama::Template;
use axum::{
    Form, Router,
    body::Bytes,
    extract::{MatchedPath, Path, State},
    http::{HeaderMap, Response, StatusCode},
    response::{
        Html, IntoResponse, Sse,
        sse::{Event, KeepAlive},
    },
    routing::{get, post},
};
use futures_util::TryStreamExt as _;
use outpost::{BoxError, Broadcast, Config, Secret, web::error};
use serde::{Deserialize, Serialize};
use standardwebhooks::Webhook;
use tonic::Status;

use crate::v1::{AuctionHandle, BidRequest, BillingHandle, Lot, LotId, Payment};

/// Settings from the `[modules.site]` table of the configuration file.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SiteSettings {
    /// Base64-encoded secret that the bank uses to sign its webhooks. If unset, all webhooks are rejected.
    bank_secret: Secret,
}

struct Site {
    auctions: AuctionHandle,
    billing: BillingHandle,
    lots: Broadcast<Lot>,
    bank: Option<Webhook>,
}

type HandlerResult<T> = Result<T, Response<String>>;

pub(crate) async fn new(
    settings: Config<SiteSettings>,
    auctions: AuctionHandle,
    billing: BillingHandle,
    lots: Broadcast<Lot>,
) -> Result<Router, BoxError> {
    let secret = Some(settings.bank_secret.expose().trim_start_matches("whsec_")).filter(|secret| !secret.is_empty());
    let bank = secret.map(Webhook::new).transpose()?;
    let router = Router::new()
        .route("/lots/{id}", get(page).post(bid))
        .route("/lots/{id}/live", get(live))
        .route("/hooks/bank", post(payment_webhook))
        .layer(outpost::web::routes(MatchedPath::as_str));
    Ok(router.with_state(Arc::new(Site { auctions, billing, lots, bank })))
}

#[derive(Template)]
#[template(path = "lot.html")]
struct LotPage(Lot);

async fn page(State(site): State<Arc<Site>>, Path(id): Path<String>) -> HandlerResult<Html<String>> {
    let lot = site.auctions.get(LotId { id }).await.map_err(error)?.into_inner();
    LotPage(lot).render().map(Html).map_err(|failure| error(Status::from_error(failure.into())))
}

#[derive(Deserialize)]
struct BidForm {
    bidder: String,
    cents: u64,
}

async fn bid(
    State(site): State<Arc<Site>>,
    Path(id): Path<String>,
    Form(form): Form<BidForm>,
) -> HandlerResult<StatusCode> {
    site.auctions.bid(BidRequest { id, bidder: form.bidder, cents: form.cents }).await.map_err(error)?;
    Ok(StatusCode::NO_CONTENT)
}

/// Streams the auction as server-sent events, starting with its current state and followed by every update.
async fn live(State(site): State<Arc<Site>>, Path(id): Path<String>) -> impl IntoResponse {
    let auctions = site.auctions.clone();
    // `watch` calls the closure to read the initial state, and again to catch up if it misses a broadcast.
    let lots = site.lots.watch(&id.clone(), move || {
        let auctions = auctions.clone();
        let lot = LotId { id: id.clone() };
        async move { auctions.get(lot).await }
    });
    let json = |lot: Arc<Lot>| serde_json::json!({"bidder": lot.bidder, "cents": lot.cents, "open": lot.is_open});
    Sse::new(lots.map_ok(move |lot| Event::default().data(json(lot).to_string()))).keep_alive(KeepAlive::new())
}

#[derive(Deserialize)]
struct PaymentNotification {
    buyer: String,
    auction: String,
}

/// Handles a payment notification, which must be signed according to <https://www.standardwebhooks.com>.
async fn payment_webhook(State(site): State<Arc<Site>>, headers: HeaderMap, body: Bytes) -> HandlerResult<StatusCode> {
    // The signature covers the raw bytes, so verify it before parsing the body.
    if site.bank.as_ref().is_none_or(|bank| bank.verify(&body, &headers).is_err()) {
        return Ok(StatusCode::UNAUTHORIZED);
    }
    let Ok(PaymentNotification { buyer, auction }) = serde_json::from_slice(&body) else {
        return Ok(StatusCode::BAD_REQUEST);
    };
    site.billing.settle(Payment { buyer, id: auction }).await.map_err(error)?;
    Ok(StatusCode::NO_CONTENT)
}
