//! Measures write throughput with many callers, and compares it with a conventional axum server.

use std::{fs, net::SocketAddr, process, time::Duration};

use outpost_tests::measure::{cpu_of, median};

use crate::{
    Options,
    cli::print_header,
    client::{self, Stats},
    database::Database,
    deployment::Deployment,
    load::Workload,
    peer::Peer,
    ratio,
};

const CALLERS: usize = 256;
const WALLETS: usize = 20_000;
const WARM_UP: Duration = Duration::from_millis(500);

/// The results of one round. CPU usage is given as a percentage of all cores.
struct Round {
    stats: Stats,
    total_cpu: f64,
    server_cpu: f64,
    /// CPU usage of this process, which runs the load generator and the proxy.
    harness_cpu: f64,
}

/// The rounds of one workload on one server.
#[derive(Default)]
struct Series(Vec<Round>);

impl Series {
    /// Runs another round and returns the number of calls that it made.
    async fn run_round(&mut self, server: SocketAddr, pid: u32, workload: Workload, time: Duration) -> usize {
        let before = CpuTimes::read(pid);
        let stats = client::run(server, workload, CALLERS, time).await;
        let after = CpuTimes::read(pid);
        let percent = (after.available - before.available) / 100.0;
        let calls = stats.calls;
        self.0.push(Round {
            stats,
            total_cpu: 100.0 - (after.idle - before.idle) / percent,
            server_cpu: (after.server - before.server) / percent,
            harness_cpu: (after.harness - before.harness) / percent,
        });
        calls
    }

    fn median(&self, metric: fn(&Round) -> f64) -> f64 {
        median(self.0.iter().map(metric))
    }

    fn per_second(&self) -> f64 {
        self.median(|round| round.stats.per_second)
    }

    fn print(&self, label: &str, database: &Database, axum: &Self, baseline: Option<&Self>) {
        println!(
            "| {label} | {:.0} | {:.2} | {} | {:.1} | {:.1} | {} | {:.0} / {:.0} / {:.0} |",
            self.per_second(),
            self.per_second() / axum.per_second(),
            ratio(self.per_second(), baseline.map(Self::per_second)),
            self.median(|round| round.stats.p50_ms),
            self.median(|round| round.stats.p99_ms),
            database.proxy.peak_connections(),
            self.median(|round| round.total_cpu),
            self.median(|round| round.server_cpu),
            self.median(|round| round.harness_cpu),
        );
    }
}

/// Cumulative CPU times, in seconds.
struct CpuTimes {
    available: f64,
    idle: f64,
    server: f64,
    harness: f64,
}

impl CpuTimes {
    fn read(server_pid: u32) -> Self {
        let stat = fs::read_to_string("/proc/stat").expect("failed to read `/proc/stat`");
        // The fields are user, nice, system, idle, iowait, irq, softirq and steal, in hundredths of a second.
        let fields = stat.split_whitespace().skip(1).take(8);
        let ticks: Vec<f64> = fields.map(|field| field.parse().expect("expected a number")).collect();
        Self {
            available: ticks.iter().sum::<f64>() / 100.0,
            idle: (ticks[3] + ticks[4]) / 100.0,
            server: cpu_of(server_pid).as_secs_f64(),
            harness: cpu_of(process::id()).as_secs_f64(),
        }
    }
}

pub(crate) async fn run(options: &Options) {
    let mut peer = Peer::start(WALLETS).await;
    let mut deployments = Vec::new();
    let mut keys = 0..0;
    for build in &options.builds {
        let mut deployment = Deployment::start(build, 1).await;
        // Every server starts out with the same keys.
        keys = deployment.load_wallets(WALLETS).await;
        deployments.push(deployment);
    }
    let deposits = Workload::Deposits(keys);
    // Fill the pool and prepare the statement on each connection.
    client::run(peer.address, deposits.clone(), CALLERS, WARM_UP).await;

    let columns = [
        "measured RTT (ms)",
        "server",
        "writes/s",
        "vs. axum",
        "vs. baseline",
        "p50 (ms)",
        "p99 (ms)",
        "peak connections",
        "CPU: total / server / harness (%)",
    ];
    print_header("`throughput`: 256 callers", &columns);
    for delay_ms in [0, 2, 10] {
        let rtt = peer.database.set_delay(delay_ms).await;
        let mut axum = Series::default();
        let mut loaded = Vec::new();
        let mut sleeping = Vec::new();
        for deployment in &deployments {
            deployment.database.proxy.set_delay(delay_ms);
            loaded.push(Series::default());
            sleeping.push(Series::default());
        }
        for _ in 0..options.rounds {
            axum.run_round(peer.address, peer.process.0.id(), deposits.clone(), options.time).await;
            for (index, deployment) in deployments.iter_mut().enumerate() {
                let address = deployment.address();
                let pid = deployment.fleet.node(0).pid();
                let calls = loaded[index].run_round(address, pid, deposits.clone(), options.time).await;
                // Calls to sleeping entities are slower, so this many wallets last for the whole round.
                let first_deposits = Workload::first_deposits(deployment.store_wallets(calls).await);
                sleeping[index].run_round(address, pid, first_deposits, options.time).await;
            }
        }
        axum.print(&format!("{rtt:.2} | axum, pool of 32"), &peer.database, &axum, None);
        for (entities, series) in [("loaded", &loaded), ("sleeping", &sleeping)] {
            for (index, build) in options.builds.iter().enumerate() {
                let label = format!("{rtt:.2} | {}, {entities} entities", build.name);
                series[index].print(&label, &deployments[index].database, &axum, series.get(1));
            }
        }
    }
    println!(
        "\nConnections are the peak since the server started. CPU usage is relative to all cores. The harness is the \
         load generator and the proxy, and most of the remainder is PostgreSQL."
    );
}
