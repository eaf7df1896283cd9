//! Helpers for the child processes that `Process::serving` spawns to run a server.

use std::{future::pending, net::Ipv4Addr};

use outpost::Node;
use tokio::net::TcpListener;
use tonic::transport::server::{Router, TcpIncoming};

/// Prints the node's ingress, cluster and admin addresses, then runs until the process is killed.
pub(crate) async fn announce(node: Node) {
    let admin = node.admin_address().expect("the admin API should be enabled");
    println!("{} {} {admin}", node.ingress_address(), node.cluster_address());
    pending::<()>().await;
}

/// Prints the listen address and runs a plain tonic server, set up as in the tonic examples.
pub(crate) async fn listen(services: Router) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("failed to bind listener");
    println!("{}", listener.local_addr().expect("failed to get local address"));
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    services.serve_with_incoming(incoming).await.expect("server exited with an error");
}
