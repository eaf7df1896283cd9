//! How long a call looks for a module that is on no node.

use std::{sync::Arc, time::Duration};

use outpost_proto::id::ModuleName;
use tokio::time::{Instant, sleep};
use tonic::{Code, body::Body};

use super::CATCH_UP;
use crate::{
    call::{incoming::IncomingCall, module::ModuleFacts, slot::Slot, target::Target},
    context::message::code_in,
    host::queue::QueueLimits,
};

const SECOND: Duration = Duration::from_secs(1);
const CALL_WAIT: Duration = Duration::from_secs(10);

fn nowhere() -> Arc<Slot> {
    let mut facts = ModuleFacts::plain(ModuleName::parse("echo").unwrap());
    Arc::get_mut(&mut facts).unwrap().queue_limits = QueueLimits { wait: CALL_WAIT, max: 1, max_bytes: 1 << 20 };
    let slot = Slot::starting("test.Echo".to_owned(), facts, Arc::default());
    slot.set(Target::Nowhere("its node is gone".into()));
    Arc::new(slot)
}

fn call(slot: &Arc<Slot>) -> IncomingCall {
    IncomingCall::new(Arc::clone(slot), http::Request::post("/test.Echo/Echo").body(Body::empty()).unwrap())
}

/// Returns how long a call takes to fail, if it is held up for `before` until it first waits.
async fn time_to_fail(call: IncomingCall, before: Duration) -> Duration {
    let began = Instant::now();
    let response = call.serve();
    sleep(before).await;
    assert_eq!(code_in(response.await.headers()), Some(Code::Unavailable));
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn slow_attempts_count_towards_the_wait() {
    assert_eq!(time_to_fail(call(&nowhere()), 4 * SECOND).await, CALL_WAIT);
}

#[tokio::test(start_paused = true)]
async fn call_from_a_long_queue_still_waits_for_a_move() {
    let queued = 60 * SECOND;
    assert_eq!(time_to_fail(call(&nowhere()), queued).await, queued + CALL_WAIT / 2);
}

#[tokio::test(start_paused = true)]
async fn news_does_not_renew_the_wait_of_a_forwarded_call() {
    let slot = nowhere();
    let mut forwarded = call(&slot);
    forwarded.arrival.hops = 1;
    let news = async {
        sleep(CATCH_UP / 2).await;
        slot.set(Target::Nowhere("its next node is gone too".into()));
    };
    let (took, ()) = tokio::join!(time_to_fail(forwarded, Duration::ZERO), news);
    assert_eq!(took, CATCH_UP);
}
