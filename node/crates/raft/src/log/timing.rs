//! Timing parameters for heartbeats, elections, leases and snapshots.

use std::{sync::Arc, time::Duration};

use openraft::{Config, ConfigError, SnapshotPolicy};

/// Timeout for sending a snapshot to a member.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

/// Intervals and timeouts used by the placement log.
#[derive(Debug, Clone)]
pub struct Timing {
    /// Interval between leader heartbeats.
    pub heartbeat: Duration,
    /// Minimum time a voter waits without hearing from a leader before it starts an election.
    pub election_min: Duration,
    /// Maximum time a voter waits without hearing from a leader before it starts an election. A voter also rejects
    /// other candidates for this long after hearing from a leader.
    pub election_max: Duration,
    /// How long the leader must wait after a node's last lease request before failing over its modules.
    pub lease: Duration,
    /// Total time for which [`Log::propose`](crate::log::Log::propose) keeps retrying.
    pub propose: Duration,
    /// Interval at which the leader re-evaluates the voter set.
    pub autopilot: Duration,
    /// Minimum time a node must have been ready before it is promoted to voter.
    pub settled: Duration,
    /// Time a voter must have been down before it is replaced.
    pub dead_after: Duration,
    /// Number of log entries between snapshots.
    pub snapshot_every: u64,
    /// Interval between bootstrap probes, and between keepalive messages on a watch stream.
    pub probe_interval: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(250),
            election_min: Duration::from_millis(750),
            election_max: Duration::from_millis(1500),
            lease: Duration::from_secs(8),
            propose: Duration::from_secs(10),
            autopilot: Duration::from_secs(5),
            settled: Duration::from_secs(10),
            dead_after: Duration::from_secs(60),
            snapshot_every: 1000,
            probe_interval: Duration::from_secs(1),
        }
    }
}

impl Timing {
    /// Returns the timing for a diskless cluster. Its nodes never come back as the same member, so there is little
    /// reason to wait before changing the voters.
    pub fn diskless(lease: Duration) -> Self {
        // A cluster that has no leader for a lease is replaced by a successor, so a short lease needs faster elections.
        // An election starts after at most twice `election_max`, which leaves half of the lease for retries.
        let default = Self::default();
        let election_max = default.election_max.min(lease / 4);
        Self {
            heartbeat: default.heartbeat.min(election_max / 4),
            election_min: election_max / 2,
            election_max,
            lease,
            settled: Duration::from_secs(2),
            dead_after: lease,
            // Every rollout replaces all voters, so keep the log that a new one has to replay short.
            snapshot_every: 64,
            ..default
        }
    }

    /// Returns the part of a lease that its holder may use. The rest is a margin for clocks that run at different rates.
    pub fn usable(lease: Duration) -> Duration {
        lease * 5 / 8
    }

    /// Returns how long a diskless node can go without a lease before it is evicted.
    pub fn evict_after(lease: Duration) -> Duration {
        (lease * 4).max(Duration::from_secs(20))
    }

    /// Builds the Raft configuration from these timing parameters.
    pub(super) fn raft_config(&self, cluster: &str) -> Result<Arc<Config>, ConfigError> {
        let config = Config {
            cluster_name: cluster.to_owned(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: millis(self.election_min),
            election_timeout_max: millis(self.election_max),
            // Pre-vote prevents a voter that was partitioned or paused from deposing a healthy leader when it returns.
            enable_pre_vote: Some(true),
            // With leader restore enabled, a former leader would start an election immediately on restart and skip the
            // pre-vote.
            enable_leader_restore: Some(false),
            // Use a constant backoff, so that an unreachable member is retried once per heartbeat.
            backoff: Some(format!("{0}ms {0}ms {0}ms", millis(self.heartbeat))),
            install_snapshot_timeout: millis(SNAPSHOT_TIMEOUT),
            max_payload_entries: 256,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            // Members that lag by more entries than this are sent a snapshot instead.
            max_in_snapshot_log_to_keep: self.snapshot_every,
            purge_batch_size: 64,
            ..Config::default()
        };
        Ok(Arc::new(config.validate()?))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
