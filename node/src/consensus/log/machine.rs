//! Applies committed entries to the [`State`], which is in memory, and keeps a snapshot of it in the store.

use std::{io, sync::Arc};

use data_encoding::HEXLOWER;
use futures_util::{Stream, TryStreamExt as _};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder, StoredMembership,
    storage::{EntryResponder, RaftStateMachine},
    type_config::alias::StoredMembershipOf,
};
use outpost_placement::State;
use outpost_proto::cluster::v1 as wire;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::sync::watch;

use super::{
    recent::{RecentEntries, watch_entry},
    store::{FORMAT, Store, StoreError},
    types::{ApplyResult, Entry, LogId, Request, Snapshot, SnapshotMeta, Types},
};
use crate::machine::disk;

/// Publishes a state, unless a newer one is known.
pub(crate) fn publish(states: &watch::Sender<Arc<State>>, state: &Arc<State>) {
    states.send_if_modified(|known| {
        let newer = state.index > known.index;
        if newer {
            *known = state.clone();
        }
        newer
    });
}

/// The state machine: [`State`], and the last entry that it has applied.
#[derive(Debug)]
pub(crate) struct Machine {
    store: Store,
    applied: Image,
    states: watch::Sender<Arc<State>>,
    recent: Arc<RecentEntries>,
}

/// All that the entries up to one have made: the content of a snapshot.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Image {
    last: Option<LogId>,
    membership: StoredMembershipOf<Types>,
    state: Arc<State>,
}

/// The first line of a snapshot.
#[derive(Serialize, Deserialize)]
struct Header {
    format: u32,
    /// The digest of the rest, in hexadecimal.
    sha256: String,
}

/// The reasons why a snapshot can't be decoded.
#[derive(Debug, thiserror::Error)]
enum DecodeError {
    #[error("the snapshot has no header")]
    NoHeader,
    #[error("snapshot header: {0}")]
    Header(serde_json::Error),
    #[error("the snapshot has format {0}, not {FORMAT}")]
    Format(u32),
    #[error("the snapshot's digest does not match")]
    Digest,
    #[error("snapshot: {0}")]
    Body(serde_json::Error),
}

impl Image {
    fn encode(&self) -> serde_json::Result<Vec<u8>> {
        let body = serde_json::to_vec(self)?;
        let mut snapshot =
            serde_json::to_vec(&Header { format: FORMAT, sha256: HEXLOWER.encode(&Sha256::digest(&body)) })?;
        snapshot.push(b'\n');
        snapshot.extend(body);
        Ok(snapshot)
    }

    fn decode(snapshot: &[u8]) -> Result<Self, DecodeError> {
        let end = snapshot.iter().position(|byte| *byte == b'\n').ok_or(DecodeError::NoHeader)?;
        let (header, body) = snapshot.split_at(end + 1);
        let header: Header = serde_json::from_slice(header).map_err(DecodeError::Header)?;
        if header.format != FORMAT {
            return Err(DecodeError::Format(header.format));
        }
        if header.sha256 != HEXLOWER.encode(&Sha256::digest(body)) {
            return Err(DecodeError::Digest);
        }
        let mut applied: Self = serde_json::from_slice(body).map_err(DecodeError::Body)?;
        Arc::make_mut(&mut applied.state).share_programs();
        Ok(applied)
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last, last_membership: self.membership.clone() }
    }
}

impl Machine {
    /// Loads the state machine as of the last snapshot. Raft applies the entries after it again.
    ///
    /// Blocks on the disk.
    ///
    /// # Errors
    /// Returns a [`StoreError`] if the snapshot is damaged or can't be read.
    pub(crate) fn load(
        store: Store,
        states: watch::Sender<Arc<State>>,
        recent: Arc<RecentEntries>,
    ) -> Result<Self, StoreError> {
        let applied = match store.snapshot()? {
            None => Image::default(),
            Some(snapshot) => Image::decode(&snapshot).map_err(|problem| store.damaged(problem.to_string()))?,
        };
        publish(&states, &applied.state);
        Ok(Self { store, applied, states, recent })
    }

    /// Applies one entry. Watchers see the new state only once it is published.
    fn apply_entry(&mut self, entry: &Entry) -> serde_json::Result<ApplyResult> {
        // One copy serves all entries until the next publication, since watchers still hold the last state.
        let state = Arc::make_mut(&mut self.applied.state);
        let index = entry.log_id.index;
        let mut for_watchers = wire::Entry { index, ..wire::Entry::default() };
        let response = match &entry.payload {
            EntryPayload::Normal(Request { term: Some(term), .. }) if *term != entry.log_id.leader_id.term => {
                ApplyResult::OtherTerm
            }
            EntryPayload::Normal(Request { proposal: None, .. }) | EntryPayload::Blank => ApplyResult::Nothing,
            EntryPayload::Normal(Request { proposal: Some(proposal), .. }) => {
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

/// Runs work on the store where it does not hold up other tasks.
async fn on_disk<T: Send + 'static>(
    store: &Store,
    work: impl FnOnce(&Store) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let store = store.clone();
    disk::blocking(move || work(&store)).await.map_err(|error| io::Error::other(error.to_string()))?
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembershipOf<Types>)> {
        Ok((self.applied.last, self.applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut responses = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            let response = self.apply_entry(&entry)?;
            if let Some(responder) = responder {
                responses.push((responder, response));
            }
        }
        // A proposer finds its change in the state as soon as it has its answer.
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
        let applied = Image::decode(&snapshot).map_err(io::Error::other)?;
        if applied.last != meta.last_log_id {
            return Err(io::Error::other("the snapshot is not what its sender says it is"));
        }
        on_disk(&self.store, move |store| Ok(store.save_snapshot(&snapshot)?)).await?;
        self.applied = applied;
        self.recent.clear();
        publish(&self.states, &self.applied.state);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let Some(snapshot) = on_disk(&self.store, |store| Ok(store.snapshot()?)).await? else { return Ok(None) };
        let meta = Image::decode(&snapshot).map_err(|problem| self.store.damaged(problem.to_string()))?.meta();
        Ok(Some(Snapshot { meta, snapshot }))
    }
}

/// The builder of a snapshot. The snapshot has the state as it was when the builder was made.
#[derive(Debug)]
pub(crate) struct SnapshotBuilder {
    store: Store,
    applied: Image,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let applied = self.applied.clone();
        on_disk(&self.store, move |store| {
            let snapshot = applied.encode()?;
            store.save_snapshot(&snapshot)?;
            Ok(Snapshot { meta: applied.meta(), snapshot })
        })
        .await
    }
}

#[cfg(test)]
mod tests;
