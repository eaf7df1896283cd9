//! Tests that calls wait for a failover to complete.

use std::time::Duration;

use outpost_tests::{
    processes::{Fleet, START},
    v1::{Ask, kinds_client::KindsClient},
};
use tonic::Request;

/// The owner is also the leader, so another node has to take over the scheduler as well.
#[tokio::test]
#[ignore = "slow"]
async fn call_survives_failover_with_default_settings() {
    let mut fleet = Fleet::started(env!("CARGO_BIN_EXE_node"), 3, &[]).await;
    let leader = fleet.index(&fleet.settled(0, 3, START).await.leader);
    let caller = (leader + 1) % 3;
    fleet.move_module(caller, "kinds", leader).await;
    fleet.kill(leader).await;
    let call = async || {
        let mut request = Request::new(Ask::default());
        request.set_timeout(Duration::from_secs(18));
        KindsClient::new(fleet.node(caller).channel()).unary(request).await
    };
    // The first call may be sent before the broken connection is detected. Its outcome is unknown, so the node does not
    // retry it.
    match call().await {
        Err(status) if outpost_tests::verdict(&status).1 == "connection-lost" => call().await,
        response => response,
    }
    .unwrap();
}
