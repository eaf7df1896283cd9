//! Outlier detection, modeled on Envoy's, which temporarily ejects hosts that fail repeatedly.
//!
//! The load balancer favors hosts with low latency, so a host that fails quickly attracts even more traffic. Health
//! checks alone do not catch this.

use std::{
    fmt,
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use indexmap::IndexMap;
use outpost_proto::id::{ModuleName, NodeId};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Code;

/// Number of consecutive failures after which a host is ejected.
const MAX_CONSECUTIVE_FAILURES: u32 = 5;
/// Duration of a host's first ejection. Each subsequent ejection is longer by the same amount.
const BASE_EJECTION_TIME: Duration = Duration::from_secs(5);
/// Maximum duration of an ejection. A host's history is also reset after this long without a failure or ejection.
const MAX_EJECTION_TIME: Duration = Duration::from_secs(60);

/// Identifies a process that serves a module.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HostId {
    Local,
    Node(NodeId),
    Server(SocketAddr),
}

impl fmt::Display for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local => f.write_str("the local instance"),
            Self::Node(node) => write!(f, "node `{node}`"),
            Self::Server(server) => write!(f, "server {server}"),
        }
    }
}

/// Tracks which of a module's hosts have recently failed calls from this node.
#[derive(Debug, Default)]
pub struct Outliers {
    /// Whether `records` is non-empty. It is almost always empty, so this lets most calls skip the lock.
    any: AtomicBool,
    records: Mutex<IndexMap<HostId, HostRecord>>,
}

#[derive(Debug)]
struct HostRecord {
    /// Number of consecutive failures.
    failures: u32,
    ejections: u32,
    /// End of the most recent ejection or time of the most recent failure, whichever is later.
    until: Instant,
}

impl Outliers {
    /// Records the status code that a host returned.
    ///
    /// `host_count` is the module's total number of hosts. At most half of them are ejected at a time, so that a problem
    /// affecting every host does not concentrate all traffic on one.
    pub fn note(&self, module: &ModuleName, host: impl FnOnce() -> HostId, code: Code, host_count: usize) {
        let is_failure = matches!(code, Code::Unavailable | Code::Unknown | Code::Internal | Code::DataLoss);
        if host_count < 2 || !is_failure && !self.any.load(Ordering::Relaxed) {
            return;
        }
        let now = Instant::now();
        let host = host();
        let mut records = self.records.lock();
        let ejected = records.values().filter(|record| record.until > now).count();
        let record = records.entry(host.clone()).or_insert(HostRecord { failures: 0, ejections: 0, until: now });
        // Ignore results while the host is ejected, since they typically come from calls that were already in flight.
        if record.until <= now {
            record.failures = if is_failure { record.failures + 1 } else { 0 };
            if record.failures >= MAX_CONSECUTIVE_FAILURES && ejected < host_count / 2 {
                record.failures = 0;
                record.ejections += 1;
                let span = (BASE_EJECTION_TIME * record.ejections).min(MAX_EJECTION_TIME);
                record.until = now + span;
                tracing::warn!(%module, %host, ?code, seconds = span.as_secs(), "ejected host after consecutive failures");
            } else if is_failure {
                record.until = now;
            }
        }
        // Forget hosts that have a clean record or have not failed for a while, so that calls can skip the lock again.
        records.retain(|_, record| {
            (record.failures, record.ejections) != (0, 0) && now < record.until + MAX_EJECTION_TIME
        });
        self.any.store(!records.is_empty(), Ordering::Relaxed);
    }

    /// Returns the currently ejected hosts, which receive calls only if no other host is available.
    pub(crate) fn ejected(&self) -> Vec<HostId> {
        if !self.any.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let now = Instant::now();
        self.records.lock().iter().filter(|(_, record)| record.until > now).map(|(host, _)| host.clone()).collect()
    }

    /// Returns a human-readable description of each ejected host, for status reports.
    pub fn describe_ejections(&self) -> impl Iterator<Item = String> {
        self.ejected().into_iter().map(|host| {
            format!("ejected {host} from load balancing after {MAX_CONSECUTIVE_FAILURES} consecutive failed calls")
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn server(port: u16) -> HostId {
        HostId::Server(([127, 0, 0, 1], port).into())
    }

    fn respond(outliers: &Outliers, port: u16, code: Code, times: u32) {
        for _ in 0..times {
            outliers.note(&ModuleName::node(), || server(port), code, 3);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn consecutive_failures_eject_at_most_half_of_the_hosts() {
        let outliers = Outliers::default();
        respond(&outliers, 1, Code::Unavailable, MAX_CONSECUTIVE_FAILURES - 1);
        respond(&outliers, 1, Code::NotFound, 1);
        respond(&outliers, 1, Code::Unavailable, MAX_CONSECUTIVE_FAILURES - 1);
        assert_eq!(outliers.ejected(), []);
        respond(&outliers, 1, Code::Internal, 1);
        respond(&outliers, 2, Code::Unavailable, MAX_CONSECUTIVE_FAILURES);
        assert_eq!(outliers.ejected(), [server(1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn ejection_time_grows_and_resets_after_healthy_period() {
        let outliers = Outliers::default();
        for (length, healthy_for) in [
            (BASE_EJECTION_TIME, Duration::ZERO),
            (2 * BASE_EJECTION_TIME, MAX_EJECTION_TIME),
            (BASE_EJECTION_TIME, Duration::ZERO),
        ] {
            respond(&outliers, 1, Code::Unavailable, 2 * MAX_CONSECUTIVE_FAILURES);
            advance(length - Duration::from_millis(1)).await;
            assert_eq!(outliers.ejected(), [server(1)]);
            advance(Duration::from_millis(1) + healthy_for).await;
            assert_eq!(outliers.ejected(), []);
            respond(&outliers, 1, Code::Ok, 1);
        }
    }
}
