//! Keeps the open invoices of each buyer.

use std::collections::HashMap;

use outpost::{BoxError, Entities, Entity, KeyedService};
use tonic::Status;

use crate::v1::{
    Account, Buyer, Payment, Sold,
    billing_server::{BillingServer, KeyedBilling},
};

/// The cents of each invoice, by the id of its auction.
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

    /// An event changes a durable entity exactly once. So an invoice that was settled never comes back.
    async fn on_sold(&self, account: &mut Entity<Invoices>, sold: Sold) -> Result<(), Status> {
        account.insert(sold.id, sold.cents);
        Ok(())
    }

    async fn settle(&self, account: &mut Entity<Invoices>, payment: Payment) -> Result<(), Status> {
        account.remove(&payment.id);
        Ok(())
    }
}
