//! Measures the impact of moving a module on its clients.

use std::time::Duration;

use outpost_tests::measure::{connect, runtime};
use tokio::time::{Instant, sleep};

use crate::{
    clients::{ClientConfig, Clients, failures, format_failures, longest_gap, longest_ms, median_ms},
    nodes::Nodes,
    report::{Cell, Report, hundredths, tenths, whole},
};

const MOVES: usize = 50;
const CLIENTS: usize = 16;
/// Time after a move during which stalls are still attributed to it.
const AFTER: Duration = Duration::from_millis(250);

pub(crate) fn run(report: &mut Report) {
    report.section("move", "moving a stateless module under load");
    runtime(2).block_on(async {
        for (title, pause) in
            [("clients at full load", Duration::ZERO), ("clients with 2 ms between calls", Duration::from_millis(2))]
        {
            measure(title, pause, report).await;
        }
    });
}

async fn measure(title: &str, pause: Duration, report: &mut Report) {
    let nodes = Nodes::start(3, &[]).await;
    let mut channels = Vec::new();
    for (_, node) in nodes.all() {
        channels.push(connect(node.ingress).await);
    }
    let first = nodes.node("node-1");
    let clients =
        Clients::start(&channels, ClientConfig { clients: CLIENTS, pause, deadline: Duration::from_secs(10) });
    sleep(Duration::from_secs(1)).await;
    clients.take();
    let mut took = Vec::new();
    let mut moved = Vec::new();
    let mut quiet = Vec::new();
    let mut calls = Vec::new();
    for number in 0..MOVES {
        let before = Instant::now();
        let time = first.move_to(&format!("node-{}", (number + 1) % 3 + 1)).await;
        took.push(time);
        sleep(AFTER).await;
        let from = before;
        let until = Instant::now();
        // Measure an equally long period without a move as the baseline.
        sleep(until - from).await;
        let end = Instant::now();
        moved.push((from, until));
        quiet.push((until, end));
        calls.append(&mut clients.take());
    }
    sleep(AFTER).await;
    calls.append(&mut clients.take());
    let gaps = |times: &[(Instant, Instant)]| -> Vec<Duration> {
        times.iter().map(|(from, to)| longest_gap(&calls, *from, *to)).collect()
    };
    let moved = gaps(&moved);
    let quiet = gaps(&quiet);
    let rows = [("during a move", &moved), ("baseline (no move)", &quiet)].map(|(name, gaps)| {
        let ratio = median_ms(gaps) / median_ms(&quiet);
        vec![Cell::from(name), tenths(median_ms(gaps)), tenths(longest_ms(gaps)), hundredths(ratio)]
    });
    let columns = ["period", "longest stall, median (ms)", "longest stall, max (ms)", "median vs. baseline"];
    report.table(&format!("{MOVES} moves, {CLIENTS} {title}"), &columns, rows.to_vec());
    let failed = failures(&calls);
    let rows = vec![vec![
        whole(calls.len() as f64),
        Cell::from(format_failures(&failed)),
        tenths(median_ms(&took)),
        tenths(longest_ms(&took)),
    ]];
    let columns = ["requests", "errors", "move duration, median (ms)", "move duration, max (ms)"];
    report.table("Errors and move duration", &columns, rows);
}
