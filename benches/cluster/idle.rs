//! Measures the CPU and memory usage of idle nodes.

use std::time::Duration;

use outpost_tests::measure::{quantile, runtime};
use tokio::time::{Instant, sleep};

use crate::{
    nodes::{Nodes, ready},
    report::{Cell, Report, hundredths, tenths, whole},
};

const NODES: usize = 10;
const TIME: Duration = Duration::from_secs(20);

pub(crate) fn run(report: &mut Report) {
    report.section("idle", "resource usage of idle nodes");
    runtime(1).block_on(measure(report));
}

async fn measure(report: &mut Report) {
    let nodes = Nodes::start(NODES, &[]).await;
    let first = nodes.node("node-1");
    let view = first.until("all nodes and a leader", |view| ready(view) == NODES && !view.leader.is_empty()).await;
    // Let startup activity settle before measuring.
    sleep(Duration::from_secs(2)).await;
    let cpu = || nodes.all().map(|(_, node)| node.process.cpu()).collect::<Vec<_>>();
    let before = cpu();
    let started_at = Instant::now();
    sleep(TIME).await;
    let after = cpu();
    let elapsed = started_at.elapsed();
    let used = after.iter().zip(&before).map(|(after, before)| 100.0 * (*after - *before).div_duration_f64(elapsed));
    let costs: Vec<(&str, f64, f64)> = nodes
        .all()
        .zip(used)
        .map(|((name, node), cpu)| {
            let role = if name == view.leader { "leader" } else { "other" };
            (role, cpu, node.process.resident_kib() as f64 / 1024.0)
        })
        .collect();
    let rows = ["leader", "other"].into_iter().filter_map(|role| {
        let of: Vec<&(&str, f64, f64)> = costs.iter().filter(|(of, ..)| *of == role).collect();
        let cpu = |part| quantile(of.iter().map(|(_, cpu, _)| *cpu), part);
        let memory = |part| quantile(of.iter().map(|(.., memory)| *memory), part);
        (!of.is_empty()).then(|| {
            let mut row = vec![Cell::from(role), whole(of.len() as f64)];
            row.extend([0.0, 0.5, 1.0].map(|part| hundredths(cpu(part))));
            row.extend([0.0, 0.5, 1.0].map(|part| tenths(memory(part))));
            row
        })
    });
    let columns =
        ["role", "nodes", "CPU min (% of a core)", "CPU median", "CPU max", "RSS min (MiB)", "RSS median", "RSS max"];
    report.table(&format!("{NODES} processes, {} s", TIME.as_secs()), &columns, rows.collect());
}
