//! Checks that this node and the leader can call each other.
//!
//! Gossip cannot tell, because it uses UDP and is relayed by other nodes.

use std::{net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use outpost_proto::id::Incarnation;
use tokio::time::{Instant, sleep_until};

use super::table::Probe;
use crate::Log;

/// Minimum timeout for a probe, including the time to connect.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Probes the processes that the lease table asks for once per `interval`, until the future is dropped.
pub(super) async fn run(log: &Log, interval: Duration) {
    loop {
        let started = Instant::now();
        let targets = log.0.leases.lock().probe_targets(started, &log.current_state());
        join_all(targets.into_iter().map(|(process, address)| probe(log, process, address))).await;
        sleep_until(started + interval).await;
    }
}

async fn probe(log: &Log, process: Incarnation, address: SocketAddr) {
    let limit = MIN_TIMEOUT.max(log.0.lease_duration / 4);
    let result = match log.hello(address, &process.node, limit).await {
        None => Probe::Unanswered,
        Some(response) if response.unreachable.iter().any(|node| node == log.me().node.as_str()) => Probe::OneWay,
        Some(_) => Probe::TwoWay,
    };
    log.0.leases.lock().record_probe(&process, result);
}
