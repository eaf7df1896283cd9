//! Measures how quickly a new node starts receiving traffic after it joins the cluster.

use std::time::Duration;

use outpost_tests::measure::{connect, runtime};
use rustix::process::Signal;
use tokio::time::Instant;

use crate::{
    clients::{ClientConfig, Clients, failures, format_failures, longest_ms, median_ms, responses},
    nodes::Nodes,
    plan::Plan,
    report::{Cell, Report, hundredths, tenths},
};

pub(crate) const CLIENT_CONFIG: ClientConfig =
    ClientConfig { clients: 16, pause: Duration::from_millis(2), deadline: Duration::from_secs(1) };

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("join", "adding a fourth node under load");
    runtime(2).block_on(measure(plan, report));
}

async fn measure(plan: &Plan, report: &mut Report) {
    let nodes = Nodes::start(3, &["cluster.prefer_local=false"]).await;
    nodes.host_everywhere().await;
    let clients = Clients::start(&[connect(nodes.node("node-1").ingress).await], CLIENT_CONFIG);
    let mut served = Vec::new();
    let mut called = Vec::new();
    let mut calls = Vec::new();
    for _ in 0..plan.rounds {
        let started_at = Instant::now();
        let node = nodes.spawn_node("node-4", &[]).await;
        served.push(node.took);
        let number = node.number();
        let (first, mut seen) = clients.first(Duration::from_secs(30), |call| call.response == Ok(number)).await;
        let first =
            first.unwrap_or_else(|| panic!("node-4 received no calls; responses by process: {:?}", responses(&seen)));
        called.push(first.ended - started_at);
        calls.append(&mut seen);
        node.signal(Signal::TERM);
        let status = node.ended().await;
        assert!(status.success(), "node-4 did not exit cleanly: {status}");
        nodes.wait_for_all_replicas().await;
    }
    calls.append(&mut clients.take());
    let rows = [("node reports serving", &served), ("first response", &called)].map(|(name, times)| {
        let ratio = median_ms(times) / median_ms(&served);
        vec![Cell::from(name), tenths(median_ms(times)), tenths(longest_ms(times)), hundredths(ratio)]
    });
    report.table(
        &format!("Time since process start, {} rounds", plan.rounds),
        &["milestone", "median (ms)", "max (ms)", "vs. serving"],
        rows.to_vec(),
    );
    report.note(&format!(
        "{} requests were sent through another node while node-4 joined and left. Errors: {}.",
        calls.len(),
        format_failures(&failures(&calls))
    ));
}
