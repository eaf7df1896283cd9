//! Constructors for [`Money`], and the shop's base currency.

use crate::v1::Money;

/// The currency of catalog prices and shipping costs.
pub(crate) const BASE_CURRENCY: &str = "USD";

impl Money {
    /// Creates an amount from a currency code and a number of minor units, such as cents.
    pub fn new(currency_code: impl Into<String>, minor_units: i64) -> Self {
        Self { currency_code: currency_code.into(), minor_units }
    }

    pub(crate) fn us_cents(cents: i64) -> Self {
        Self::new(BASE_CURRENCY, cents)
    }
}
