//! The `billing` module, which tracks each buyer's unpaid invoices.

use std::collections::HashMap;

use outpost::{BoxError, Entities, Entity, KeyedService};
use tonic::Status;

use crate::v1::{
    Account, Buyer, Payment, Sold,
    billing_server::{BillingServer, KeyedBilling},
};

/// Invoice amounts in cents, keyed by auction ID.
type Invoices = HashMap<String, u64>;

pub(crate) async fn new(
    accounts: Entities<Invoices>,
) -> Result<BillingServer<KeyedService<Billing, Invoices>>, BoxError> {
    Ok(BillingServer::new(accounts.serve(Billing)))
}

pub(crate) struct Billing;

impl KeyedBilling for Billing {
    type State = Invoices;

    async fn get(&self, account: &Entity<Invoices>, _: Buyer) -> Result<Account, Status> {
        Ok(Account { invoices: (**account).clone() })
    }

    /// Creates an invoice for a sold lot.
    ///
    /// An event is applied to a durable entity exactly once, so a redelivery cannot recreate an invoice that has
    /// already been paid.
    async fn on_sold(&self, account: &mut Entity<Invoices>, sold: Sold) -> Result<(), Status> {
        account.insert(sold.id, sold.cents);
        Ok(())
    }

    async fn settle(&self, account: &mut Entity<Invoices>, payment: Payment) -> Result<(), Status> {
        // Removing the invoice is idempotent, so it is safe for the bank to retry its webhook.
        account.remove(&payment.id);
        Ok(())
    }
}
