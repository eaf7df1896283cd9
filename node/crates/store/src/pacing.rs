//! Decides how many groups to keep in flight. This module performs no I/O.
//!
//! With a distant database, a group spends most of its time on the network while the server sits idle. Sending the next
//! group without waiting for the response hides that latency. Once the server is busy, though, more groups only mean
//! smaller ones, and thus more fsyncs for the same work. The aim is to keep the server just busy, which is the idea
//! behind Cardwell et al., "BBR: Congestion-Based Congestion Control" (2016).
//!
//! Groups are pipelined on one connection. On several, they would wait for each other's fence locks, and would each
//! need their own position.

use std::time::Duration;

/// Maximum number of groups in flight.
const MAX_DEPTH: u32 = 4;
/// Round-trip time below which pipelining doesn't pay off. A full group takes the server about this long, so at 2 ms,
/// the smaller groups cost 30% of the throughput in the `postgres` benchmark.
const MIN_ROUND_TRIP: Duration = Duration::from_millis(5);

/// The rate at which a queue may send groups while others are in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    /// Maximum number of groups in flight.
    pub depth: usize,
    /// Minimum time between two groups. Without it, the first few requests of a burst would each get their own group,
    /// and all others would have to wait.
    pub(crate) spacing: Duration,
}

impl Pace {
    pub(crate) const ONE_AT_A_TIME: Self = Self { depth: 1, spacing: Duration::ZERO };
    /// Range reads are independent of each other, so each group runs on its own connection.
    pub const RANGE_READS: Self = Self { depth: 4, spacing: Duration::ZERO };
}

/// The lowest recent latencies of the store.
#[derive(Debug, Default)]
pub(crate) struct Latencies {
    /// A load is cheap for the server, so this approximates the network round-trip time.
    load: Option<Duration>,
    commit: Option<Duration>,
}

impl Latencies {
    pub(crate) fn record_load(&mut self, latency: Duration) {
        self.load = Some(decaying_minimum(self.load, latency));
    }

    pub(crate) fn record_commit(&mut self, latency: Duration) {
        self.commit = Some(decaying_minimum(self.commit, latency));
    }

    pub(crate) fn pace(&self) -> Pace {
        let Some((round_trip, commit)) = self.load.zip(self.commit) else { return Pace::ONE_AT_A_TIME };
        if round_trip < MIN_ROUND_TRIP {
            return Pace::ONE_AT_A_TIME;
        }
        let server_time = commit.saturating_sub(round_trip).as_micros().max(1);
        let depth = (1 + round_trip.as_micros() / server_time).min(MAX_DEPTH.into()) as u32;
        Pace { depth: depth as usize, spacing: commit / depth }
    }
}

/// Follows a lower sample immediately, and a higher one gradually.
fn decaying_minimum(minimum: Option<Duration>, sample: Duration) -> Duration {
    minimum.map_or(sample, |minimum| sample.min(minimum + minimum / 16))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn depth(load_us: u64, commit_us: u64) -> usize {
        let mut latencies = Latencies::default();
        latencies.record_load(Duration::from_micros(load_us));
        latencies.record_commit(Duration::from_micros(commit_us));
        latencies.pace().depth
    }

    #[test]
    fn groups_are_pipelined_only_while_the_network_dominates() {
        assert_eq!(depth(100, 110), 1, "loopback");
        assert_eq!(depth(6_000, 16_000), 1, "slow disk");
        assert_eq!(depth(6_000, 10_000), 2);
        assert_eq!(depth(10_000, 11_500), 4);
        assert_eq!(depth(10_000, 9_000), 4);
    }

    #[test]
    fn one_slow_sample_barely_moves_the_estimate() {
        let ms = Duration::from_millis;
        assert_eq!(decaying_minimum(Some(ms(16)), ms(500)), ms(17));
        assert_eq!(decaying_minimum(Some(ms(16)), ms(2)), ms(2));
    }
}
