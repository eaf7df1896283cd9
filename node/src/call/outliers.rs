//! Ejects a host that keeps failing its calls, as Envoy's outlier detection does.
//!
//! A balancer prefers the host that answers soonest, and nothing is as fast as an error. A health check does not show
//! that.

use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use outpost_proto::id::{ModuleName, NodeId};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Code;

/// A host is ejected after this many failures in a row.
const FAILURES: u32 = 5;
/// The length of a host's first ejection. Each further one lasts this much longer.
const EJECTION: Duration = Duration::from_secs(5);
/// The longest ejection. A host that has neither failed nor been ejected for this long is forgiven.
const LONGEST: Duration = Duration::from_secs(60);

/// A process that serves a module.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    Here,
    Node(NodeId),
    Server(SocketAddr),
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Here => f.write_str("its own instance"),
            Self::Node(node) => write!(f, "node `{node}`"),
            Self::Server(server) => write!(f, "the server {server}"),
        }
    }
}

/// The hosts of one module that have failed calls of this node lately.
#[derive(Debug, Default)]
pub(crate) struct Outliers {
    /// Whether there is a record. Nearly always there is none, and a call takes no lock.
    any: AtomicBool,
    records: Mutex<BTreeMap<Host, Record>>,
}

#[derive(Debug)]
struct Record {
    /// The failures since the last other answer.
    failures: u32,
    ejections: u32,
    /// The end of the last ejection, or else the time of the last failure.
    until: Instant,
}

impl Outliers {
    /// Notes the code with which a host has answered. The module has `among` hosts, of which half at most are ejected: a
    /// fault that all hosts share must not send all calls to one.
    pub(crate) fn note(&self, module: &ModuleName, host: impl FnOnce() -> Host, code: Code, among: usize) {
        let is_failure = matches!(code, Code::Unavailable | Code::Unknown | Code::Internal | Code::DataLoss);
        if among < 2 || !is_failure && !self.any.load(Ordering::Relaxed) {
            return;
        }
        let now = Instant::now();
        let host = host();
        let mut records = self.records.lock();
        let ejected = records.values().filter(|record| record.until > now).count();
        let record = records.entry(host.clone()).or_insert(Record { failures: 0, ejections: 0, until: now });
        // The calls that were under way at an ejection do not count.
        if record.until <= now {
            record.failures = if is_failure { record.failures + 1 } else { 0 };
            if record.failures >= FAILURES && ejected < among / 2 {
                record.failures = 0;
                record.ejections += 1;
                let span = (EJECTION * record.ejections).min(LONGEST);
                record.until = now + span;
                tracing::warn!(%module, %host, ?code, seconds = span.as_secs(), "ejected a host that keeps failing");
            } else if is_failure {
                record.until = now;
            }
        }
        records.retain(|_, record| (record.failures, record.ejections) != (0, 0) && now < record.until + LONGEST);
        self.any.store(!records.is_empty(), Ordering::Relaxed);
    }

    /// Returns the hosts that get no calls, unless no other host can be called.
    pub(crate) fn ejected(&self) -> Vec<Host> {
        if !self.any.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let now = Instant::now();
        self.records.lock().iter().filter(|(_, record)| record.until > now).map(|(host, _)| host.clone()).collect()
    }

    /// Describes each ejected host, for operators.
    pub(crate) fn troubles(&self) -> impl Iterator<Item = String> {
        self.ejected()
            .into_iter()
            .map(|host| format!("this node avoids {host}, which has failed {FAILURES} calls in a row"))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn server(port: u16) -> Host {
        Host::Server(([127, 0, 0, 1], port).into())
    }

    fn respond(outliers: &Outliers, port: u16, code: Code, times: u32) {
        for _ in 0..times {
            outliers.note(&ModuleName::node(), || server(port), code, 3);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_failures_in_a_row_eject_and_only_half_of_the_hosts() {
        let outliers = Outliers::default();
        respond(&outliers, 1, Code::Unavailable, FAILURES - 1);
        respond(&outliers, 1, Code::NotFound, 1);
        respond(&outliers, 1, Code::Unavailable, FAILURES - 1);
        assert_eq!(outliers.ejected(), []);
        respond(&outliers, 1, Code::Internal, 1);
        respond(&outliers, 2, Code::Unavailable, FAILURES);
        assert_eq!(outliers.ejected(), [server(1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn ejections_grow_until_the_host_is_forgiven() {
        let outliers = Outliers::default();
        for (length, healthy_for) in [(EJECTION, Duration::ZERO), (2 * EJECTION, LONGEST), (EJECTION, Duration::ZERO)] {
            respond(&outliers, 1, Code::Unavailable, 2 * FAILURES);
            advance(length - Duration::from_millis(1)).await;
            assert_eq!(outliers.ejected(), [server(1)]);
            advance(Duration::from_millis(1) + healthy_for).await;
            assert_eq!(outliers.ejected(), []);
            respond(&outliers, 1, Code::Ok, 1);
        }
    }
}
