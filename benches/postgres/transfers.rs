//! Measures how much an outbox backlog or a long-running snapshot slows down commits.
//!
//! The workload consists of transfers, because each transfer inserts an outbox entry and its delivery deletes the
//! entry. No delay is added, since it would hide the time spent in the database.
//!
//! Entity rows are updated in place, so a long snapshot slows down entities that change often. Looking up the newest
//! version first doesn't help, because the primary key check still visits the others, and dropping the primary key
//! doubles the cost of an ordinary update.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::{
    Build, Options,
    cli::print_header,
    client::{self, Stats, TIMEOUT},
    deployment::Deployment,
    load::Workload,
};

const CALLERS: usize = 32;
const WALLETS: usize = 100_000;
const WARM_UP: Duration = Duration::from_secs(1);
/// Time between measurements while the snapshot is held.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(60);
const COLUMNS: [&str; 8] =
    ["build", "condition", "transfers/s", "slowdown", "p50 (ms)", "slowdown", "p99 (ms)", "outbox drained after (ms)"];

/// A node under transfer load.
struct Bank {
    name: &'static str,
    deployment: Deployment,
    workload: Workload,
    /// Number of outbox entries that are never delivered.
    backlog: u64,
    /// The first measurement, which later measurements are compared with.
    reference: Option<Stats>,
}

impl Bank {
    async fn start(build: &Build) -> Self {
        let mut deployment = Deployment::start(build, 1).await;
        let workload = Workload::Transfers(deployment.load_wallets(WALLETS).await);
        Self { name: build.name, deployment, workload, backlog: 0, reference: None }
    }

    async fn transfer(&self, time: Duration) -> Stats {
        client::run(self.deployment.address(), self.workload.clone(), CALLERS, time).await
    }

    /// Flushes earlier writes to disk and runs the workload briefly, so that measurements start from the same state.
    async fn warm_up(&self) {
        self.deployment.database.server.sql("CHECKPOINT").await;
        self.transfer(WARM_UP).await;
    }

    /// Runs the workload, waits until every transfer has been delivered, and prints a table row.
    async fn measure(&mut self, condition: &str, time: Duration) {
        let stats = self.transfer(time).await;
        // Callers do not wait for delivery, so throughput alone would not reveal that deliveries are falling behind.
        let stopped_at = Instant::now();
        while self.deployment.outbox_entries().await != self.backlog {
            assert!(stopped_at.elapsed() < TIMEOUT, "timed out waiting for the outbox to drain");
            sleep(Duration::from_millis(20)).await;
        }
        let reference = self.reference.as_ref().unwrap_or(&stats);
        println!(
            "| {} | {condition} | {:.0} | {:.2} | {:.2} | {:.2} | {:.2} | {} |",
            self.name,
            stats.per_second,
            reference.per_second / stats.per_second,
            stats.p50_ms,
            stats.p50_ms / reference.p50_ms,
            stats.p99_ms,
            stopped_at.elapsed().as_millis(),
        );
        self.reference.get_or_insert(stats);
    }
}

pub(crate) async fn backlog(options: &Options) {
    print_header("`backlog`: 32 callers, transfers between 100,000 wallets", &COLUMNS);
    for build in &options.builds {
        let mut bank = Bank::start(build).await;
        // Otherwise, autovacuum would refresh the statistics at an arbitrary point during the run.
        bank.deployment.database.server.sql("ALTER TABLE outpost_outbox SET (autovacuum_enabled = false)").await;
        bank.warm_up().await;
        bank.measure("no backlog", options.time).await;

        // An outbox is normally empty, so these are the statistics that the planner has when a backlog builds up.
        bank.deployment.database.server.sql("ANALYZE outpost_outbox").await;
        bank.backlog = bank.deployment.insert_backlog(options.backlog_entries).await;
        bank.warm_up().await;
        bank.measure(&format!("{} entries", bank.backlog), options.time).await;
    }
}

pub(crate) async fn snapshot(options: &Options) {
    print_header("`snapshot`: 32 callers, transfers between 100,000 wallets", &COLUMNS);
    for build in &options.builds {
        let mut bank = Bank::start(build).await;
        bank.warm_up().await;
        bank.measure("no snapshot", options.time).await;

        let holder = bank.deployment.database.connect().await;
        // The snapshot is taken by the first query in the transaction.
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM outpost_outbox";
        holder.batch_execute(begin).await.expect("failed to take snapshot");
        let taken_at = Instant::now();
        bank.measure("snapshot just taken", options.time).await;
        while taken_at.elapsed() < options.snapshot_time {
            bank.transfer(SNAPSHOT_INTERVAL.min(options.snapshot_time.saturating_sub(taken_at.elapsed()))).await;
            bank.measure(&format!("snapshot held for {} s", taken_at.elapsed().as_secs()), options.time).await;
        }
        holder.batch_execute("COMMIT").await.expect("the snapshot should still be open");
    }
}
