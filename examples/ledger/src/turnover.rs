//! The `turnover` module, which builds per-account credit and debit totals from the ledger's events.

use outpost::Entity;
use serde::{Deserialize, Serialize};

use crate::accounts::Posted;

/// The totals of one account.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Totals {
    /// The sum of the positive entries.
    pub credits: u64,
    /// The sum of the negative entries, without its sign.
    pub debits: u64,
}

/// The service that keeps the totals, with one entity for each account.
#[derive(Debug)]
pub struct Turnover;

#[outpost::service]
impl Turnover {
    /// Returns the account's totals.
    pub async fn get(&self, totals: &Entity<Totals>) -> Totals {
        Totals::clone(totals)
    }

    /// Adds an entry to the account's totals. A durable entity receives each event exactly once.
    #[subscribe(key = posted.account)]
    pub async fn on_posted(&self, totals: &mut Entity<Totals>, posted: Posted) {
        let total = if posted.amount < 0 { &mut totals.debits } else { &mut totals.credits };
        *total = total.saturating_add(posted.amount.unsigned_abs().into());
    }
}
