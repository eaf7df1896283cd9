use outpost::BoxError;
use tonic::{Request, Response, Status};

use crate::v1::payments_server::{Payments, PaymentsServer};
use crate::v1::{Payment, Receipt};

pub struct Provider;

#[tonic::async_trait]
impl Payments for Provider {
    async fn charge(&self, request: Request<Payment>) -> Result<Response<Receipt>, Status> {
        // This method can run more than once, so a real provider must be given the trip as an idempotency key.
        let Payment { trip, card, .. } = request.into_inner();
        match card.as_str() {
            "expired" => Err(Status::failed_precondition("the card has expired")),
            "offline" => Err(Status::unavailable("the provider is not responding")),
            _ => Ok(Response::new(Receipt { number: format!("receipt-{trip}") })),
        }
    }

    async fn void(&self, request: Request<Payment>) -> Result<Response<()>, Status> {
        println!("voided the payment for {}", request.get_ref().trip);
        Ok(Response::new(()))
    }
}

pub async fn new() -> Result<PaymentsServer<Provider>, BoxError> {
    Ok(PaymentsServer::new(Provider))
}
