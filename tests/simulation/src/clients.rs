//! Simulated clients that continuously call random nodes, using a unique ID for each call.

use std::{cell::RefCell, collections::BTreeMap, net::SocketAddr, rc::Rc, sync::Arc, time::Duration};

use futures_util::future::join_all;
use hyper_util::rt::TokioIo;
use outpost_proto::keys::metadata as keys;
use tokio::time::sleep;
use tonic::{
    Request, Status,
    transport::{Channel, Endpoint, Uri},
};

use crate::{
    app::{CALL, DESK, REGISTER},
    book::{self, End},
    machine::MachineEnv,
    state::{LEDGER, PAD, SHELF},
    status::{self, Target},
    v1::{
        Appended, Entry, desk_client::DeskClient, ledger_client::LedgerClient, pad_client::PadClient,
        register_client::RegisterClient, shelf_client::ShelfClient,
    },
};

/// Maximum number of queued calls per module on a node. This exceeds the number of clients, so only bursts hit the
/// limit.
pub const MAX_WAITING: usize = 8;

/// Control state shared between the simulation and its clients.
#[derive(Debug, Default)]
pub struct ClientControl {
    /// Ingress addresses of the nodes.
    pub nodes: Vec<SocketAddr>,
    /// Whether clients should stop making calls.
    pub stop: bool,
    /// Whether clients use deadlines that are longer than a short lease.
    pub patient: bool,
    /// Whether bursts of calls are enabled.
    pub crowds: bool,
    /// Whether the cluster has recovered from all faults, in which case every call must succeed.
    pub calm: bool,
    /// Number of calls in flight.
    pub in_flight: usize,
}

/// Creates a channel that lazily connects from a simulated machine to `address`.
///
/// # Panics
///
/// Does not panic in practice, because a socket address is always a valid URI authority.
#[must_use]
pub fn channel(board: &Arc<MachineEnv>, address: SocketAddr) -> Channel {
    let board = Arc::clone(board);
    let endpoint =
        Endpoint::from_shared(format!("http://{address}")).expect("a socket address is a valid URI authority");
    let endpoint = endpoint
        .connect_timeout(Duration::from_secs(1))
        .http2_keep_alive_interval(Duration::from_secs(1))
        .keep_alive_timeout(Duration::from_secs(2));
    endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
        let connecting = board.connect_to(address);
        async move { connecting.await.map(TokioIo::new) }
    }))
}

pub(crate) fn end_of(outcome: &Result<(), Status>) -> End {
    let Err(status) = outcome else { return End::Acknowledged };
    match status.metadata().get(keys::OUTCOME).and_then(|outcome| outcome.to_str().ok()) {
        Some("not-executed") => End::NotExecuted,
        _ => End::Unknown,
    }
}

/// The method that a client calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CallTarget {
    Register,
    Desk,
    Pad,
    Shelf,
    Ledger,
}

impl CallTarget {
    const ALL: [Self; 5] = [Self::Register, Self::Desk, Self::Pad, Self::Shelf, Self::Ledger];

    /// Picks a random method, directing at least half of the calls to the run's main target module.
    fn at_random(focus: &str) -> Self {
        let all = if rand::random_bool(0.5) {
            Self::ALL.into_iter().filter(|whom| whom.list().unwrap_or(REGISTER) == focus).collect()
        } else {
            Self::ALL.to_vec()
        };
        all[rand::random_range(0..all.len())]
    }

    /// Returns the module's name if it is stateful.
    fn list(self) -> Option<&'static str> {
        match self {
            Self::Register | Self::Desk => None,
            Self::Pad => Some(PAD),
            Self::Shelf => Some(SHELF),
            Self::Ledger => Some(LEDGER),
        }
    }

    async fn call(self, channel: Channel, request: Request<Entry>) -> Result<Appended, Status> {
        let response = match self {
            Self::Register => RegisterClient::new(channel).append(request).await,
            Self::Desk => DeskClient::new(channel).append(request).await,
            Self::Pad => PadClient::new(channel).append(request).await,
            Self::Shelf => ShelfClient::new(channel).append(request).await,
            Self::Ledger => LedgerClient::new(channel).append(request).await,
        };
        response.map(tonic::Response::into_inner)
    }
}

/// Makes a call and records its response.
async fn make(
    whom: CallTarget,
    id: &str,
    node: SocketAddr,
    channel: Channel,
    limit: Duration,
    orders: &RefCell<ClientControl>,
) -> Result<(), Status> {
    let work_ms = if rand::random_ratio(1, 8) { rand::random_range(0..300) } else { 0 };
    let mut request = Request::new(Entry { id: id.to_owned(), work_ms });
    request.metadata_mut().insert(CALL, id.parse().expect("an id is ASCII"));
    request.set_timeout(limit);
    book::sent(id, node.ip());
    orders.borrow_mut().in_flight += 1;
    let calling = whom.call(channel, request);
    let outcome = match tokio::time::timeout(limit + Duration::from_millis(500), calling).await {
        Ok(outcome) => outcome,
        Err(_) => Err(Status::deadline_exceeded("client timed out")),
    };
    orders.borrow_mut().in_flight -= 1;
    let appended = outcome?;
    if appended.id != id {
        book::violation("INV-5", format!("{id} received the response to {}", appended.id));
    }
    if let Some(module) = whom.list() {
        book::lists(|lists| lists.responded(module, &appended));
    }
    Ok(())
}

/// Periodically sends a burst of calls that exceeds the queue limit, for as long as faults are being injected.
pub async fn crowd(board: Arc<MachineEnv>, orders: Rc<RefCell<ClientControl>>, focus: &'static str) {
    for number in 0_u64.. {
        sleep(Duration::from_millis(rand::random_range(500..6000))).await;
        let node = {
            let orders = orders.borrow();
            if !orders.crowds {
                return;
            }
            orders.nodes[rand::random_range(0..orders.nodes.len())]
        };
        let whom = CallTarget::at_random(focus);
        let channel = channel(&board, node);
        let limit = Duration::from_millis(rand::random_range(200..1500));
        let calls = (0..MAX_WAITING + 4).map(|one| {
            let channel = channel.clone();
            let orders = &orders;
            async move {
                let id = format!("{}-crowd-{number}-{one}", whom.list().unwrap_or("register"));
                book::ended(&id, end_of(&make(whom, &id, node, channel, limit, orders).await));
            }
        });
        join_all(calls).await;
    }
}

/// How a client chooses its next call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientStrategy {
    /// Picks a random target for every call.
    Random,
    /// Retries a failed target until it succeeds, which measures the length of an outage (INV-17).
    Persistent,
}

/// Runs a client that makes calls sequentially.
pub async fn call(
    name: String,
    habit: ClientStrategy,
    board: Arc<MachineEnv>,
    orders: Rc<RefCell<ClientControl>>,
    pause_ms: u64,
    focus: &'static str,
) {
    let mut channels: BTreeMap<SocketAddr, Channel> = BTreeMap::new();
    let mut was_calm = false;
    let mut failing: Option<(SocketAddr, CallTarget)> = None;
    for number in 0_u64.. {
        sleep(Duration::from_millis(rand::random_range(0..=pause_ms))).await;
        let (node, calm, time_limit) = {
            let orders = orders.borrow();
            if orders.stop {
                return;
            }
            (orders.nodes[rand::random_range(0..orders.nodes.len())], orders.calm, 1 + u64::from(orders.patient))
        };
        // The node may have restarted with a different address.
        failing.take_if(|(node, _)| !orders.borrow().nodes.contains(node));
        let node = failing.map_or(node, |(node, _)| node);
        if calm && !std::mem::replace(&mut was_calm, true) {
            // Idle connections may have been lost during the faults without the client noticing.
            channels.clear();
        }
        let channel = channels.entry(node).or_insert_with(|| channel(&board, node)).clone();
        let whom = failing.map_or_else(|| CallTarget::at_random(focus), |(_, whom)| whom);
        let id = format!("{}-{name}-{number}", whom.list().unwrap_or("register"));
        let limit = match habit {
            _ if calm => Duration::from_secs(5),
            ClientStrategy::Random => Duration::from_millis(time_limit * rand::random_range(200..4000)),
            ClientStrategy::Persistent => status::FAIR_DEADLINE,
        };
        let outcome = make(whom, &id, node, channel, limit, &orders).await;
        let end = end_of(&outcome);
        let module = if whom == CallTarget::Desk { DESK } else { whom.list().unwrap_or(REGISTER) };
        let is_outage = status::call_ended(Target { node, module, key: None }, limit, outcome.as_ref().err());
        failing = (habit == ClientStrategy::Persistent && is_outage).then_some((node, whom));
        book::ended(&id, end);
        if let Err(status) = &outcome {
            tracing::debug!(call = id, ?end, message = status.message(), "call failed");
            if calm {
                book::violation("INV-6", format!("{id} failed on {node} after the cluster had recovered: {status}"));
            }
            if rand::random_bool(0.5) {
                channels.remove(&node);
            }
        }
    }
}
