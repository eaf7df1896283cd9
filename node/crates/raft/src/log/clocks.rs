//! Detects clock skew by comparing this node's wall clock with a small sample of other nodes. The leader's clock is not
//! treated specially.
//!
//! **Invariant:** a clock is only trusted after a comparison, and a comparison requires readings from a majority of the
//! voters. A partitioned node therefore never validates its own clock.

mod majority;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use outpost_core::machine::cluster_clock::origin_of;
use outpost_proto::id::{NodeId, Timestamp};
use tokio::time::{Instant, sleep, timeout};

use super::{bootstrap::hello, shared::SharedState};
use majority::{ClockAssessment, ClockReading};

/// Maximum number of other nodes sampled in a comparison.
const SAMPLE_SIZE: usize = 6;
/// Interval between comparisons while the clock is trusted.
const INTERVAL: Duration = Duration::from_secs(5);
/// Interval between comparisons while the clock is untrusted. Also used as the polling interval for detecting clock
/// jumps.
const RETRY: Duration = Duration::from_millis(500);
/// Timeout for reading a remote clock. The error of a reading can be up to half its round-trip time.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time to wait for unresponsive nodes whose clocks could change the result of a comparison.
const CLOCK_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Periodically compares this node's clock with those of other nodes.
pub(super) async fn run(shared: Arc<SharedState>) {
    let mut states = shared.states.subscribe();
    let mut leadership = shared.leadership.subscribe();
    // The sample is chosen from the log, so wait until the log is available. `shared` owns both senders, so these waits
    // cannot fail.
    let _ = states.wait_for(|state| !state.cluster.is_empty()).await;
    let _ = leadership.wait_for(|leadership| !leadership.voters.is_empty()).await;
    let mut started = Instant::now();
    loop {
        let Some(assessment) = compare(&shared, started.elapsed() >= CLOCK_CHECK_TIMEOUT).await else {
            // Retry quickly at first, since nodes that are started together usually find each other almost immediately.
            sleep(started.elapsed().clamp(RETRY / 10, RETRY)).await;
            continue;
        };
        shared.clock.set(assessment.verdict);
        report(&shared, assessment.problem);
        // Poll instead of sleeping for the whole interval, so that a clock jump triggers a new comparison right away.
        let due = Instant::now() + INTERVAL;
        sleep(RETRY).await;
        while shared.clock.trusted().is_some() && Instant::now() < due {
            sleep(RETRY).await;
        }
        started = Instant::now();
    }
}

/// Performs a single comparison. Returns `None` if too few nodes responded.
async fn compare(shared: &SharedState, has_waited: bool) -> Option<ClockAssessment> {
    let voters: BTreeSet<NodeId> = shared.leadership.borrow().voters.values().cloned().collect();
    let sample = sample(shared, &voters);
    let others: Vec<ClockReading> =
        join_all(sample.iter().map(|node| read(shared, node))).await.into_iter().flatten().collect();
    let own = ClockReading {
        node: shared.node.clone(),
        origin: origin_of(shared.clock.own()),
        is_trusted: shared.clock.trusted().is_some(),
    };
    let all: Vec<&ClockReading> = others.iter().chain([&own]).collect();
    let has_quorum = all.iter().filter(|reading| voters.contains(&reading.node)).count() > voters.len() / 2;
    let agreeing = all.iter().filter(|reading| reading.agrees_with(&own)).count();
    // Missing readings cannot change the result if a majority of the full sample already agrees with our clock.
    let is_certain = others.len() == sample.len() || agreeing * 2 > sample.len() + 1;
    (has_quorum && (is_certain || has_waited)).then(|| majority::assess(&own, &others))
}

/// Returns the nodes to sample, preferring voters and then live nodes.
///
/// The order is deterministic, so all nodes compare themselves against roughly the same clocks.
fn sample(shared: &SharedState, voters: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let state = Arc::clone(&shared.states.borrow());
    let members = shared.peers.members();
    let joined = state.nodes.iter().filter(|(_, record)| !record.left).map(|(node, _)| node);
    let nodes: BTreeSet<&NodeId> = joined.chain(voters).filter(|node| **node != shared.node).collect();
    let mut nodes: Vec<&NodeId> = nodes.into_iter().collect();
    nodes.sort_by_key(|node| (!voters.contains(node), !members.get(*node).is_some_and(|member| member.alive)));
    nodes.into_iter().take(SAMPLE_SIZE.max(voters.len())).cloned().collect()
}

async fn read(shared: &SharedState, node: &NodeId) -> Option<ClockReading> {
    let address = shared.peers.members().get(node)?.address;
    let sent_at = Instant::now();
    let response = timeout(TIMEOUT, hello(shared, address, Some(node))).await.ok()?.ok()?;
    // If the process was suspended during the call, `timeout` sees the response before the elapsed deadline, so we have
    // to check the duration ourselves.
    let took = sent_at.elapsed();
    if took > TIMEOUT {
        return None;
    }
    // Assume that the remote clock was read halfway through the round trip.
    let time = Timestamp(response.clock_ms.saturating_add(u64::try_from(took.as_millis() / 2).ok()?));
    let is_expected_node = response.node == node.as_str() && response.cluster == *shared.cluster.borrow();
    is_expected_node.then(|| ClockReading {
        node: node.clone(),
        origin: origin_of(time),
        is_trusted: response.trusts_clock,
    })
}

fn report(shared: &SharedState, problem: Option<String>) {
    shared.clock_problem.send_if_modified(|known| {
        match (&*known, &problem) {
            (None, Some(problem)) => tracing::error!("{problem}"),
            (Some(_), None) => tracing::info!("system clock is back in sync with the other nodes"),
            (None, None) | (Some(_), Some(_)) => {}
        }
        std::mem::replace(known, problem) != *known
    });
}
