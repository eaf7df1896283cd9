//! Compares this node's wall clock with those of a few other nodes: the *jury*. The leader's clock is one among them.
//!
//! **Invariant:** a clock is trusted only after a comparison, and a node that most voters do not answer makes none. So a
//! node that is cut off never confirms its own clock.

mod majority;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use outpost_proto::id::{NodeId, Timestamp};
use tokio::time::{Instant, sleep, timeout};

use super::{bootstrap::hello, shared::SharedState};
use crate::machine::cluster_clock::origin_of;
use majority::{Finding, Reading};

/// The most other nodes whose clocks a node reads.
const JURY: usize = 6;
/// The time between two comparisons of a clock that is trusted.
const INTERVAL: Duration = Duration::from_secs(5);
/// The time between two comparisons of a clock that is not, and between two looks for a jump.
const RETRY: Duration = Duration::from_millis(500);
/// Time limit for an answer. A reading is wrong by up to half of its time.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The time that a node waits for the silent nodes of its jury, if their clocks could change the verdict.
const CLOCK_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Compares the clocks for as long as the node runs.
pub(super) async fn run(shared: Arc<SharedState>) {
    let mut states = shared.states.subscribe();
    let mut leadership = shared.leadership.subscribe();
    // The log names the jury. Both channels end with the log.
    let _ = states.wait_for(|state| !state.cluster.is_empty()).await;
    let _ = leadership.wait_for(|leadership| !leadership.voters.is_empty()).await;
    let mut began = Instant::now();
    loop {
        let Some(finding) = compare(&shared, began.elapsed() >= CLOCK_CHECK_TIMEOUT).await else {
            // Nodes that start together find each other within moments.
            sleep(began.elapsed().clamp(RETRY / 10, RETRY)).await;
            continue;
        };
        shared.clock.set(finding.verdict);
        report(&shared, finding.problem);
        let due = Instant::now() + INTERVAL;
        sleep(RETRY).await;
        while shared.clock.trusted().is_some() && Instant::now() < due {
            sleep(RETRY).await;
        }
        began = Instant::now();
    }
}

/// Makes one comparison. Returns `None` if too few nodes have answered.
async fn compare(shared: &SharedState, has_waited: bool) -> Option<Finding> {
    let voters: BTreeSet<NodeId> = shared.leadership.borrow().voters.values().cloned().collect();
    let jury = jury(shared, &voters);
    let others: Vec<Reading> =
        join_all(jury.iter().map(|node| read(shared, node))).await.into_iter().flatten().collect();
    let own = Reading {
        node: shared.node.clone(),
        origin: origin_of(shared.clock.own()),
        is_trusted: shared.clock.trusted().is_some(),
    };
    let all: Vec<&Reading> = others.iter().chain([&own]).collect();
    let has_quorum = all.iter().filter(|reading| voters.contains(&reading.node)).count() > voters.len() / 2;
    let agreeing = all.iter().filter(|reading| reading.agrees_with(&own)).count();
    let is_certain = others.len() == jury.len() || agreeing * 2 > jury.len() + 1;
    (has_quorum && (is_certain || has_waited)).then(|| majority::judge(&own, &others))
}

/// Returns the other nodes to ask: the voters first, then those that are alive. So all nodes ask nearly the same ones.
fn jury(shared: &SharedState, voters: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let state = Arc::clone(&shared.states.borrow());
    let members = shared.peers.members();
    let joined = state.nodes.iter().filter(|(_, record)| !record.left).map(|(node, _)| node);
    let nodes: BTreeSet<&NodeId> = joined.chain(voters).filter(|node| **node != shared.node).collect();
    let mut nodes: Vec<&NodeId> = nodes.into_iter().collect();
    nodes.sort_by_key(|node| (!voters.contains(node), !members.get(*node).is_some_and(|member| member.alive)));
    nodes.into_iter().take(JURY.max(voters.len())).cloned().collect()
}

async fn read(shared: &SharedState, node: &NodeId) -> Option<Reading> {
    let address = shared.peers.members().get(node)?.address;
    let asked = Instant::now();
    let response = timeout(TIMEOUT, hello(shared, address, Some(node))).await.ok()?.ok()?;
    // A process that was stopped meanwhile finds the answer before it finds the timeout.
    let took = asked.elapsed();
    if took > TIMEOUT {
        return None;
    }
    let time = Timestamp(response.clock_ms.saturating_add(u64::try_from(took.as_millis() / 2).ok()?));
    let is_meant = response.node == node.as_str() && response.cluster == *shared.cluster.borrow();
    is_meant.then(|| Reading { node: node.clone(), origin: origin_of(time), is_trusted: response.trusts_clock })
}

fn report(shared: &SharedState, problem: Option<String>) {
    shared.clock_problem.send_if_modified(|known| {
        match (&*known, &problem) {
            (None, Some(problem)) => tracing::error!("{problem}"),
            (Some(_), None) => tracing::info!("the clock agrees with those of the other nodes again"),
            (None, None) | (Some(_), Some(_)) => {}
        }
        std::mem::replace(known, problem) != *known
    });
}
