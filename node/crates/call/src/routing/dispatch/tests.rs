//! Tests for how long a call waits for a module that has no host.

use std::{sync::Arc, time::Duration};

use outpost_proto::id::{Epoch, ModuleName, NodeId};
use outpost_security::NodeTls;
use tokio::{
    net::{TcpSocket, TcpStream},
    task::JoinSet,
    time::{Instant, sleep},
};
use tonic::{Code, Status, body::Body};

use super::CATCH_UP_TIMEOUT;
use crate::{
    context::message::code_in,
    host::queue_limits::QueueLimits,
    link::Links,
    routing::{balance::HostSet, incoming::IncomingCall, module::ModuleInfo, slot::Slot, target::SlotTarget},
};

const SECOND: Duration = Duration::from_secs(1);
const CALL_WAIT: Duration = Duration::from_secs(10);

fn no_host() -> Arc<Slot> {
    let mut info = ModuleInfo::plain(ModuleName::parse("echo").unwrap());
    Arc::get_mut(&mut info).unwrap().queue_limits = QueueLimits { wait: CALL_WAIT, max: 1, max_bytes: 1 << 20 };
    let slot = Slot::starting("test.Echo".to_owned(), info, Arc::default());
    slot.set(SlotTarget::Nowhere("its node is gone".into()));
    Arc::new(slot)
}

fn call(slot: &Arc<Slot>) -> IncomingCall {
    IncomingCall::new(Arc::clone(slot), http::Request::post("/test.Echo/Echo").body(Body::empty()).unwrap())
}

/// Returns the time `call` takes to fail when its first poll is delayed by `before`.
async fn time_to_fail(call: IncomingCall, before: Duration) -> Duration {
    let started_at = Instant::now();
    let response = call.serve();
    sleep(before).await;
    assert_eq!(code_in(response.await.headers()), Some(Code::Unavailable));
    started_at.elapsed()
}

#[tokio::test(start_paused = true)]
async fn slow_attempts_count_towards_the_wait() {
    assert_eq!(time_to_fail(call(&no_host()), 4 * SECOND).await, CALL_WAIT);
}

#[tokio::test(start_paused = true)]
async fn call_still_waits_for_a_move_after_long_queueing() {
    let queued = 60 * SECOND;
    assert_eq!(time_to_fail(call(&no_host()), queued).await, queued + CALL_WAIT / 2);
}

#[tokio::test(start_paused = true)]
async fn call_gives_up_after_its_own_limit() {
    let limit = Duration::from_millis(50);
    let limited = IncomingCall { max_wait: Some(limit), ..call(&no_host()) };
    assert_eq!(time_to_fail(limited, Duration::ZERO).await, limit);
}

#[tokio::test(start_paused = true)]
async fn target_change_does_not_extend_forwarded_call_wait() {
    let slot = no_host();
    let mut forwarded = call(&slot);
    forwarded.arrival.hops = 1;
    let news = async {
        sleep(CATCH_UP_TIMEOUT / 2).await;
        slot.set(SlotTarget::Nowhere("its next node is gone too".into()));
    };
    let (took, ()) = tokio::join!(time_to_fail(forwarded, Duration::ZERO), news);
    assert_eq!(took, CATCH_UP_TIMEOUT);
}

/// Responds to every request on a connection with `NOT_FOUND`.
async fn serve_not_found(stream: TcpStream) {
    let Ok(mut connection) = h2::server::handshake(stream).await else { return };
    while let Some(Ok((_, mut respond))) = connection.accept().await {
        let _ = respond.send_response(Status::not_found("").into_http(), true);
    }
}

#[tokio::test]
async fn forwarded_call_reaches_a_host_whose_link_comes_back() {
    // The socket refuses connections until it listens.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let links = Links::new(NodeTls::default(), String::new());
    let link = links.to(&NodeId::parse("restarted").unwrap(), socket.local_addr().unwrap());
    let slot = no_host();
    slot.set(SlotTarget::HostSet(Arc::new(HostSet::new(Epoch(2), false, vec![Arc::clone(&link)], 1, None, 0))));
    let mut forwarded = call(&slot);
    forwarded.arrival.hops = 1;

    let host = async {
        while !link.is_down() {
            sleep(Duration::from_millis(1)).await;
        }
        let listener = socket.listen(16).unwrap();
        let mut connections = JoinSet::new();
        loop {
            connections.spawn(serve_not_found(listener.accept().await.unwrap().0));
        }
    };
    let started_at = Instant::now();
    tokio::select! {
        response = forwarded.serve() => assert_eq!(code_in(response.headers()), Some(Code::NotFound)),
        () = host => {}
    }
    assert!(started_at.elapsed() < CATCH_UP_TIMEOUT, "the call waited for a change of the placement");
}
