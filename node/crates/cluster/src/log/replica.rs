//! A node's copy of the placement log, and the encoding of its entries and snapshots. This module performs no I/O.

use std::{io, sync::Arc};

use outpost_placement::{PackedState, Proposal, Rejection, State};
use outpost_store::placement_log::LogPosition;
use serde::{Deserialize, Serialize};

/// An entry of the log. Entries form a chain, so a node notices when it is given part of another history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) index: u64,
    pub(crate) id: i64,
    /// ID of the previous entry.
    pub(crate) follows: i64,
    pub(crate) proposal: Proposal,
}

impl Entry {
    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a proposal is always serializable as JSON")
    }

    /// Decodes entries and sorts them by index.
    pub(crate) fn decode_all(encoded: &[Vec<u8>]) -> serde_json::Result<Vec<Self>> {
        let mut entries =
            encoded.iter().map(|bytes| serde_json::from_slice(bytes)).collect::<Result<Vec<Self>, _>>()?;
        entries.sort_by_key(|entry| entry.index);
        Ok(entries)
    }
}

/// Returns a new entry ID.
pub(crate) fn random_id() -> i64 {
    rand::random::<i64>() & i64::MAX
}

/// The state that results from a prefix of the log.
#[derive(Debug, Clone)]
pub(crate) struct Replica {
    pub(crate) state: Arc<State>,
    /// ID of the last applied entry.
    pub(crate) id: i64,
}

#[derive(Serialize, Deserialize)]
struct Snapshot {
    id: i64,
    state: PackedState,
}

impl Replica {
    pub(crate) fn position(&self) -> LogPosition {
        LogPosition { index: self.state.index, id: self.id }
    }

    /// Applies `entries` up to the first that doesn't continue the chain, and returns the ones that were applied.
    ///
    /// Entries that are not newer than the state are skipped.
    pub(crate) fn apply(&mut self, entries: Vec<Entry>) -> Vec<Entry> {
        let mut applied = Vec::new();
        for entry in entries {
            if entry.index <= self.state.index {
                continue;
            }
            if entry.follows != self.id {
                break;
            }
            // The node that appended the entry has checked that it succeeds.
            let _ = Arc::make_mut(&mut self.state).apply(entry.index, &entry.proposal);
            self.id = entry.id;
            applied.push(entry);
        }
        applied
    }

    /// Returns the entry that would append `proposal`, and the copy that would result.
    pub(crate) fn extend(&self, position: LogPosition, proposal: &Proposal) -> Result<(Entry, Self), Rejection> {
        let LogPosition { index, id } = position;
        let mut state = State::clone(&self.state);
        state.apply(index, proposal)?;
        let entry = Entry { index, id, follows: self.id, proposal: proposal.clone() };
        Ok((entry, Self { state: Arc::new(state), id }))
    }

    pub(crate) fn encode(&self) -> io::Result<Vec<u8>> {
        let json = serde_json::to_vec(&Snapshot { id: self.id, state: State::clone(&self.state).into() })?;
        zstd::encode_all(&json[..], 1)
    }

    pub(crate) fn decode(bytes: &[u8]) -> io::Result<Self> {
        let Snapshot { id, state } = serde_json::from_slice(&zstd::decode_all(bytes)?)?;
        let state = state.unpack().ok_or_else(|| io::Error::other("it refers to an unknown node"))?;
        Ok(Self { state: Arc::new(state), id })
    }
}

#[cfg(test)]
mod tests {
    use outpost_placement::Command;
    use outpost_proto::id::Timestamp;

    use super::*;

    fn extend(replica: &Replica, id: i64) -> (Entry, Replica) {
        let position = LogPosition { index: replica.state.index + 1, id };
        replica.extend(position, &Proposal::new(Timestamp(0), String::new(), Command::AdoptStore)).unwrap()
    }

    #[test]
    fn only_entries_that_continue_the_chain_are_applied() {
        let empty = Replica { state: Arc::default(), id: 0 };
        let (first, one) = extend(&empty, 1);
        let (second, two) = extend(&one, 2);
        let (_, restored) = extend(&empty, 7);
        let (foreign, _) = extend(&restored, 8);

        let mut replica = empty.clone();
        assert_eq!(replica.apply(vec![second.clone()]), [], "an entry is missing");
        assert_eq!(replica.apply(vec![first.clone(), foreign]).len(), 1, "the second entry is from another history");
        assert_eq!(replica.apply(vec![first, second.clone()]), [second]);
        assert_eq!(replica.state, two.state);
        assert_eq!(Replica::decode(&replica.encode().unwrap()).unwrap().position(), two.position());
    }
}
