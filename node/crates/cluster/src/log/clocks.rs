//! Detects clock skew by comparing this node's wall clock with a small sample of other nodes.
//!
//! **Invariant:** a clock is only trusted after a comparison. A node that gets no response at all trusts its own clock
//! after a few seconds, since it may be the last one running.

mod majority;

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use outpost_core::machine::cluster_clock::origin_of;
use outpost_proto::id::{NodeId, Timestamp};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::Log;
use crate::Members;
use majority::{ClockAssessment, ClockReading};

/// Timeout for reading a clock, including the time to connect.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of other nodes sampled in a comparison.
const SAMPLE_SIZE: usize = 6;
/// Interval between comparisons while the clock is trusted.
const INTERVAL: Duration = Duration::from_secs(5);
/// Interval between comparisons while the clock is untrusted. Also used as the polling interval for detecting clock
/// jumps.
const RETRY: Duration = Duration::from_millis(500);
/// Maximum time to wait for unresponsive nodes whose clocks could change the result of a comparison.
const CLOCK_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// Periodically compares this node's clock with those of other nodes.
pub(super) async fn run(log: Log, members: watch::Receiver<Arc<Members>>) {
    let mut started = Instant::now();
    loop {
        let members = Arc::clone(&members.borrow());
        let Some(assessment) = compare(&log, &members, started.elapsed() >= CLOCK_CHECK_TIMEOUT).await else {
            // Retry quickly at first, since nodes that are started together usually find each other almost immediately.
            sleep(started.elapsed().clamp(RETRY / 10, RETRY)).await;
            continue;
        };
        log.clock().set(assessment.verdict);
        report(&log, assessment.problem);
        // Poll instead of sleeping for the whole interval, so that a clock jump triggers a new comparison right away.
        let due = Instant::now() + INTERVAL;
        sleep(RETRY).await;
        while log.clock().trusted().is_some() && Instant::now() < due {
            sleep(RETRY).await;
        }
        started = Instant::now();
    }
}

/// Performs a single comparison. Returns `None` if too few nodes responded.
async fn compare(log: &Log, members: &Members, has_waited: bool) -> Option<ClockAssessment> {
    let sample = sample(log, members);
    let others: Vec<ClockReading> =
        join_all(sample.iter().map(|node| read(log, members, node))).await.into_iter().flatten().collect();
    let own = ClockReading {
        node: log.me().node.clone(),
        origin: origin_of(log.clock().own()),
        is_trusted: log.clock().trusted().is_some(),
    };
    let all: Vec<&ClockReading> = others.iter().chain([&own]).collect();
    let agreeing = all.iter().filter(|reading| reading.agrees_with(&own)).count();
    // Missing readings cannot change the result if a majority of the full sample already agrees with our clock.
    let is_certain = others.len() == sample.len() || agreeing * 2 > sample.len() + 1;
    (is_certain || has_waited).then(|| majority::assess(&own, &others))
}

/// Returns the nodes to sample, preferring live nodes.
///
/// The order is deterministic, so all nodes compare themselves against roughly the same clocks.
fn sample(log: &Log, members: &Members) -> Vec<NodeId> {
    let state = log.current_state();
    let mut nodes: Vec<NodeId> = state.incarnations().map(|it| it.node).filter(|node| *node != log.me().node).collect();
    nodes.sort_by_key(|node| !members.get(node).is_some_and(|member| member.alive));
    nodes.truncate(SAMPLE_SIZE);
    nodes
}

async fn read(log: &Log, members: &Members, node: &NodeId) -> Option<ClockReading> {
    let sent_at = Instant::now();
    let response = log.hello(members.get(node)?.address, node, HELLO_TIMEOUT).await?;
    // If the process was suspended during the call, `timeout` sees the response before the elapsed deadline, so we have
    // to check the duration ourselves.
    let took = sent_at.elapsed();
    if took > HELLO_TIMEOUT {
        return None;
    }
    // Assume that the remote clock was read halfway through the round trip.
    let time = Timestamp(response.clock_ms.saturating_add(u64::try_from(took.as_millis() / 2).ok()?));
    Some(ClockReading { node: node.clone(), origin: origin_of(time), is_trusted: response.trusts_clock })
}

fn report(log: &Log, problem: Option<String>) {
    log.0.clock_problem.send_if_modified(|known| {
        match (&*known, &problem) {
            (None, Some(problem)) => tracing::error!("{problem}"),
            (Some(_), None) => tracing::info!("system clock is back in sync with the other nodes"),
            (None, None) | (Some(_), Some(_)) => {}
        }
        std::mem::replace(known, problem) != *known
    });
}
