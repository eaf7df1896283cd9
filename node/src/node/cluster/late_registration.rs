//! Lets a node start on a read-only database, and register once that accepts writes.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use outpost_cluster::Log;
use outpost_module::StartError;
use outpost_placement::{State, provisional::ProvisionalPlacement};
use outpost_proto::id::NodeId;
use outpost_store::placement_log::LeaseRow;
use tokio::{sync::watch, task::JoinSet, time::sleep};

use super::registrar::Registrar;

/// A node uses these values in place of the log until it has registered.
#[derive(Debug, Clone)]
pub(crate) struct LateRegistration {
    pub(crate) placement: watch::Receiver<Arc<State>>,
    pub(crate) writer: watch::Receiver<Writer>,
}

/// Says whether another node writes to the database that this one can only read.
#[derive(Debug, Clone)]
pub(crate) enum Writer {
    Unknown,
    Nobody,
    Node(NodeId),
}

/// Runs the checks of a registration, and spawns the tasks that stand in for it.
///
/// `peers` receives the addresses of the other nodes, which a lease renewal would otherwise provide.
pub(super) async fn start(
    registrar: &Registrar,
    peers: watch::Sender<Vec<SocketAddr>>,
    tasks: &mut JoinSet<()>,
) -> Result<LateRegistration, StartError> {
    let Registrar { log, registration, .. } = registrar;
    registrar.check_program().await?;
    tracing::warn!(
        location = log.store_location(),
        "the database is read-only; serving the modules that run on every node until it accepts writes"
    );

    let mut provisional = ProvisionalPlacement::new(registration.node.clone(), registration.record.clone());
    let (sender, placement) = watch::channel(provisional.apply(log.current_state(), log.clock().now()));
    tasks.spawn(follow(log.clone(), provisional, sender).boxed());
    let (sender, writer) = watch::channel(Writer::Unknown);
    // This spans two renewals.
    let interval = Duration::from_millis(registration.record.lease_ms) / 4;
    tasks.spawn(watch_leases(log.clone(), interval, peers, sender).boxed());
    Ok(LateRegistration { placement, writer })
}

/// Reads the leases of the other nodes until this one has renewed its own. A replica shows their renewals too.
async fn watch_leases(
    log: Log,
    interval: Duration,
    peers: watch::Sender<Vec<SocketAddr>>,
    writer: watch::Sender<Writer>,
) {
    let mut previous: Option<Vec<LeaseRow>> = None;
    while log.head().borrow().is_none() {
        // The renewals report that the store is unreachable.
        if let Ok(rows) = log.other_leases().await {
            peers.send_replace(rows.iter().filter_map(|row| row.address).collect());
            if let Some(previous) = &previous {
                let renewed = rows.iter().find(|row| !previous.contains(row));
                writer.send_replace(renewed.map_or(Writer::Nobody, |row| Writer::Node(row.process.node.clone())));
            }
            previous = Some(rows);
        }
        sleep(interval).await;
    }
}

/// Applies the provisional placement to each new state. Never returns.
async fn follow(log: Log, mut provisional: ProvisionalPlacement, sender: watch::Sender<Arc<State>>) {
    let mut states = log.state();
    loop {
        let state = Arc::clone(&states.borrow_and_update());
        sender.send_replace(provisional.apply(state, log.clock().now()));
        // The log owns the sender, so this cannot fail.
        let _ = states.changed().await;
    }
}
