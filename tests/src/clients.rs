//! Runs clients that call continuously and record each result.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use outpost_testkit::until;
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status, transport::Channel};

use crate::v1::{Answer, Ask, Deed, everywhere_client::EverywhereClient, kinds_client::KindsClient};

/// The service that a client calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// The service of module `kinds`, which has one host at a time.
    Kinds,
    /// The service of module `everywhere`, which every node hosts.
    Everywhere,
}

/// A call and its outcome.
#[derive(Debug, Clone)]
pub struct Call {
    /// The name of the client.
    pub client: String,
    /// The time when the call was sent.
    pub sent: Instant,
    /// The time when the call had ended.
    pub ended: Instant,
    /// The process that answered and the time of its answer by the machine's clock, in microseconds; or the error.
    pub response: Result<(u32, u64), Status>,
}

/// Asks a node which process answers.
///
/// # Errors
/// The status of the call.
pub async fn tell_process(channel: Channel, service: Service, limit: Duration) -> Result<(u32, u64), Status> {
    let mut request = Request::new(Ask { deed: Deed::TellProcess.into(), ..Ask::default() });
    request.set_timeout(limit);
    let Answer { number, text, .. } = match service {
        Service::Kinds => KindsClient::new(channel).unary(request).await?.into_inner(),
        Service::Everywhere => EverywhereClient::new(channel).unary(request).await?.into_inner(),
    };
    Ok((u32::try_from(number).unwrap_or_default(), text.parse().unwrap_or_default()))
}

/// Clients that call until they are stopped. Dropping this value ends them.
#[derive(Debug, Default)]
pub struct Load {
    calls: Arc<Mutex<Vec<Call>>>,
    clients: JoinSet<()>,
    stops: BTreeMap<String, CancellationToken>,
}

impl Load {
    /// Adds a client that calls a service through one node, one call at a time. `limit` is the deadline of each call.
    pub fn add(&mut self, client: &str, channel: Channel, service: Service, limit: Duration) {
        let client = client.to_owned();
        let calls = Arc::clone(&self.calls);
        let stop = CancellationToken::new();
        self.stops.insert(client.clone(), stop.clone());
        self.clients.spawn(async move {
            while !stop.is_cancelled() {
                let sent = Instant::now();
                let response = tell_process(channel.clone(), service, limit).await;
                let failed = response.is_err();
                let call = Call { client: client.clone(), sent, ended: Instant::now(), response };
                calls.lock().unwrap_or_else(PoisonError::into_inner).push(call);
                // A stopped server refuses calls at once, and a running one should not use the whole machine: both need
                // a pause.
                tokio::time::sleep(Duration::from_millis(if failed { 20 } else { 2 })).await;
            }
        });
    }

    /// Stops a client after its current call.
    ///
    /// # Panics
    /// When no client has this name.
    pub fn stop_client(&self, client: &str) {
        self.stops.get(client).unwrap_or_else(|| panic!("`{client}` is no client of ours")).cancel();
    }

    /// Returns the calls that have ended so far.
    #[must_use]
    pub fn so_far(&self) -> Vec<Call> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits until the calls so far show a fact.
    pub async fn until(&self, what: &str, holds: impl Fn(&[Call]) -> bool) {
        until(what, async || {
            // A copy of all calls would hold up the clients on this thread.
            let calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
            if holds(&calls) { Ok(()) } else { Err(format!("{} calls have ended", calls.len())) }
        })
        .await;
    }

    /// Waits until each client has got answers to more than this many calls that it has sent from now on.
    pub async fn more(&self, wanted: usize) {
        let began = Instant::now();
        let responses = |calls: &[Call], client: &str| {
            calls.iter().filter(|call| call.client == client && call.sent > began && call.response.is_ok()).count()
        };
        self.until("more answers", |calls| self.stops.keys().all(|client| responses(calls, client) > wanted)).await;
    }

    /// Waits until the running calls have ended. Returns all calls.
    pub async fn finish(mut self) -> Vec<Call> {
        for stop in self.stops.values() {
            stop.cancel();
        }
        while self.clients.join_next().await.is_some() {}
        self.so_far()
    }
}

/// Returns whether a stock client knows that its call was not executed: the client could not connect, or got a GOAWAY
/// before the call was sent or read. Libraries other than tonic repeat such a call by themselves.
#[must_use]
pub fn was_not_read(status: &Status) -> bool {
    let causes = format!("{status:?}");
    ["tcp connect error", "ConnectionRefused", r#"GoAway(b"", NO_ERROR, Remote)"#, r#"Canceled, "connection"#]
        .iter()
        .any(|cause| causes.contains(cause))
}

/// Describes the failed calls, one line for each.
#[must_use]
pub fn failures(calls: &[Call]) -> Vec<String> {
    let Some(first) = calls.iter().map(|call| call.sent).min() else { return Vec::new() };
    let failed = calls.iter().filter_map(|call| Some((call, call.response.as_ref().err()?)));
    failed
        .map(|(call, status)| {
            let sent = call.sent - first;
            let took = call.ended - call.sent;
            format!("{} at {sent:?}, after {took:?}: {:?} {}", call.client, status.code(), status.message())
        })
        .collect()
}

/// Returns the longest time between two answers to a client.
#[must_use]
pub fn longest_silence(calls: &[Call], client: &str) -> Duration {
    let responded = calls.iter().filter(|call| call.client == client && call.response.is_ok());
    let mut ends: Vec<Instant> = responded.map(|call| call.ended).collect();
    ends.sort_unstable();
    ends.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

/// Returns the processes that answered, in the order of their answers. Consecutive answers of one process count once,
/// so two concurrent owners would appear in turns.
#[must_use]
pub fn owners(calls: &[Call]) -> Vec<u32> {
    let mut responses: Vec<(u64, u32)> =
        calls.iter().filter_map(|call| call.response.as_ref().ok()).map(|(pid, at)| (*at, *pid)).collect();
    responses.sort_unstable();
    let mut owners: Vec<u32> = responses.into_iter().map(|(_, pid)| pid).collect();
    owners.dedup();
    owners
}
