//! Checks INV-17: when the calls of a node to a module keep failing for longer than a lease, `status` at that node has a
//! problem for the module. Each key of a sharded module is checked by itself, so a healthy shard does not hide a failing one.

use std::{cell::RefCell, collections::BTreeMap, net::SocketAddr, time::Duration};

use outpost_proto::keys::metadata as keys;
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

use crate::{
    app::{DESK, REGISTER},
    book,
};

/// Fewer failures in a row may each have a cause of their own.
const MIN_FAILURES: u32 = 3;
/// After this long without a call, nobody knows whether the module has worked in between.
const MAX_GAP_MS: u64 = 3000;
/// A call with a shorter deadline may time out although nothing is wrong.
pub const FAIR_DEADLINE: Duration = Duration::from_secs(1);
/// The time that a node has to publish what it has seen.
const REPORT_MS: u64 = 1000;
/// The interval at which `status` is read while it owes a problem.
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

/// The outages of more than a lease that `status` has reported.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Reported {
    /// Outages with a line that names the module.
    pub by_module: u64,
    /// Outages that only the lack of a leader explains.
    pub by_leader: u64,
}

/// The calls to one target that have failed since the last success.
#[derive(Debug)]
struct Outage {
    first_ms: u64,
    last_ms: u64,
    failures: u32,
    /// The time since which `status` owes a problem.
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

/// Records the end of a client's call. `error` is `None` for a success. Returns whether the cluster has failed the call.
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

/// Checks the outages of the `running` nodes. `status` returns the problems at a node. Must be called each millisecond.
pub fn check(running: &[SocketAddr], lease: Duration, mut status: impl FnMut(SocketAddr) -> Vec<String>) {
    let now = book::now_ms();
    OUTAGES.with_borrow_mut(|Outages { present, reported }| {
        present.retain(|Target { node, module, key }, outage| {
            // A node that is down, frozen or stopping fails calls by itself, and can't be asked.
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
            } else if problems.iter().any(|problem| lacks_leader(problem)) {
                // Without a leader, no node has a lease.
                outage.is_reported = true;
                reported.by_leader += 1;
            } else if owed_ms >= REPORT_MS {
                let Outage { first_ms, failures, error, .. } = outage;
                let text = format!(
                    "{failures} calls to `{module}` (key: {key:?}) have failed at {node} since {first_ms} ms, the last \
                     with {error:?}; status has {problems:?}"
                );
                book::violation("INV-17", text);
            }
            true
        });
    });
}

/// Returns how many outages `status` has reported.
#[must_use]
pub fn reported() -> Reported {
    OUTAGES.with_borrow(|outages| outages.reported)
}

/// Returns whether a line of `status` explains failing calls to a module.
fn names(problem: &str, module: &str) -> bool {
    let (subjects, _) = problem.split_once(": ").unwrap_or_default();
    let mut named = subjects.split(", ").filter_map(|name| name.split('/').next());
    named.any(|name| name == module || (module == DESK && name == REGISTER))
}

fn lacks_leader(problem: &str) -> bool {
    problem.starts_with("nobody leads") || problem.contains("has not found the leader yet")
}
