//! Measures how long calls continue to be routed to a host that has been killed or is frozen.

use std::{collections::BTreeMap, time::Duration};

use outpost_tests::measure::{connect, median, quantile, runtime};
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use crate::{
    clients::{Call, Clients, failures, format_failures, longest_ms, median_ms, responses},
    join::CLIENT_CONFIG,
    nodes::Nodes,
    plan::Plan,
    report::{Cell, Report, tenths, whole},
};

/// How long to keep counting failed calls after a host is killed.
const KILLED: Duration = Duration::from_secs(5);
const FROZEN: Duration = Duration::from_secs(20);

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    report.section("crash", "killing or freezing one of three replicas under load");
    runtime(2).block_on(measure(plan, report));
}

/// Statistics about the calls that failed after a crash.
#[derive(Debug)]
struct CrashStats {
    failed: BTreeMap<String, usize>,
    /// Time from the crash until the last failed call was sent.
    last_failed_sent: Duration,
    last_failed: Duration,
    calls: usize,
}

async fn measure(plan: &Plan, report: &mut Report) {
    let mut nodes = Nodes::start(3, &["cluster.prefer_local=false"]).await;
    nodes.host_everywhere().await;
    let clients = Clients::start(&[connect(nodes.node("node-1").ingress).await], CLIENT_CONFIG);
    let mut killed = Vec::new();
    let mut frozen = Vec::new();
    for _ in 0..plan.rounds {
        wait_until_called(&clients, nodes.node("node-3").number()).await;
        let victim = nodes.take_node("node-3");
        let at = Instant::now();
        victim.signal(Signal::KILL);
        killed.push(crash_stats(&clients, at, KILLED).await);
        drop(victim);
        nodes.add("node-3", &[]).await;
        nodes.wait_for_all_replicas().await;

        wait_until_called(&clients, nodes.node("node-3").number()).await;
        let victim = nodes.node("node-3");
        let at = Instant::now();
        victim.signal(Signal::STOP);
        frozen.push(crash_stats(&clients, at, FROZEN).await);
        victim.signal(Signal::CONT);
        nodes.wait_for_all_replicas().await;
    }
    let rows = [("kill -9", &killed), ("SIGSTOP", &frozen)].map(|(name, rounds)| {
        let times = |metric: fn(&CrashStats) -> Duration| rounds.iter().map(metric).collect::<Vec<_>>();
        let sent = times(|round| round.last_failed_sent);
        let ended = times(|round| round.last_failed);
        let failed = || rounds.iter().map(|round| round.failed.values().sum::<usize>() as f64);
        let mut kinds = BTreeMap::new();
        for (kind, count) in rounds.iter().flat_map(|round| &round.failed) {
            *kinds.entry(kind.clone()).or_default() += count;
        }
        vec![
            Cell::from(name),
            tenths(median_ms(&sent)),
            tenths(longest_ms(&sent)),
            tenths(median_ms(&ended)),
            whole(median(failed())),
            whole(quantile(failed(), 1.0)),
            whole(median(rounds.iter().map(|round| round.calls as f64))),
            Cell::from(format_failures(&kinds)),
        ]
    });
    let columns = [
        "fault",
        "last failed request sent, median (ms)",
        "last failed request sent, max (ms)",
        "last error received, median (ms)",
        "errors, median",
        "errors, max",
        "requests, median",
        "errors by status, all rounds",
    ];
    report.table(
        &format!("{} rounds per fault, {} clients, 1 s deadline", plan.rounds, CLIENT_CONFIG.clients),
        &columns,
        rows.to_vec(),
    );
    report.note("Times are measured from the fault. A request sent to a frozen host hangs until its deadline expires.");
}

/// Waits until the process with the given PID responds to a call.
async fn wait_until_called(clients: &Clients, number: i64) {
    let (found, seen) = clients.first(Duration::from_secs(30), |call| call.response == Ok(number)).await;
    assert!(found.is_some(), "process {number} received no calls; responses by process: {:?}", responses(&seen));
}

/// Summarizes the calls that complete within `time` of a crash.
async fn crash_stats(clients: &Clients, at: Instant, time: Duration) -> CrashStats {
    sleep(time).await;
    let calls: Vec<Call> = clients.take().into_iter().filter(|call| call.ended >= at).collect();
    let failed: Vec<&Call> = calls.iter().filter(|call| call.response.is_err()).collect();
    let last = |moment: fn(&Call) -> Instant| {
        failed.iter().map(|call| moment(call).saturating_duration_since(at)).max().unwrap_or_default()
    };
    CrashStats {
        last_failed_sent: last(|call| call.sent),
        last_failed: last(|call| call.ended),
        failed: failures(failed.iter().copied()),
        calls: calls.len(),
    }
}
