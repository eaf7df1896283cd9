//! Tests the saga against a payment provider whose responses are lost, and the provider's side of that contract.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use outpost_testkit::{nodes, until};
use shop::v1::{
    CartHandle, ChargeRequest, ChargeResponse, CheckoutHandle, PaymentHandle, RefundRequest, RefundResponse,
    TokenizeRequest, TokenizeResponse,
    payment_server::{Payment, PaymentServer},
};
use tonic::{Code, Request, Response, Status};

use crate::cluster::{charge, mugs, place};

/// A provider that charges the card but fails to respond.
#[derive(Default)]
struct UnreliablePayment {
    accepts_refunds: AtomicBool,
    /// Idempotency key of the charge that has not been refunded.
    charged: Mutex<Option<String>>,
}

#[tonic::async_trait]
impl Payment for UnreliablePayment {
    async fn tokenize(&self, _: Request<TokenizeRequest>) -> Result<Response<TokenizeResponse>, Status> {
        Ok(Response::new(TokenizeResponse::default()))
    }

    async fn charge(&self, request: Request<ChargeRequest>) -> Result<Response<ChargeResponse>, Status> {
        *self.charged.lock().unwrap() = Some(request.into_inner().idempotency_key);
        Err(Status::unavailable("the bank did not respond"))
    }

    async fn refund(&self, request: Request<RefundRequest>) -> Result<Response<RefundResponse>, Status> {
        if !self.accepts_refunds.load(Ordering::Relaxed) {
            return Err(Status::failed_precondition("refunds are suspended"));
        }
        self.charged.lock().unwrap().take_if(|key| *key == request.get_ref().idempotency_key);
        Ok(Response::new(RefundResponse::default()))
    }
}

#[tokio::test]
async fn charge_with_an_unknown_outcome_is_refunded_eventually() {
    let payment = Arc::new(UnreliablePayment::default());
    // `advance` waits for all modules to be fully placed, and `recommendations` has two replicas.
    let cluster = nodes(2).fake(PaymentServer::from_arc(Arc::clone(&payment))).start(shop::app).await;
    cluster.handle::<CartHandle>("n1").add(mugs(1)).await.unwrap();
    let checkout: CheckoutHandle = cluster.handle("n1");
    let charged = until("the first attempt", async || {
        payment.charged.lock().unwrap().clone().ok_or_else(|| "the card has not been charged".to_owned())
    });
    tokio::select! {
        result = checkout.place_order(place()) => panic!("the order ended too early: {result:?}"),
        _ = charged => {}
    }
    cluster.advance(Duration::from_secs(600)).await;
    let error = checkout.place_order(place()).await.unwrap_err();
    assert_eq!(error.message(), "the order could not be completed; any payment will be refunded");
    assert!(payment.charged.lock().unwrap().is_some());

    payment.accepts_refunds.store(true, Ordering::Relaxed);
    cluster.advance(Duration::from_secs(600)).await;
    assert_eq!(*payment.charged.lock().unwrap(), None);
}

#[tokio::test]
async fn charge_that_arrives_after_its_refund_is_rejected() {
    let cluster = nodes(1).start(shop::app).await;
    let payment: PaymentHandle = cluster.handle("n1");
    payment.refund(RefundRequest { idempotency_key: "late".into() }).await.unwrap();
    assert_eq!(payment.charge(charge("late")).await.unwrap_err().code(), Code::FailedPrecondition);
    payment.charge(charge("other")).await.unwrap();
}
