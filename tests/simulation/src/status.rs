//! Checks INV-17: if a node's calls to a module keep failing for longer than the lease duration, `status` on that node
//! must report a problem for the module, or for all exclusive modules. Each key of a sharded module is checked
//! separately, so that a healthy shard cannot mask a failing one.

use std::{cell::RefCell, collections::BTreeMap, net::SocketAddr, time::Duration};

use outpost_proto::keys::metadata as keys;
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

use crate::{
    app::{DESK, REGISTER},
    book,
};

/// Minimum number of consecutive failures in an outage. Fewer failures could have unrelated causes.
const MIN_FAILURES: u32 = 3;
/// Maximum gap between two failures of the same outage. After a longer gap, the module may have recovered unobserved.
const MAX_GAP_MS: u64 = 3000;
/// Shortest deadline for which a timeout counts as a failure. Shorter deadlines can expire on a healthy cluster.
pub const FAIR_DEADLINE: Duration = Duration::from_secs(1);
/// Time allowed for a node to report a problem once an outage qualifies.
const REPORT_MS: u64 = 1000;
/// Interval at which `status` is polled while a report is outstanding.
const POLL_MS: u64 = 100;

/// The destination of a client's call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    /// The node that the client connects to.
    pub node: SocketAddr,
    /// The module's name.
    pub module: &'static str,
    /// The key, if the module has entities.
    pub key: Option<u32>,
}

/// Counts of the outages longer than a lease that `status` reported.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Reported {
    /// Outages reported by a problem that mentions the module.
    pub by_module: u64,
    /// Outages explained only by a problem that affects all exclusive modules.
    pub by_cluster: u64,
}

/// The calls to one target that have failed since the last success.
#[derive(Debug)]
struct Outage {
    first_ms: u64,
    last_ms: u64,
    failures: u32,
    /// Time since which `status` has been required to report a problem.
    owed_since_ms: Option<u64>,
    is_reported: bool,
    error: String,
}

#[derive(Debug, Default)]
struct Outages {
    present: BTreeMap<Target, Outage>,
    reported: Reported,
}

thread_local! {
    static OUTAGES: RefCell<Outages> = RefCell::default();
}

/// Records the result of a client call, where `error` is `None` on success.
///
/// Returns `true` if the call failed because of the cluster.
pub fn call_ended(target: Target, deadline: Duration, error: Option<&Status>) -> bool {
    let now = book::now_ms();
    OUTAGES.with_borrow_mut(|outages| {
        let Some(error) = error else {
            outages.present.remove(&target);
            return false;
        };
        let has_timed_out = matches!(error.code(), Code::Cancelled | Code::DeadlineExceeded);
        let counts =
            if has_timed_out { deadline >= FAIR_DEADLINE } else { error.metadata().contains_key(keys::REASON) };
        if !counts {
            return false;
        }
        let earlier = outages.present.remove(&target).filter(|outage| now - outage.last_ms <= MAX_GAP_MS);
        let error = error.message().to_owned();
        let outage = match earlier {
            Some(earlier) => Outage { last_ms: now, failures: earlier.failures + 1, error, ..earlier },
            None => Outage { first_ms: now, last_ms: now, failures: 1, owed_since_ms: None, is_reported: false, error },
        };
        outages.present.insert(target, outage);
        true
    })
}

/// Checks the outages on the `running` nodes, using `status` to fetch a node's problems.
///
/// This must be called once per simulated millisecond.
pub fn check(running: &[SocketAddr], lease: Duration, mut status: impl FnMut(SocketAddr) -> Vec<String>) {
    let now = book::now_ms();
    OUTAGES.with_borrow_mut(|Outages { present, reported }| {
        present.retain(|Target { node, module, key }, outage| {
            // Calls to a node that is down, frozen or shutting down are expected to fail, and its status cannot be
            // queried.
            if !running.contains(node) {
                return false;
            }
            let is_long = Duration::from_millis(outage.last_ms - outage.first_ms) > lease;
            if outage.is_reported || !is_long || outage.failures < MIN_FAILURES {
                return true;
            }
            let owed_ms = now - *outage.owed_since_ms.get_or_insert(now);
            if !owed_ms.is_multiple_of(POLL_MS) {
                return true;
            }
            let problems = status(*node);
            if problems.iter().any(|problem| names(problem, module)) {
                outage.is_reported = true;
                reported.by_module += 1;
            } else if problems.iter().any(|problem| affects_all(problem)) {
                outage.is_reported = true;
                reported.by_cluster += 1;
            } else if owed_ms >= REPORT_MS {
                let Outage { first_ms, failures, error, .. } = outage;
                let text = format!(
                    "{failures} calls to `{module}` (key: {key:?}) have failed on {node} since {first_ms} ms (last \
                     error: {error:?}), but status only reports {problems:?}"
                );
                book::violation("INV-17", text);
            }
            true
        });
    });
}

/// Returns the number of outages that `status` has reported.
#[must_use]
pub fn reported() -> Reported {
    OUTAGES.with_borrow(|outages| outages.reported)
}

/// Returns `true` if a `status` problem explains why calls to `module` are failing.
fn names(problem: &str, module: &str) -> bool {
    let (subjects, _) = problem.split_once(": ").unwrap_or_default();
    let mut named = subjects.split(", ").filter_map(|name| name.split('/').next());
    named.any(|name| name == module || (module == DESK && name == REGISTER))
}

/// Returns `true` for the messages produced by `add_store` in `node/crates/server/src/admin/causes.rs`.
fn affects_all(problem: &str) -> bool {
    let causes = ["the store at simulated: is unreachable", "the database has restarted", "it cannot reach the leader"];
    causes.iter().any(|cause| problem.contains(cause))
}
