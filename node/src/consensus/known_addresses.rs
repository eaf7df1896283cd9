//! Keeps the addresses of the other nodes in the data directory. So a majority that is back after a power failure finds
//! itself, whatever has become of its seeds.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use outpost_placement::State;
use outpost_proto::id::NodeId;
use tokio::{sync::watch, time::sleep};

use crate::{
    machine::disk,
    membership::{Members, identity},
};

/// `outpost dev` removes this file, since its seeds are always right.
const FILE: &str = "members.json";
/// The shortest time between two writes of the file.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

type Addresses = BTreeMap<NodeId, SocketAddr>;

/// Reads the addresses that were written last. Returns none if the file is missing or damaged, since the addresses are only
/// a hint.
pub(crate) fn read(data_dir: &Path) -> Addresses {
    let text = std::fs::read(data_dir.join(FILE)).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

/// Writes the addresses to disk whenever they change. Never returns.
pub(crate) async fn keep(
    data_dir: PathBuf,
    me: NodeId,
    mut known: Addresses,
    mut state: watch::Receiver<Arc<State>>,
    mut members: watch::Receiver<Arc<Members>>,
) {
    loop {
        let now = addresses(&me, &known, &state.borrow_and_update(), &members.borrow_and_update());
        if now != known {
            known.clone_from(&now);
            let dir = data_dir.clone();
            let written = disk::blocking(move || {
                let text = serde_json::to_string_pretty(&now).unwrap_or_default();
                identity::write(&dir, FILE, text.as_bytes())
            });
            match written.await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::warn!(%error, "the addresses of other nodes are not kept"),
                Err(error) => tracing::warn!(%error, "the addresses of other nodes are not kept"),
            }
        }
        sleep(MIN_INTERVAL).await;
        tokio::select! {
            Ok(()) = state.changed() => {}
            Ok(()) = members.changed() => {}
            else => std::future::pending().await,
        }
    }
}

/// Returns the address of each other node, or its last known one. Nodes that were forgotten are left out.
fn addresses(me: &NodeId, known: &Addresses, state: &State, members: &Members) -> Addresses {
    if state.nodes.is_empty() {
        return known.clone();
    }
    let mut addresses = Addresses::new();
    for node in state.nodes.keys().filter(|node| *node != me) {
        if let Some(address) = members.get(node).map(|member| &member.address).or(known.get(node)) {
            addresses.insert(node.clone(), *address);
        }
    }
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_or_damaged_address_file_reads_as_empty() {
        let dir = tempfile::TempDir::new().unwrap();
        assert_eq!(read(dir.path()), Addresses::new());
        std::fs::write(dir.path().join(FILE), "{\"node-2\": ").unwrap();
        assert_eq!(read(dir.path()), Addresses::new());
        std::fs::write(dir.path().join(FILE), "{\"node-2\": \"127.0.0.1:7012\"}").unwrap();
        assert_eq!(read(dir.path()).len(), 1);
    }
}
