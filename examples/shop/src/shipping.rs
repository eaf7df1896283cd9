//! The `shipping` module, an example of in-memory state that is checkpointed periodically.

use std::collections::BTreeSet;

use outpost::{BoxError, Config, Context, SerdeState, State};
use serde::{Deserialize, Serialize};
use tonic::{Request, Response, Status};

use crate::{
    check,
    ids::IdGenerator,
    recent::BoundedMap,
    v1::{
        Address, Money, ShipRequest, ShipResponse, ShippingCancelRequest, ShippingQuoteRequest, ShippingQuoteResponse,
        shipping_server::{self, ShippingServer},
    },
};

/// Settings from the `[modules.shipping]` table of the configuration file.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ShippingConfig {
    /// Base price of a parcel, in US cents.
    pub base_cents: u32,
    /// Additional price per kilogram, in US cents. The weight is rounded up to a whole kilogram.
    pub per_kilogram_cents: u32,
    /// Countries that the shop ships to, as two-letter ISO 3166 codes.
    pub countries: BTreeSet<String>,
    /// Postcodes that the carrier rejects. These are only rejected by `Ship` and not by `Quote`, so an order fails
    /// after the payment has been taken.
    pub refused_postcodes: BTreeSet<String>,
    /// Number of recent parcels to retain for cancellations and retries. The oldest are evicted first.
    pub max_parcels: usize,
}

impl Default for ShippingConfig {
    fn default() -> Self {
        let countries = ["AT", "CH", "DE", "FR", "GB", "JP", "KW", "NL", "US"];
        Self {
            base_cents: 490,
            per_kilogram_cents: 150,
            countries: countries.map(str::to_owned).into(),
            refused_postcodes: ["00000".to_owned()].into(),
            max_parcels: 10_000,
        }
    }
}

/// Creates the `shipping` service.
///
/// # Errors
/// This factory never fails.
pub async fn new(
    ctx: Context,
    config: Config<ShippingConfig>,
    parcels: State<SerdeState<Parcels>>,
) -> Result<ShippingServer<Shipping>, BoxError> {
    Ok(ShippingServer::new(Shipping { config: config.into_inner(), ids: IdGenerator::new("PARCEL", ctx), parcels }))
}

/// The `shipping` service, which retains the tracking IDs of the most recent `max_parcels` parcels.
#[derive(Debug)]
pub struct Shipping {
    config: ShippingConfig,
    ids: IdGenerator,
    parcels: State<SerdeState<Parcels>>,
}

/// The recently shipped parcels.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Parcels {
    /// Tracking IDs, keyed by the caller's reference.
    sent: BoundedMap<String>,
}

#[tonic::async_trait]
impl shipping_server::Shipping for Shipping {
    async fn quote(&self, request: Request<ShippingQuoteRequest>) -> Result<Response<ShippingQuoteResponse>, Status> {
        let ShippingQuoteRequest { address, weight_grams } = request.into_inner();
        let address = check::required("address", address)?;
        self.config.validate_address(&address)?;
        Ok(Response::new(ShippingQuoteResponse {
            cost: Some(Money::us_cents(self.config.cost_cents(weight_grams))),
            working_days: working_days(weight_grams),
        }))
    }

    async fn ship(&self, request: Request<ShipRequest>) -> Result<Response<ShipResponse>, Status> {
        let ShipRequest { reference, address, weight_grams: _ } = request.into_inner();
        check::id("reference", &reference)?;
        let address = check::required("address", address)?;
        self.config.validate_address(&address)?;
        if self.config.refused_postcodes.contains(&address.postcode) {
            return Err(Status::failed_precondition(format!("the carrier does not deliver to {}", address.postcode)));
        }
        // Hold the write lock across the lookup and the insert, so that concurrent retries cannot ship twice.
        let mut parcels = self.parcels.write();
        if let Some(sent_before) = parcels.sent.get(&reference) {
            return Ok(Response::new(ShipResponse { tracking_id: sent_before.clone() }));
        }
        let tracking_id = self.ids.next_id();
        parcels.sent.insert(reference, tracking_id.clone(), self.config.max_parcels);
        Ok(Response::new(ShipResponse { tracking_id }))
    }

    async fn cancel(&self, request: Request<ShippingCancelRequest>) -> Result<Response<()>, Status> {
        let reference = request.into_inner().reference;
        self.parcels.write().sent.remove(&reference);
        Ok(Response::new(()))
    }
}

impl ShippingConfig {
    fn validate_address(&self, address: &Address) -> Result<(), Status> {
        for (field, value) in [
            ("recipient", &address.recipient),
            ("street", &address.street),
            ("city", &address.city),
            ("postcode", &address.postcode),
            ("country_code", &address.country_code),
        ] {
            if value.trim().is_empty() {
                return Err(Status::invalid_argument(format!("`address.{field}` is required")));
            }
        }
        let country = &address.country_code;
        if !self.countries.contains(country) {
            return Err(Status::failed_precondition(format!("the shop does not ship to {country}")));
        }
        Ok(())
    }

    fn cost_cents(&self, weight_grams: u32) -> i64 {
        let kilograms = i64::from(weight_grams.div_ceil(1_000));
        i64::from(self.base_cents) + kilograms * i64::from(self.per_kilogram_cents)
    }
}

/// Returns the delivery time in working days, which is longer for heavy parcels.
fn working_days(weight_grams: u32) -> u32 {
    if weight_grams <= 5_000 { 2 } else { 4 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shipping_cost_rounds_up_to_full_kilograms() {
        let config = ShippingConfig::default();
        let cost = [0, 1, 1_000, 1_001].map(|grams| config.cost_cents(grams));
        assert_eq!(cost, [490, 640, 640, 790]);
        assert!(config.cost_cents(u32::MAX) > 0);
    }

    #[test]
    fn incomplete_address_error_names_the_field() {
        let address = Address { recipient: "Ada".into(), street: " ".into(), ..Address::default() };
        let error = ShippingConfig::default().validate_address(&address).unwrap_err();
        assert_eq!(error.message(), "`address.street` is required");
    }
}
