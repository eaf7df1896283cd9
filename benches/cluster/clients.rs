//! Clients that call continuously and record each result.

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

/// The payload of a message, in bytes.
const BYTES: usize = 100;
/// The pause of a client after a failed call.
const AFTER_FAILURE: Duration = Duration::from_millis(5);

/// A call and its outcome.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) client: usize,
    pub(crate) sent: Instant,
    pub(crate) ended: Instant,
    /// The process that answered, or the kind of the failure.
    pub(crate) response: Result<i64, String>,
}

/// The number of clients and their pauses.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Manner {
    pub(crate) clients: usize,
    /// The pause between two calls of a client.
    pub(crate) pause: Duration,
    pub(crate) deadline: Duration,
}

/// Running clients. Dropping this value stops them.
#[derive(Debug)]
pub(crate) struct Clients {
    calls: Arc<Mutex<Vec<Call>>>,
    _tasks: JoinSet<()>,
}

impl Clients {
    /// Starts clients that share these connections in turn. Each client makes one call at a time.
    pub(crate) fn start(channels: &[Channel], manner: Manner) -> Self {
        let calls: Arc<Mutex<Vec<Call>>> = Arc::default();
        let mut tasks = JoinSet::new();
        for client in 0..manner.clients {
            let channel = channels[client % channels.len()].clone();
            tasks.spawn(work(client, channel, manner, Arc::clone(&calls)));
        }
        Self { calls, _tasks: tasks }
    }

    /// Returns the calls that have ended since the last `take`.
    pub(crate) fn take(&self) -> Vec<Call> {
        std::mem::take(&mut *self.calls.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Waits for a call that satisfies `fact`. Returns that call and all calls that ended before it, or `None` if no
    /// such call ended within `limit`.
    pub(crate) async fn first(&self, limit: Duration, fact: impl Fn(&Call) -> bool) -> (Option<Call>, Vec<Call>) {
        let began = Instant::now();
        let mut all = Vec::new();
        while began.elapsed() < limit {
            let from = all.len();
            all.append(&mut self.take());
            if let Some(found) = all[from..].iter().find(|call| fact(call)) {
                return (Some(found.clone()), all);
            }
            sleep(Duration::from_millis(2)).await;
        }
        (None, all)
    }
}

async fn work(client: usize, channel: Channel, manner: Manner, calls: Arc<Mutex<Vec<Call>>>) {
    let mut relay = RelayClient::new(channel);
    loop {
        let mut request = Request::new(ask(BYTES));
        request.set_timeout(manner.deadline);
        let sent = Instant::now();
        let response = relay.unary(request).await;
        let ended = Instant::now();
        let response = response.map(|response| response.into_inner().number).map_err(|status| kind(&status));
        let pause = if response.is_ok() { manner.pause } else { AFTER_FAILURE };
        calls.lock().unwrap_or_else(PoisonError::into_inner).push(Call { client, sent, ended, response });
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }
}

/// Returns the status code, and the framework's statement whether the module may have run.
pub(crate) fn kind(status: &Status) -> String {
    let outcome = status.metadata().get("outpost-outcome").and_then(|outcome| outcome.to_str().ok());
    format!("{:?} ({})", status.code(), outcome.unwrap_or("no outcome"))
}

/// Returns the longest time between two answers to one client. Only gaps that overlap the given interval count.
pub(crate) fn longest_gap(calls: &[Call], from: Instant, to: Instant) -> Duration {
    let mut responses: BTreeMap<usize, Vec<Instant>> = BTreeMap::new();
    for call in calls.iter().filter(|call| call.response.is_ok()) {
        responses.entry(call.client).or_default().push(call.ended);
    }
    let gaps = responses.values().flat_map(|responses| responses.windows(2));
    gaps.filter(|gap| gap[1] >= from && gap[0] <= to).map(|gap| gap[1] - gap[0]).max().unwrap_or_default()
}

/// Counts the answers of each process.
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

/// Formats the counts: `3 Unavailable (unknown)`, or "none".
pub(crate) fn shown(kinds: &BTreeMap<String, usize>) -> String {
    if kinds.is_empty() {
        return "none".to_owned();
    }
    kinds.iter().map(|(kind, count)| format!("{count} {kind}")).collect::<Vec<_>>().join(", ")
}

/// Returns the median of times, in milliseconds.
pub(crate) fn median_ms<'a>(times: impl IntoIterator<Item = &'a Duration>) -> f64 {
    median(times.into_iter().map(|time| time.as_secs_f64() * 1e3))
}

/// Returns the longest of times, in milliseconds.
pub(crate) fn longest_ms<'a>(times: impl IntoIterator<Item = &'a Duration>) -> f64 {
    times.into_iter().map(|time| time.as_secs_f64() * 1e3).fold(f64::NAN, f64::max)
}
