//! The Raft state machine, which applies committed entries to the in-memory [`State`] and saves snapshots to the log
//! store.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use data_encoding::HEXLOWER;
use futures_util::{Stream, TryStreamExt as _};
use openraft::{
    EntryPayload, Membership, OptionalSend, RaftSnapshotBuilder, StoredMembership,
    storage::{EntryResponder, RaftStateMachine},
    type_config::alias::{LeaderIdOf, StoredMembershipOf},
    vote::RaftLeaderId as _,
};
use outpost_core::machine::disk;
use outpost_placement::State;
use outpost_proto::{
    cluster::v1 as wire,
    id::{NodeId, RaftId},
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::sync::watch;

use super::{
    recent::{RecentEntries, watch_entry},
    store::{FORMAT, LogStoreError, RaftLogStore},
    types::{ApplyResult, LogId, LogWrite, RaftLogEntry, RaftMember, RaftSnapshot, RaftTypes, SnapshotMeta},
};

/// Publishes `state` to subscribers unless a newer state has already been published.
pub(crate) fn publish(states: &watch::Sender<Arc<State>>, state: &Arc<State>) {
    states.send_if_modified(|known| {
        let newer = state.index > known.index;
        if newer {
            *known = state.clone();
        }
        newer
    });
}

/// The Raft state machine for the placement [`State`].
#[derive(Debug)]
pub(crate) struct PlacementStateMachine {
    store: RaftLogStore,
    applied: SnapshotContents,
    states: watch::Sender<Arc<State>>,
    recent: Arc<RecentEntries>,
}

/// The contents of a snapshot, which is the result of applying all entries up to and including `last`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct SnapshotContents {
    last: Option<LogId>,
    membership: StoredMembershipOf<RaftTypes>,
    state: Arc<State>,
}

/// The snapshot header, encoded as the first line of a snapshot.
#[derive(Serialize, Deserialize)]
struct SnapshotHeader {
    format: u32,
    /// Hex-encoded SHA-256 digest of the snapshot body.
    sha256: String,
}

/// Error returned when a snapshot cannot be decoded.
#[derive(Debug, thiserror::Error)]
enum DecodeSnapshotError {
    #[error("snapshot header is missing")]
    NoHeader,
    #[error("invalid snapshot header: {0}")]
    Header(serde_json::Error),
    #[error("unsupported snapshot format {0} (expected {FORMAT})")]
    Format(u32),
    #[error("snapshot checksum mismatch")]
    Digest,
    #[error("invalid snapshot body: {0}")]
    Body(serde_json::Error),
}

impl SnapshotContents {
    fn encode(&self) -> serde_json::Result<Vec<u8>> {
        let body = serde_json::to_vec(self)?;
        let mut snapshot =
            serde_json::to_vec(&SnapshotHeader { format: FORMAT, sha256: HEXLOWER.encode(&Sha256::digest(&body)) })?;
        snapshot.push(b'\n');
        snapshot.extend(body);
        Ok(snapshot)
    }

    fn decode(snapshot: &[u8]) -> Result<Self, DecodeSnapshotError> {
        let end = snapshot.iter().position(|byte| *byte == b'\n').ok_or(DecodeSnapshotError::NoHeader)?;
        let (header, body) = snapshot.split_at(end + 1);
        let header: SnapshotHeader = serde_json::from_slice(header).map_err(DecodeSnapshotError::Header)?;
        if header.format != FORMAT {
            return Err(DecodeSnapshotError::Format(header.format));
        }
        if header.sha256 != HEXLOWER.encode(&Sha256::digest(body)) {
            return Err(DecodeSnapshotError::Digest);
        }
        let mut applied: Self = serde_json::from_slice(body).map_err(DecodeSnapshotError::Body)?;
        Arc::make_mut(&mut applied.state).share_programs();
        Ok(applied)
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last, last_membership: self.membership.clone() }
    }
}

/// Initializes an empty log so that it continues from `state`, with the given member as its only voter.
///
/// This function performs blocking I/O.
pub(super) fn save_initial_snapshot(
    store: &RaftLogStore,
    state: Arc<State>,
    me: RaftId,
    node: &NodeId,
) -> Result<(), LogStoreError> {
    // Assignment versions and the audit log refer to log indices, so those must not start over. Terms can.
    let last = Some(LogId::new(LeaderIdOf::<RaftTypes>::new(0, me).to_committed(), state.index));
    let membership = Membership::new(vec![BTreeSet::from([me])], BTreeMap::from([(me, RaftMember::new(node))]));
    let membership = StoredMembership::new(last, membership.expect("the only voter is in the list of members"));
    let snapshot = SnapshotContents { last, membership, state }.encode();
    store.save_snapshot(&snapshot.map_err(|error| store.corrupt(error.to_string()))?)
}

impl PlacementStateMachine {
    /// Loads the state machine from the latest snapshot. Raft then replays the entries that follow the snapshot.
    ///
    /// This function performs blocking I/O.
    ///
    /// # Errors
    /// Returns a [`LogStoreError`] if the snapshot is corrupt or cannot be read.
    pub(crate) fn load(
        store: RaftLogStore,
        states: watch::Sender<Arc<State>>,
        recent: Arc<RecentEntries>,
    ) -> Result<Self, LogStoreError> {
        let applied = match store.snapshot()? {
            None => SnapshotContents::default(),
            Some(snapshot) => {
                SnapshotContents::decode(&snapshot).map_err(|problem| store.corrupt(problem.to_string()))?
            }
        };
        publish(&states, &applied.state);
        Ok(Self { store, applied, states, recent })
    }

    /// Applies a single entry. The new state is not visible to subscribers until it is published.
    fn apply_entry(&mut self, entry: &RaftLogEntry) -> serde_json::Result<ApplyResult> {
        // Subscribers still hold the last published state, so this clones it once. Later entries in the same batch
        // reuse the clone.
        let state = Arc::make_mut(&mut self.applied.state);
        let index = entry.log_id.index;
        // Entries without an effect are still sent to watchers as empty entries, because watchers reject gaps.
        let mut for_watchers = wire::Entry { index, ..wire::Entry::default() };
        let response = match &entry.payload {
            EntryPayload::Normal(LogWrite { term: Some(term), .. }) if *term != entry.log_id.leader_id.term => {
                ApplyResult::OtherTerm
            }
            EntryPayload::Normal(LogWrite { proposal: None, .. }) | EntryPayload::Blank => ApplyResult::Nothing,
            EntryPayload::Normal(LogWrite { proposal: Some(proposal), .. }) => {
                for_watchers = watch_entry(index, proposal, state)?;
                ApplyResult::Applied(state.apply(index, proposal))
            }
            EntryPayload::Membership(membership) => {
                self.applied.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                ApplyResult::Nothing
            }
        };
        state.index = index;
        self.applied.last = Some(entry.log_id);
        self.recent.push(for_watchers);
        Ok(response)
    }
}

/// Runs a blocking store operation without stalling the async runtime.
async fn on_disk<T: Send + 'static>(
    store: &RaftLogStore,
    work: impl FnOnce(&RaftLogStore) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let store = store.clone();
    disk::blocking(move || work(&store)).await.map_err(|error| io::Error::other(error.to_string()))?
}

impl RaftStateMachine<RaftTypes> for PlacementStateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembershipOf<RaftTypes>)> {
        Ok((self.applied.last, self.applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<RaftTypes>>> + Unpin + OptionalSend,
    {
        let mut responses = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            let response = self.apply_entry(&entry)?;
            if let Some(responder) = responder {
                responses.push((responder, response));
            }
        }
        // Publish before responding, so that a proposer sees its own change as soon as it receives the response.
        publish(&self.states, &self.applied.state);
        for (responder, response) in responses {
            responder.send(response);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { store: self.store.clone(), applied: self.applied.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Vec<u8>) -> io::Result<()> {
        let applied = SnapshotContents::decode(&snapshot).map_err(io::Error::other)?;
        if applied.last != meta.last_log_id {
            return Err(io::Error::other("the last log ID in the snapshot does not match its metadata"));
        }
        on_disk(&self.store, move |store| Ok(store.save_snapshot(&snapshot)?)).await?;
        self.applied = applied;
        // The buffered entries no longer lead up to the current state, so watchers have to fetch the full state.
        self.recent.clear();
        publish(&self.states, &self.applied.state);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        let Some(snapshot) = on_disk(&self.store, |store| Ok(store.snapshot()?)).await? else { return Ok(None) };
        let meta =
            SnapshotContents::decode(&snapshot).map_err(|problem| self.store.corrupt(problem.to_string()))?.meta();
        Ok(Some(RaftSnapshot { meta, snapshot }))
    }
}

/// Builds a snapshot of the state as it was when the builder was created.
#[derive(Debug)]
pub(crate) struct SnapshotBuilder {
    store: RaftLogStore,
    applied: SnapshotContents,
}

impl RaftSnapshotBuilder<RaftTypes> for SnapshotBuilder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let applied = self.applied.clone();
        on_disk(&self.store, move |store| {
            let snapshot = applied.encode()?;
            store.save_snapshot(&snapshot)?;
            Ok(RaftSnapshot { meta: applied.meta(), snapshot })
        })
        .await
    }
}

#[cfg(test)]
mod tests;
