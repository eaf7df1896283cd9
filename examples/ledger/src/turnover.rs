//! The `turnover` module, which builds per-account credit and debit totals from the ledger's events.

use outpost::Entity;
use serde::{Deserialize, Serialize};
use tonic::Status;

use crate::v1::{BalanceRequest, Posted, TurnoverResponse, turnover_server::KeyedTurnover};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Totals {
    credits: u64,
    debits: u64,
}

pub(crate) struct Turnover;

impl KeyedTurnover for Turnover {
    type State = Totals;

    async fn get(&self, totals: &Entity<Totals>, _: BalanceRequest) -> Result<TurnoverResponse, Status> {
        Ok(TurnoverResponse { credits: totals.credits, debits: totals.debits })
    }

    /// Adds an entry to the account's totals.
    ///
    /// There is no need to deduplicate, because an event is applied to a durable entity exactly once.
    async fn on_posted(&self, totals: &mut Entity<Totals>, posted: Posted) -> Result<(), Status> {
        let total = if posted.amount < 0 { &mut totals.debits } else { &mut totals.credits };
        *total = total.saturating_add(posted.amount.unsigned_abs());
        Ok(())
    }
}
