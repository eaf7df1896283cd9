//! The `shipping` module, which quotes and sends parcels. Each parcel is a durable entity.

use std::collections::BTreeSet;

use outpost::{Config, Context, Entity};
use serde::{Deserialize, Serialize};
use tonic::Status;

use crate::{
    check,
    ids::IdGenerator,
    v1::{
        Address, Money, ShipRequest, ShipResponse, ShippingQuoteRequest, ShippingQuoteResponse,
        shipping_server::KeyedShipping,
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
}

impl Default for ShippingConfig {
    fn default() -> Self {
        let countries = ["AT", "CH", "DE", "FR", "GB", "JP", "KW", "NL", "US"];
        Self {
            base_cents: 490,
            per_kilogram_cents: 150,
            countries: countries.map(str::to_owned).into(),
            refused_postcodes: ["00000".to_owned()].into(),
        }
    }
}

/// Creates the `shipping` service.
#[must_use]
pub fn new(ctx: Context, config: Config<ShippingConfig>) -> Shipping {
    Shipping { config: config.into_inner(), ids: IdGenerator::new("PARCEL", ctx) }
}

/// The `shipping` service.
#[derive(Debug)]
pub struct Shipping {
    config: ShippingConfig,
    ids: IdGenerator,
}

/// The state of a parcel, which is stored under the caller's reference.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Parcel {
    /// Tracking number, or `None` if the parcel has not been shipped.
    tracking_id: Option<String>,
}

impl KeyedShipping for Shipping {
    type State = Parcel;

    async fn quote(&self, request: ShippingQuoteRequest) -> Result<ShippingQuoteResponse, Status> {
        self.config.validate_address(&check::required("address", request.address)?)?;
        Ok(ShippingQuoteResponse {
            cost: Some(Money::us_cents(self.config.cost_cents(request.weight_grams))),
            working_days: working_days(request.weight_grams),
        })
    }

    async fn ship(&self, parcel: &mut Entity<Parcel>, request: ShipRequest) -> Result<ShipResponse, Status> {
        let address = check::required("address", request.address)?;
        self.config.validate_address(&address)?;
        if self.config.refused_postcodes.contains(&address.postcode) {
            return Err(Status::failed_precondition(format!("the carrier does not deliver to {}", address.postcode)));
        }
        Ok(ShipResponse { tracking_id: parcel.tracking_id.get_or_insert_with(|| self.ids.next_id()).clone() })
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
