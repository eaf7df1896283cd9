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
    /// The service of the exclusive `kinds` module.
    Kinds,
    /// The service of the `everywhere` module, which runs on every node.
    Everywhere,
}

/// A call and its outcome.
#[derive(Debug, Clone)]
pub struct Call {
    /// The name of the client.
    pub client: String,
    /// The time when the call was sent.
    pub sent: Instant,
    /// The time when the call completed.
    pub ended: Instant,
    /// The ID of the responding process and the wall-clock time of its response in microseconds, or the error.
    pub response: Result<(u32, u64), Status>,
}

/// Makes a call and returns the ID of the process that handled it, along with a timestamp.
///
/// # Errors
/// Returns the status of the call if it fails.
pub async fn tell_process(channel: Channel, service: Service, limit: Duration) -> Result<(u32, u64), Status> {
    let mut request = Request::new(Ask { deed: Deed::TellProcess.into(), ..Ask::default() });
    request.set_timeout(limit);
    let Answer { number, text, .. } = match service {
        Service::Kinds => KindsClient::new(channel).unary(request).await?.into_inner(),
        Service::Everywhere => EverywhereClient::new(channel).unary(request).await?.into_inner(),
    };
    Ok((u32::try_from(number).unwrap_or_default(), text.parse().unwrap_or_default()))
}

/// A set of clients that make calls until they are stopped or dropped.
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
                // Sleep so that we don't saturate the CPU, especially when a stopped server rejects calls immediately.
                tokio::time::sleep(Duration::from_millis(if failed { 20 } else { 2 })).await;
            }
        });
    }

    /// Stops a client after its current call.
    ///
    /// # Panics
    /// Panics if there is no client with this name.
    pub fn stop_client(&self, client: &str) {
        self.stops.get(client).unwrap_or_else(|| panic!("unknown client `{client}`")).cancel();
    }

    /// Returns the calls that have completed so far.
    #[must_use]
    pub fn so_far(&self) -> Vec<Call> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits until the completed calls satisfy `holds`.
    pub async fn until(&self, what: &str, holds: impl Fn(&[Call]) -> bool) {
        until(what, async || {
            // Check under the lock, because cloning every call would stall the clients that share this thread.
            let calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
            if holds(&calls) { Ok(()) } else { Err(format!("{} calls completed", calls.len())) }
        })
        .await;
    }

    /// Waits until every client has completed more than `wanted` new calls successfully.
    pub async fn more(&self, wanted: usize) {
        let began = Instant::now();
        let responses = |calls: &[Call], client: &str| {
            calls.iter().filter(|call| call.client == client && call.sent > began && call.response.is_ok()).count()
        };
        self.until("more responses", |calls| self.stops.keys().all(|client| responses(calls, client) > wanted)).await;
    }

    /// Stops the clients, waits for in-flight calls and returns all recorded calls.
    pub async fn finish(mut self) -> Vec<Call> {
        for stop in self.stops.values() {
            stop.cancel();
        }
        while self.clients.join_next().await.is_some() {}
        self.so_far()
    }
}

/// Returns `true` if a standard gRPC client can tell that the call was never executed.
///
/// This is the case if the connection failed, or if a GOAWAY arrived before the call was sent or read. Unlike tonic,
/// other gRPC libraries retry such calls transparently.
#[must_use]
pub fn was_not_read(status: &Status) -> bool {
    let causes = format!("{status:?}");
    ["tcp connect error", "ConnectionRefused", r#"GoAway(b"", NO_ERROR, Remote)"#, r#"Canceled, "connection"#]
        .iter()
        .any(|cause| causes.contains(cause))
}

/// Returns a one-line description of each failed call.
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

/// Returns the longest gap between two successful responses to `client`.
#[must_use]
pub fn longest_silence(calls: &[Call], client: &str) -> Duration {
    let responded = calls.iter().filter(|call| call.client == client && call.response.is_ok());
    let mut ends: Vec<Instant> = responded.map(|call| call.ended).collect();
    ends.sort_unstable();
    ends.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

/// Returns the IDs of the responding processes in chronological order.
///
/// Consecutive duplicates are removed, so two concurrent owners show up as alternating IDs.
#[must_use]
pub fn owners(calls: &[Call]) -> Vec<u32> {
    let mut responses: Vec<(u64, u32)> =
        calls.iter().filter_map(|call| call.response.as_ref().ok()).map(|(pid, at)| (*at, *pid)).collect();
    responses.sort_unstable();
    let mut owners: Vec<u32> = responses.into_iter().map(|(_, pid)| pid).collect();
    owners.dedup();
    owners
}
