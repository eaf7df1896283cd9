//! Takes the notes of the carrier. They are signed as <https://www.standardwebhooks.com> says.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use serde::Deserialize;
use standardwebhooks::Webhook;
use tonic::Status;

use super::{PageError, Shop};
use crate::v1::OrdersReportRequest;

#[derive(Deserialize)]
struct Report {
    order_id: String,
    note: String,
}

/// Returns `None` for an empty secret, with which anybody could sign.
pub(super) fn verifier(secret: &str) -> Result<Option<Webhook>, &'static str> {
    let key = Some(secret.trim_start_matches("whsec_")).filter(|key| !key.is_empty());
    key.map(Webhook::new).transpose().map_err(|_| "carrier_secret must be `whsec_` and Base64")
}

/// The signature covers the very bytes of the body, so they are read before any JSON is.
pub(super) async fn report(
    State(shop): State<Arc<Shop>>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<StatusCode, PageError> {
    let carrier = shop.carrier.as_ref().ok_or_else(|| Status::unauthenticated("the shop has no `carrier_secret`"))?;
    carrier.verify(&body, &headers).map_err(|error| Status::unauthenticated(error.to_string()))?;
    let Report { order_id, note } =
        serde_json::from_slice(&body).map_err(|error| Status::invalid_argument(error.to_string()))?;
    shop.orders.report(OrdersReportRequest { order_id, note }).await?;
    Ok(StatusCode::NO_CONTENT)
}
