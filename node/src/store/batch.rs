//! Numbers the batches of a node, and puts changes together into one. Pure.
//!
//! The store keeps the position of each node's last batch. It takes a batch only if that position is at least the last one
//! that it has confirmed, and before the batch's own. Each attempt has a new position. So:
//!
//! - a batch whose answer was lost is settled by any later one: it has arrived by then, or it never will;
//! - a store that has lost a confirmed batch, by a restore or a failover, refuses the next one.

use std::sync::Arc;

use outpost_proto::{
    id::{ModuleName, Timestamp},
    shard::Key,
};
use serde::{Deserialize, Serialize};

use super::entry::{Entry, EntryId, Report};

/// The place of a batch among all that a node has ever sent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The generation of the node's process.
    pub(crate) generation: i64,
    pub(crate) batch: i64,
}

/// The right of one instance to write its shard.
#[derive(Debug)]
pub(crate) struct FencingToken {
    pub(crate) shard: ModuleName,
    /// The text that the shard's fence has while the right lasts.
    pub(crate) token: String,
    /// The [era](super::condition::Condition::era) in which the instance has raised the fence.
    pub(crate) era: u64,
}

/// An entity as the store keeps it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) version: i64,
    /// The state in JSON.
    pub(crate) state: Vec<u8>,
    /// The encoded reminders.
    pub(crate) reminders: Vec<u8>,
}

/// The identity of a call: a digest of its method, its id and its client.
pub(crate) type CallDigest = [u8; 16];

/// The answer of a call that has changed an entity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredResponse {
    pub(crate) call: CallDigest,
    /// The encoded response, unless it was not kept.
    pub(crate) response: Option<Vec<u8>>,
}

/// All that one call writes.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) key: Key,
    /// `None` deletes the entity.
    pub(crate) row: Option<Row>,
    pub(crate) reminder_count: i64,
    /// The time from which the owner must know the entity's reminders.
    pub(crate) due: Option<Timestamp>,
    pub(crate) response: Option<StoredResponse>,
    /// The calls that the entity has sent.
    pub(crate) sent: Vec<Arc<Entry>>,
    /// The entry that has made the call. The change deletes it, and is left out if it has gone (INV-13).
    pub(crate) taken: Option<EntryId>,
}

impl Change {
    /// Returns about how many bytes the change takes.
    pub(crate) fn size(&self) -> usize {
        let row = self.row.as_ref().map_or(0, |row| row.state.len() + row.reminders.len());
        let response = self.response.as_ref().and_then(|response| response.response.as_ref()).map_or(0, Vec::len);
        let sent: usize = self.sent.iter().map(|entry| entry.size()).sum();
        self.key.as_bytes().len() + row + response + sent
    }
}

/// A request for a place in a batch.
#[derive(Debug, Clone, Default)]
pub(crate) struct Write {
    /// `None` only asks for a batch.
    pub(crate) fencing_token: Option<Arc<FencingToken>>,
    /// `None` only checks the fence.
    pub(crate) change: Option<Arc<Change>>,
    pub(crate) reports: Option<Arc<[Report]>>,
}

/// The changes that a node sends in one statement.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// The name of the node's row in the store.
    pub(crate) writer: String,
    /// The last position that the store has confirmed.
    pub(crate) least: Position,
    pub(crate) position: Position,
    pub(crate) now: Timestamp,
    pub(crate) fencing_tokens: Vec<Arc<FencingToken>>,
    /// Each change, with the index of its tenure.
    pub(crate) changes: Vec<(usize, Arc<Change>)>,
    /// Reports, with the index of their tenure.
    pub(crate) reports: Vec<(usize, Arc<[Report]>)>,
}

/// The result of a batch that the store has taken.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Committed {
    /// Whether the fence of each tenure has let the batch pass.
    pub(crate) held: Vec<bool>,
    /// The indexes of the changes that were left out, since their entries had gone.
    pub(crate) repeats: Vec<usize>,
}

/// The place of a write in its batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seat {
    pub(crate) fencing_token: usize,
    pub(crate) change: Option<usize>,
}

impl Batch {
    /// Adds a write that has this tenure.
    pub(crate) fn add(&mut self, fencing_token: &Arc<FencingToken>, Write { change, reports, .. }: &Write) -> Seat {
        let known = self.fencing_tokens.iter().position(|known| Arc::ptr_eq(known, fencing_token));
        let index = known.unwrap_or(self.fencing_tokens.len());
        if known.is_none() {
            self.fencing_tokens.push(Arc::clone(fencing_token));
        }
        let mut seat = Seat { fencing_token: index, change: None };
        if let Some(change) = change {
            seat.change = Some(self.changes.len());
            self.changes.push((index, Arc::clone(change)));
        }
        if let Some(reports) = reports {
            self.reports.push((index, Arc::clone(reports)));
        }
        seat
    }
}

/// A confirmed batch: the proof that a store must have all batches up to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// The id of the store.
    pub(crate) store: String,
    pub(crate) writer: String,
    pub(crate) position: Position,
}

impl Mark {
    /// Returns whether `stored` is the same store as this mark's, and has lost what it had confirmed.
    pub(crate) fn is_lost_in(&self, stored: &Self) -> bool {
        self.store == stored.store && self.writer == stored.writer && stored.position < self.position
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(store: &str, generation: i64, batch: i64) -> Mark {
        Mark { store: store.to_owned(), writer: "blue/n1".to_owned(), position: Position { generation, batch } }
    }

    #[test]
    fn only_an_earlier_position_in_the_same_store_is_a_loss() {
        let confirmed = mark("a", 7, 100);
        let stored = [mark("a", 7, 99), mark("a", 6, 500), mark("a", 7, 100), mark("a", 8, 1), mark("b", 0, 0)];
        assert_eq!(stored.map(|stored| confirmed.is_lost_in(&stored)), [true, true, false, false, false]);
    }

    #[test]
    fn two_instances_of_one_shard_have_a_fence_each() {
        let fencing_token = |token: &str| {
            Arc::new(FencingToken { shard: ModuleName::parse("cart").unwrap(), token: token.to_owned(), era: 0 })
        };
        let former = fencing_token("blue 4 n1@1");
        let present = fencing_token("blue 5 n1@1");
        let mut batch = Batch::default();
        assert_eq!(
            [&former, &present, &former].map(|fencing_token| batch.add(fencing_token, &Write::default()).fencing_token),
            [0, 1, 0]
        );
    }
}
