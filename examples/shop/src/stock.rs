//! The `stock` module, which tracks how many units of each product are left.
//!
//! Neither method has to detect duplicates, because a one-way call changes a durable entity exactly once.
//!
//! A whole warehouse is a single entity, which lets an order reserve all of its products in one transaction. Writes to
//! an entity are serialized, so a busier shop would use one entity for each product instead.

use std::collections::BTreeMap;

use outpost::{Config, Entity};
use serde::{Deserialize, Serialize};
use tonic::Status;

use crate::v1::{Reservation, stock_server::KeyedStock};

/// Settings from the `[modules.stock]` table of the configuration file.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StockConfig {
    /// Number of units of each product that a warehouse starts with.
    pub initial_units: u64,
}

impl Default for StockConfig {
    fn default() -> Self {
        Self { initial_units: 100_000_000 }
    }
}

/// Creates the `stock` service.
#[must_use]
pub fn new(config: Config<StockConfig>) -> Stock {
    Stock { initial_units: config.into_inner().initial_units }
}

/// The `stock` service.
#[derive(Debug)]
pub struct Stock {
    initial_units: u64,
}

/// The state of a warehouse.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Warehouse {
    /// Number of units that have been reserved or shipped, keyed by product ID.
    taken: BTreeMap<String, u64>,
}

impl KeyedStock for Stock {
    type State = Warehouse;

    async fn reserve(&self, warehouse: &mut Entity<Warehouse>, reservation: Reservation) -> Result<(), Status> {
        for (product_id, units) in reservation.units {
            let taken = warehouse.taken.entry(product_id.clone()).or_default();
            *taken += u64::from(units);
            if *taken > self.initial_units {
                // Returning an error rolls back the whole reservation.
                return Err(Status::failed_precondition(format!("`{product_id}` is sold out")));
            }
        }
        Ok(())
    }

    async fn release(&self, warehouse: &mut Entity<Warehouse>, reservation: Reservation) -> Result<(), Status> {
        for (product_id, units) in reservation.units {
            let taken = warehouse.taken.entry(product_id).or_default();
            *taken = taken.saturating_sub(units.into());
        }
        Ok(())
    }
}
