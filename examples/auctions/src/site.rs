//! The `site` module, an axum router that serves the auction pages and receives the bank's webhook.
//!
//! The page templates are in `templates/`.

use std::{convert::Infallible, sync::Arc};

use askama::Template;
use axum::{
    Form, Router,
    body::Bytes,
    extract::{MatchedPath, Path, State},
    http::{HeaderMap, StatusCode},
    response::{
        Html, IntoResponse, Sse,
        sse::{Event, KeepAlive},
    },
    routing::{get, post},
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use outpost::{BoxError, Broadcast, Config, Queries, Secret, web};
use serde::{Deserialize, Serialize};
use serde_json::json;
use standardwebhooks::Webhook;

use crate::{
    auction::{Auction, BIDS, OPEN},
    v1::{AuctionHandle, BidRequest, BillingHandle, Lot, LotId, Payment},
};

/// Number of auctions on each page of the front page.
const PAGE_SIZE: u32 = 10;

/// Settings from the `[modules.site]` table of the configuration file.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SiteSettings {
    /// Base64-encoded secret that the bank uses to sign its webhooks. If unset, all webhooks are rejected.
    bank_secret: Secret,
}

struct Site {
    auctions: AuctionHandle,
    queries: Queries<Auction>,
    billing: BillingHandle,
    lots: Broadcast<Lot>,
    bank: Option<Webhook>,
}

pub(crate) async fn new(
    settings: Config<SiteSettings>,
    auctions: AuctionHandle,
    queries: Queries<Auction>,
    billing: BillingHandle,
    lots: Broadcast<Lot>,
) -> Result<Router, BoxError> {
    let secret = Some(settings.bank_secret.expose().trim_start_matches("whsec_")).filter(|secret| !secret.is_empty());
    let bank = secret.map(Webhook::new).transpose()?;
    let router = Router::new()
        .route("/", get(async || render(&FrontPage)))
        .route("/live", get(live_list))
        .route("/lots/{id}", get(lot_page).post(bid))
        .route("/lots/{id}/live", get(live_lot))
        .route("/hooks/bank", post(payment_webhook))
        .layer(outpost::web::routes(MatchedPath::as_str));
    Ok(router.with_state(Arc::new(Site { auctions, queries, billing, lots, bank })))
}

fn render(page: &impl Template) -> web::Result<Html<String>> {
    Ok(Html(page.render()?))
}

#[derive(Template)]
#[template(path = "front.html")]
struct FrontPage;

#[derive(Deserialize)]
struct ListParams {
    #[serde(default)]
    page: String,
}

/// Streams one page of the open auctions as server-sent events, and sends it again whenever it changes.
///
/// All visitors who are looking at the same page share one query per node.
async fn live_list(State(site): State<Arc<Site>>, Form(params): Form<ListParams>) -> impl IntoResponse {
    let pages = site.queries.index(OPEN).limit(PAGE_SIZE).after(&params.page).watch();
    let events = pages.map_ok(|page| {
        let lots =
            page.items.iter().map(|(id, it)| json!({"id": id.to_string(), "title": it.title, "cents": it.cents}));
        Event::default().data(json!({"lots": Vec::from_iter(lots), "next": page.next_token}).to_string())
    });
    // `EventSource` doesn't expose error responses, so report an expired page token or an unfinished index as an event.
    let events = events.map(|event| {
        let event = event.unwrap_or_else(|it| Event::default().event("problem").data(json!(it.message()).to_string()));
        Ok::<_, Infallible>(event)
    });
    Sse::new(events).keep_alive(KeepAlive::new())
}

#[derive(Template)]
#[template(path = "lot.html")]
struct LotPage(Lot);

async fn lot_page(State(site): State<Arc<Site>>, Path(id): Path<String>) -> web::Result<Html<String>> {
    render(&LotPage(site.auctions.get(LotId { id }).await?.into_inner()))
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
) -> web::Result<StatusCode> {
    site.auctions.bid(BidRequest { id, bidder: form.bidder, cents: form.cents }).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
struct ResumeParams {
    /// Number of the last bid that the page has received. A new `EventSource` cannot set the `Last-Event-ID` header.
    after: Option<u64>,
}

/// Streams an auction as server-sent events: its current state and every update, along with its bid history.
async fn live_lot(
    State(site): State<Arc<Site>>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Form(params): Form<ResumeParams>,
) -> impl IntoResponse {
    // Each bid's number is its event ID, so a client that reconnects continues with the first bid that it missed.
    let last_seen = headers.get("last-event-id").and_then(|id| id.to_str().ok()?.parse().ok());
    let bids = site.queries.follow(BIDS, &id, last_seen.or(params.after));
    let bids =
        bids.map_ok(|(number, bid)| Event::default().event("bid").id(number.to_string()).data(json!(bid).to_string()));

    let auctions = site.auctions.clone();
    // `watch` calls the closure to read the initial state, and again to catch up if it misses a broadcast.
    let lots = site.lots.watch(&id.clone(), move || {
        let auctions = auctions.clone();
        let lot = LotId { id: id.clone() };
        async move { auctions.get(lot).await }
    });
    let lots = lots.map_ok(|lot| {
        Event::default().data(json!({"bidder": lot.bidder, "cents": lot.cents, "open": lot.is_open}).to_string())
    });
    Sse::new(stream::select(lots, bids)).keep_alive(KeepAlive::new())
}

#[derive(Deserialize)]
struct PaymentNotification {
    buyer: String,
    auction: String,
}

/// Handles a payment notification, which must be signed according to <https://www.standardwebhooks.com>.
async fn payment_webhook(State(site): State<Arc<Site>>, headers: HeaderMap, body: Bytes) -> web::Result<StatusCode> {
    // The signature covers the raw bytes, so verify it before parsing the body.
    if site.bank.as_ref().is_none_or(|bank| bank.verify(&body, &headers).is_err()) {
        return Ok(StatusCode::UNAUTHORIZED);
    }
    let Ok(PaymentNotification { buyer, auction }) = serde_json::from_slice(&body) else {
        return Ok(StatusCode::BAD_REQUEST);
    };
    site.billing.settle(Payment { buyer, id: auction }).await?;
    Ok(StatusCode::NO_CONTENT)
}
