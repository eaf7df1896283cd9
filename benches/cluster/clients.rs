//! Closed-loop clients that record the outcome of every call.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use outpost_tests::{
    measure::{ask, median},
    v1::relay_client::RelayClient,
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tonic::{Request, Status, transport::Channel};

/// Payload size of each message, in bytes.
const BYTES: usize = 100;
/// Delay before the next call after a failure.
const AFTER_FAILURE: Duration = Duration::from_millis(5);

/// A record of a completed call.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) client: usize,
    pub(crate) sent: Instant,
    pub(crate) ended: Instant,
    /// PID of the process that responded, or a description of the failure.
    pub(crate) response: Result<i64, String>,
}

/// Configuration for a group of [`Clients`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientConfig {
    pub(crate) clients: usize,
    /// Delay between consecutive calls from the same client.
    pub(crate) pause: Duration,
    pub(crate) deadline: Duration,
}

/// A group of running clients. The clients stop when this value is dropped.
#[derive(Debug)]
pub(crate) struct Clients {
    calls: Arc<Mutex<Vec<Call>>>,
    _tasks: JoinSet<()>,
}

impl Clients {
    /// Starts the clients, assigning them to `channels` round-robin. Each client has one call in flight at a time.
    pub(crate) fn start(channels: &[Channel], config: ClientConfig) -> Self {
        let calls: Arc<Mutex<Vec<Call>>> = Arc::default();
        let mut tasks = JoinSet::new();
        for client in 0..config.clients {
            let channel = channels[client % channels.len()].clone();
            tasks.spawn(work(client, channel, config, Arc::clone(&calls)));
        }
        Self { calls, _tasks: tasks }
    }

    /// Returns the calls that have completed since the last call to `take`.
    pub(crate) fn take(&self) -> Vec<Call> {
        std::mem::take(&mut *self.calls.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Waits up to `limit` for a call that matches the predicate. Returns the matching call, if any, along with every
    /// call that completed while waiting.
    pub(crate) async fn first(&self, limit: Duration, predicate: impl Fn(&Call) -> bool) -> (Option<Call>, Vec<Call>) {
        let started_at = Instant::now();
        let mut all = Vec::new();
        while started_at.elapsed() < limit {
            let from = all.len();
            all.append(&mut self.take());
            if let Some(found) = all[from..].iter().find(|call| predicate(call)) {
                return (Some(found.clone()), all);
            }
            sleep(Duration::from_millis(2)).await;
        }
        (None, all)
    }
}

async fn work(client: usize, channel: Channel, config: ClientConfig, calls: Arc<Mutex<Vec<Call>>>) {
    let mut relay = RelayClient::new(channel);
    loop {
        let mut request = Request::new(ask(BYTES));
        request.set_timeout(config.deadline);
        let sent = Instant::now();
        let response = relay.unary(request).await;
        let ended = Instant::now();
        let response = response.map(|response| response.into_inner().number).map_err(|status| kind(&status));
        let pause = if response.is_ok() { config.pause } else { AFTER_FAILURE };
        calls.lock().unwrap_or_else(PoisonError::into_inner).push(Call { client, sent, ended, response });
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }
}

/// Describes a failure by its status code and its `outpost-outcome` header, which indicates whether the method may have
/// run.
pub(crate) fn kind(status: &Status) -> String {
    let outcome = status.metadata().get("outpost-outcome").and_then(|outcome| outcome.to_str().ok());
    format!("{:?} ({})", status.code(), outcome.unwrap_or("no outcome"))
}

/// Returns the longest gap between consecutive responses to the same client, considering only gaps that overlap the
/// given interval.
pub(crate) fn longest_gap(calls: &[Call], from: Instant, to: Instant) -> Duration {
    let mut responses: BTreeMap<usize, Vec<Instant>> = BTreeMap::new();
    for call in calls.iter().filter(|call| call.response.is_ok()) {
        responses.entry(call.client).or_default().push(call.ended);
    }
    let gaps = responses.values().flat_map(|responses| responses.windows(2));
    gaps.filter(|gap| gap[1] >= from && gap[0] <= to).map(|gap| gap[1] - gap[0]).max().unwrap_or_default()
}

/// Counts successful responses by server process.
pub(crate) fn responses(calls: &[Call]) -> BTreeMap<i64, usize> {
    let mut processes = BTreeMap::new();
    for process in calls.iter().filter_map(|call| call.response.as_ref().ok()) {
        *processes.entry(*process).or_default() += 1;
    }
    processes
}

/// Counts the failed calls by kind.
pub(crate) fn failures<'a>(calls: impl IntoIterator<Item = &'a Call>) -> BTreeMap<String, usize> {
    let mut kinds = BTreeMap::new();
    for call in calls {
        if let Err(kind) = &call.response {
            *kinds.entry(kind.clone()).or_default() += 1;
        }
    }
    kinds
}

/// Formats failure counts, for example as `3 Unavailable (unknown)`. Returns `none` if there were no failures.
pub(crate) fn format_failures(kinds: &BTreeMap<String, usize>) -> String {
    if kinds.is_empty() {
        return "none".to_owned();
    }
    kinds.iter().map(|(kind, count)| format!("{count} {kind}")).collect::<Vec<_>>().join(", ")
}

/// Returns the median duration, in milliseconds.
pub(crate) fn median_ms<'a>(times: impl IntoIterator<Item = &'a Duration>) -> f64 {
    median(times.into_iter().map(|time| time.as_secs_f64() * 1e3))
}

/// Returns the maximum duration, in milliseconds.
pub(crate) fn longest_ms<'a>(times: impl IntoIterator<Item = &'a Duration>) -> f64 {
    times.into_iter().map(|time| time.as_secs_f64() * 1e3).fold(f64::NAN, f64::max)
}
