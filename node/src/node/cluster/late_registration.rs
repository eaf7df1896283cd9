//! Lets a node start on a read-only database, and register once that accepts writes.

use std::{net::SocketAddr, sync::Arc};

use futures_util::FutureExt as _;
use outpost_cluster::Log;
use outpost_module::StartError;
use outpost_placement::{State, provisional::ProvisionalPlacement};
use tokio::{sync::watch, task::JoinSet};

use super::registrar::Registrar;

/// Runs the checks of a registration, and returns the placement that the node is to run by.
///
/// `peers` receives the addresses of the other nodes, which a lease renewal would otherwise provide.
pub(super) async fn start(
    registrar: &Registrar,
    peers: &watch::Sender<Vec<SocketAddr>>,
    tasks: &mut JoinSet<()>,
) -> Result<watch::Receiver<Arc<State>>, StartError> {
    let Registrar { log, registration, .. } = registrar;
    registrar.check_program().await?;
    let addresses = log.other_addresses().await;
    peers.send_replace(addresses.map_err(|error| StartError::Cluster(format!("failed to find the nodes: {error}")))?);
    tracing::warn!(
        location = log.store_location(),
        "the database is read-only; serving the modules that run on every node until it accepts writes"
    );

    let mut provisional = ProvisionalPlacement::new(registration.node.clone(), registration.record.clone());
    let (sender, receiver) = watch::channel(provisional.apply(log.current_state(), log.clock().now()));
    tasks.spawn(follow(log.clone(), provisional, sender).boxed());
    Ok(receiver)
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
