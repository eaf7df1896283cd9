//! Measures the cost of an idle cluster that is too large to run as real processes.
//!
//! The nodes use the default settings and host one durable module with 256 shards. Traffic is counted without packet
//! headers, encryption or database requests. CPU time is real, but it comes from a lightly optimized build that makes
//! almost no system calls, so only compare it with other runs of the simulation.

use std::{fmt, io};

use outpost::{App, Module, Shards, simulation};

use crate::{
    book, interpose,
    machine::{Names, set_right_time},
    network::{MS, NetworkHandle, Quality},
    run::SECOND,
    shards::Shard,
    site::SimNode,
};

/// Duration of each turn, in milliseconds. With the usual 1 ms, taking turns would cost more than running the nodes.
const TURN_MS: u64 = 10;
/// How long the placement log must stay unchanged before the cluster counts as idle, in seconds.
const QUIET_SECONDS: u64 = 5;
/// Time allowed for the cluster to become idle, in seconds.
const MAX_START_SECONDS: u64 = 600;
const MEASURED_SECONDS: u64 = 5;

/// The average cost of one idle node.
#[derive(Debug, Clone, Copy)]
pub struct IdleCost {
    /// Gossip sent, in bytes per second.
    pub gossip: f64,
    /// Traffic sent over connections, in bytes per second.
    pub streams: f64,
    /// CPU usage, as a fraction of one core.
    pub cpu: f64,
}

impl fmt::Display for IdleCost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "gossip        {:.1} KB/s per node", self.gossip / 1000.0)?;
        writeln!(f, "connections   {:.1} KB/s per node", self.streams / 1000.0)?;
        write!(f, "CPU           {:.2}% of a core per node", self.cpu * 100.0)
    }
}

/// A summary of the cluster after one simulated second.
#[derive(Debug, Clone, Copy, Default)]
pub struct Progress {
    /// Simulated seconds since the start.
    pub seconds: u64,
    /// Number of nodes that have started and hold a lease.
    pub leased: usize,
    /// Index of the last log entry that the first node has applied.
    pub log_index: u64,
}

fn app() -> App {
    App::new("register", "1.0.0").add(Module::entities("tally", Shard).sharded(Shards::new(256)))
}

struct Cluster {
    now: u64,
    network: NetworkHandle,
    names: Names,
    nodes: Vec<SimNode>,
}

impl Cluster {
    fn new(size: usize) -> Self {
        let network = NetworkHandle::new(0, Quality { min: 0.1, max: 0.5, loss: 0.0 });
        let names = Names::default();
        let mut nodes = Vec::new();
        for index in 0..size {
            let mut node = SimNode::new(index, &network, &names, &[]);
            node.app = app;
            node.machine.set_rate(TURN_MS as f64);
            // Spread the starts over a second, so that the nodes' timers don't all fire in the same turn.
            node.restart_at = Some(SECOND * index as u64 / size as u64);
            nodes.push(node);
        }
        Self { now: 0, network, names, nodes }
    }

    fn run_for_one_second(&mut self) -> io::Result<Progress> {
        for _ in 0..1000 / TURN_MS {
            self.now += TURN_MS * MS;
            book::at(self.now / MS);
            set_right_time(self.now);
            self.network.advance(self.now);
            for node in &mut self.nodes {
                node.start_when_due(self.now, &self.network, &self.names);
                if let Some(ended) = node.tick(self.now) {
                    return Err(io::Error::other(format!("{} exited: {ended:?}", node.name)));
                }
            }
        }
        let mut progress = Progress { seconds: self.now / SECOND, ..Progress::default() };
        for node in &mut self.nodes {
            progress.leased += usize::from(node.look(|seen| seen.lease_holds()) == Some(true));
        }
        progress.log_index = self.nodes[0].look(|seen| seen.index()).unwrap_or_default();
        Ok(progress)
    }
}

/// Starts a cluster of `size` nodes, waits until it is idle and measures it. Only works on Linux.
///
/// Like [`run`](crate::run::run), this should be called on a fresh thread.
///
/// # Errors
/// Returns an error if a node exits or loses its lease during the measurement, or if the cluster never becomes idle.
pub fn measure(size: usize, mut report: impl FnMut(Progress)) -> io::Result<IdleCost> {
    interpose::seed(0);
    interpose::set_now(SECOND);
    let mut cluster = Cluster::new(size);
    let mut last_change = Progress::default();
    loop {
        let progress = cluster.run_for_one_second()?;
        report(progress);
        if progress.leased < size || progress.log_index != last_change.log_index {
            last_change = progress;
        }
        if progress.seconds - last_change.seconds >= QUIET_SECONDS {
            break;
        }
        if progress.seconds >= MAX_START_SECONDS {
            return Err(io::Error::other(format!("the cluster is not idle after {MAX_START_SECONDS} seconds")));
        }
    }

    let counts_before = cluster.network.counts();
    let cpu_before = thread_cpu_seconds()?;
    let (gossip_bytes, result) = simulation::count_gossip_bytes(|| {
        for _ in 0..MEASURED_SECONDS {
            let progress = cluster.run_for_one_second()?;
            report(progress);
            if progress.leased < size {
                return Err(io::Error::other(format!(
                    "only {} of {size} idle nodes kept their lease",
                    progress.leased
                )));
            }
        }
        Ok(())
    });
    result?;
    let counts = cluster.network.counts();
    let node_seconds = size as f64 * MEASURED_SECONDS as f64;
    Ok(IdleCost {
        gossip: gossip_bytes as f64 / node_seconds,
        streams: (counts.stream_bytes - counts_before.stream_bytes) as f64 / node_seconds,
        cpu: (thread_cpu_seconds()? - cpu_before) / node_seconds,
    })
}

/// Returns the CPU time of the calling thread. This reads `/proc`, because the thread's clocks are simulated.
fn thread_cpu_seconds() -> io::Result<f64> {
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat")?;
    let nanoseconds: f64 = statistics.split(' ').next().unwrap_or_default().parse().map_err(io::Error::other)?;
    Ok(nanoseconds / 1e9)
}
