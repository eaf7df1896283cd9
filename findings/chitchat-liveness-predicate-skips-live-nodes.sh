#!/usr/bin/env bash
# chitchat 0.13.0: `extra_liveness_predicate` filters `live_nodes_watcher()`, but not `live_nodes()`.
#
# The setting is described as redefining which nodes are live, yet the two methods then disagree. Code that calls
# `live_nodes()` has to apply the predicate itself. Outpost relies on the difference to keep the watcher's value empty.
# Observed: with a predicate that rejects every node, `live_nodes()` lists 2 nodes and the watcher lists 0.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat >Cargo.toml <<'T'
[package]
name = "finding"
edition = "2024"

[dependencies]
chitchat = "=0.13.0"
tokio = { version = "1", features = ["macros", "rt", "time"] }

[profile.dev]
debug = false
T
cat >src/main.rs <<'R'
use std::{net::SocketAddr, time::Duration};

use chitchat::{ChitchatConfig, ChitchatHandle, ChitchatId, ProtocolVersion, transport::ChannelTransport};

async fn start(port: u16, transport: &ChannelTransport) -> ChitchatHandle {
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new(format!("node-{port}").as_str(), 0, address),
        cluster_id: "finding".to_owned(),
        gossip_interval: Duration::from_millis(50),
        listen_addr: address,
        seed_nodes: vec!["127.0.0.1:1".to_owned()],
        failure_detector_config: Default::default(),
        marked_for_deletion_grace_period: Duration::from_secs(60),
        catchup_callback: None,
        extra_liveness_predicate: Some(Box::new(|_| false)),
        protocol_version: ProtocolVersion::V1,
    };
    chitchat::spawn_chitchat(config, Vec::new(), transport).await.unwrap()
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let transport = ChannelTransport::default();
    let first = start(1, &transport).await;
    let _second = start(2, &transport).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let listed = first.with_chitchat(|node| node.live_nodes().count()).await;
    let watched = first.with_chitchat(|node| node.live_nodes_watcher().borrow().len()).await;
    println!("live_nodes() lists {listed} nodes and the watcher lists {watched}");
    assert!(listed == 2 && watched == 0, "the behavior has changed");
}
R
cargo run --quiet
