//! Checks INV-17: when the calls of a node to a module keep failing for longer than a lease, `status` at that node has a
//! problem for the module.

use std::{cell::RefCell, collections::BTreeMap, net::SocketAddr, time::Duration};

use outpost_proto::keys::metadata as keys;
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
const FAIR_DEADLINE: Duration = Duration::from_secs(1);
/// The time that a node has to publish what it has seen.
const REPORT_MS: u64 = 1000;
/// The interval at which `status` is read while it owes a problem.
const POLL_MS: u64 = 100;

/// The calls to one module at one node that have failed since the last success.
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
    present: BTreeMap<(SocketAddr, &'static str), Outage>,
    reported: u64,
}

thread_local! {
    static OUTAGES: RefCell<Outages> = RefCell::default();
}

/// Records the end of a client's call. `error` is `None` for a success.
pub fn call_ended(node: SocketAddr, module: &'static str, deadline: Duration, error: Option<&Status>) {
    let now = book::now_ms();
    OUTAGES.with_borrow_mut(|outages| {
        let Some(error) = error else {
            outages.present.remove(&(node, module));
            return;
        };
        let has_timed_out = matches!(error.code(), Code::Cancelled | Code::DeadlineExceeded);
        let counts =
            if has_timed_out { deadline >= FAIR_DEADLINE } else { error.metadata().contains_key(keys::REASON) };
        if !counts {
            return;
        }
        let earlier = outages.present.remove(&(node, module)).filter(|outage| now - outage.last_ms <= MAX_GAP_MS);
        let error = error.message().to_owned();
        let outage = match earlier {
            Some(earlier) => Outage { last_ms: now, failures: earlier.failures + 1, error, ..earlier },
            None => Outage { first_ms: now, last_ms: now, failures: 1, owed_since_ms: None, is_reported: false, error },
        };
        outages.present.insert((node, module), outage);
    });
}

/// Checks the outages of the `running` nodes. `status` returns the problems at a node. Must be called each millisecond.
pub fn check(running: &[SocketAddr], lease: Duration, mut status: impl FnMut(SocketAddr) -> Vec<String>) {
    let now = book::now_ms();
    OUTAGES.with_borrow_mut(|Outages { present, reported }| {
        present.retain(|(node, module), outage| {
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
            outage.is_reported = problems.iter().any(|problem| concerns(problem, module));
            *reported += u64::from(outage.is_reported);
            if !outage.is_reported && owed_ms >= REPORT_MS {
                let Outage { first_ms, failures, error, .. } = outage;
                let text = format!(
                    "{failures} calls to `{module}` have failed at {node} since {first_ms} ms, the last with {error:?}; \
                     status has {problems:?}"
                );
                book::violation("INV-17", text);
            }
            true
        });
    });
}

/// Returns how many outages `status` has reported.
#[must_use]
pub fn reported() -> u64 {
    OUTAGES.with_borrow(|outages| outages.reported)
}

/// Returns whether a line of `status` explains failing calls to a module. Without a leader, no node has a lease.
fn concerns(problem: &str, module: &str) -> bool {
    let (subjects, _) = problem.split_once(": ").unwrap_or_default();
    let mut named = subjects.split(", ").filter_map(|name| name.split('/').next());
    problem.starts_with("nobody leads") || named.any(|name| name == module || (module == DESK && name == REGISTER))
}
