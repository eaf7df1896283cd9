//! Persists the addresses of other nodes in the data directory.
//!
//! This allows a majority of the nodes to find each other again after a power failure, even if their seeds are no
//! longer reachable.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use outpost_cluster::{Members, identity};
use outpost_core::machine::disk;
use outpost_placement::State;
use outpost_proto::id::NodeId;
use tokio::{sync::watch, time::sleep};

/// Name of the address file. `outpost dev` deletes this file because the seeds it provides are always up to date.
const FILE: &str = "members.json";
/// Minimum interval between writes to the address file.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

type Addresses = BTreeMap<NodeId, SocketAddr>;

/// Reads the most recently saved addresses.
///
/// The addresses are only a hint, so a missing or corrupt file yields an empty map instead of an error.
pub fn read(data_dir: &Path) -> Addresses {
    let text = std::fs::read(data_dir.join(FILE)).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

/// Writes the addresses to disk whenever they change. Never returns.
pub async fn keep(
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
                Ok(Err(error)) => tracing::warn!(%error, "failed to save peer addresses to the data directory"),
                Err(error) => tracing::warn!(%error, "failed to save peer addresses to the data directory"),
            }
        }
        // Changes that arrive during this delay are combined into a single write.
        sleep(MIN_INTERVAL).await;
        tokio::select! {
            Ok(()) = state.changed() => {}
            Ok(()) = members.changed() => {}
            else => std::future::pending().await,
        }
    }
}

/// Returns the current or last known address of every other node, excluding nodes that were removed from the cluster.
fn addresses(me: &NodeId, known: &Addresses, state: &State, members: &Members) -> Addresses {
    // The state is empty until the log has been loaded or received. Keep the saved addresses until then.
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
    fn missing_or_corrupt_address_file_reads_as_empty() {
        let dir = tempfile::TempDir::new().unwrap();
        assert_eq!(read(dir.path()), Addresses::new());
        std::fs::write(dir.path().join(FILE), "{\"node-2\": ").unwrap();
        assert_eq!(read(dir.path()), Addresses::new());
        std::fs::write(dir.path().join(FILE), "{\"node-2\": \"127.0.0.1:7012\"}").unwrap();
        assert_eq!(read(dir.path()).len(), 1);
    }
}
