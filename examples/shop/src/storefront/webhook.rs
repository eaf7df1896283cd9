//! Receives delivery notes from the carrier, signed according to <https://www.standardwebhooks.com>.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use outpost::web;
use serde::Deserialize;
use standardwebhooks::Webhook;
use tonic::Status;

use super::StorefrontState;
use crate::v1::OrdersReportRequest;

#[derive(Deserialize)]
struct CarrierReport {
    order_id: String,
    note: String,
}

/// Creates the signature verifier. Returns `None` if the secret is empty, because anyone could forge its signatures.
pub(super) fn verifier(secret: &str) -> Result<Option<Webhook>, &'static str> {
    let key = Some(secret.trim_start_matches("whsec_")).filter(|key| !key.is_empty());
    key.map(Webhook::new).transpose().map_err(|_| "invalid `carrier_secret`: expected `whsec_` followed by Base64")
}

/// Verifies a webhook request and adds its note to the order.
///
/// The signature covers the exact bytes of the body, so the handler extracts `Bytes` rather than `Json`.
pub(super) async fn report(
    State(shop): State<Arc<StorefrontState>>,
    headers: HeaderMap,
    body: Bytes,
) -> web::Result<StatusCode> {
    let carrier = shop.carrier.as_ref().ok_or_else(|| Status::unauthenticated("`carrier_secret` is not configured"))?;
    carrier.verify(&body, &headers).map_err(|error| Status::unauthenticated(error.to_string()))?;
    let CarrierReport { order_id, note } =
        serde_json::from_slice(&body).map_err(|error| Status::invalid_argument(error.to_string()))?;
    shop.orders.report(OrdersReportRequest { order_id, note }).await?;
    Ok(StatusCode::NO_CONTENT)
}
