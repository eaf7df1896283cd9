//! Sets the pace of the log: heartbeats, elections, leases and snapshots.

use std::{sync::Arc, time::Duration};

use openraft::{Config, ConfigError, SnapshotPolicy};

/// The time limit for sending a whole snapshot to a member.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

/// The intervals and time limits of a log.
#[derive(Debug, Clone)]
pub(crate) struct Timing {
    /// The interval of the leader's heartbeats.
    pub(crate) heartbeat: Duration,
    /// The shortest time that a voter waits for a leader before it stands for election.
    pub(crate) election_min: Duration,
    /// The longest time that a voter waits for a leader before it stands for election. For as long, a voter that has heard
    /// from a leader votes for nobody else.
    pub(crate) election_max: Duration,
    /// The time after a node's last request to the leader in which nobody takes over its modules.
    pub(crate) lease: Duration,
    /// The time for which [`Log::propose`](super::Log::propose) tries.
    pub(crate) propose: Duration,
    /// The interval at which the leader checks the voters.
    pub(crate) autopilot: Duration,
    /// The time that a node must have been ready before it may vote.
    pub(crate) settled: Duration,
    /// The time that a voter must have been gone before it is replaced.
    pub(crate) dead_after: Duration,
    /// The number of entries after which there is a new snapshot.
    pub(crate) snapshot_every: u64,
    /// The interval at which a node that looks for a cluster asks, and at which a watched node gives a sign of life.
    pub(crate) ask: Duration,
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
            ask: Duration::from_secs(1),
        }
    }
}

impl Timing {
    /// Returns the settings of Raft.
    pub(super) fn raft_config(&self, cluster: &str) -> Result<Arc<Config>, ConfigError> {
        let config = Config {
            cluster_name: cluster.to_owned(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: millis(self.election_min),
            election_timeout_max: millis(self.election_max),
            // A voter that was cut off or paused must not end the term of a healthy leader when it is back.
            enable_pre_vote: Some(true),
            // Otherwise a former leader starts an election as soon as it restarts, without a pre-vote.
            enable_leader_restore: Some(false),
            // A constant delay: an unreachable member is retried once per heartbeat.
            backoff: Some(format!("{0}ms {0}ms {0}ms", millis(self.heartbeat))),
            install_snapshot_timeout: millis(SNAPSHOT_TIMEOUT),
            max_payload_entries: 256,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            // A member that lacks more entries than are kept gets a snapshot.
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
