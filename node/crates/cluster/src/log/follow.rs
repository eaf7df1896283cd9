//! Brings this node's copy of the log up to date with the store, even if the store has gone back in time.

use std::{fmt::Display, sync::Arc};

use outpost_placement::{Command, State};
use outpost_store::{
    engine::StoreError,
    placement_log::{Append, LogHead, LogPosition, LogTables},
};

use super::{
    Log,
    copy::FoundStore,
    replica::{Entry, Replica, random_id},
};

/// Number of entries that are kept in memory, to be pushed to nodes that have missed them.
const MAX_RECENT: usize = 64;
/// Minimum number of indexes to skip when the store changes. If the clock is slow, this many lost entries are covered.
const MIN_SKIP: u64 = 1000;

pub(super) fn unreadable(problem: impl Display) -> StoreError {
    StoreError::Rejected(format!(
        "the placement log is unreadable: {problem}; start the version of the application that wrote it, or restore the \
         database from a backup"
    ))
}

/// Applies the entries that `replica` lacks. Returns the head, which it has reached unless its history is not in the log.
async fn read_to_end(
    tables: &LogTables,
    replica: &mut Replica,
    applied: &mut Vec<Entry>,
) -> Result<LogHead, StoreError> {
    loop {
        let response = tables.read(replica.state.index).await?;
        let page = replica.apply(Entry::decode_all(&response.entries).map_err(unreadable)?);
        let is_done = page.is_empty() || replica.position() == response.head.last;
        applied.extend(page);
        if is_done {
            return Ok(response.head);
        }
    }
}

/// Reads the snapshot and the entries after it.
pub(super) async fn load(tables: &LogTables) -> Result<(Replica, LogHead), StoreError> {
    let mut replica = Replica::decode(&tables.snapshot().await?).map_err(unreadable)?;
    let head = read_to_end(tables, &mut replica, &mut Vec::new()).await?;
    if replica.position() != head.last {
        return Err(StoreError::Unavailable("the placement log does not continue from its snapshot".to_owned()));
    }
    Ok((replica, head))
}

/// Checks that a node which has reached `state` may follow the log in the database that `head` was read from.
fn check_store(state: &State, head: &LogHead) -> Result<(), StoreError> {
    if head.store.id != state.store.id {
        return Err(StoreError::Unavailable(format!(
            "the database has been replaced by store {}, but the cluster's data is in store {}; restore that database, or \
             restart all nodes to use the new one",
            head.store.id, state.store.id
        )));
    }
    if state.store.lineage.ancestors.contains(&head.store.instance) {
        return Err(StoreError::Unavailable(format!(
            "the URL leads to database instance {}, which this node has already left for a copy of it",
            head.store.instance
        )));
    }
    Ok(())
}

impl Log {
    pub(super) fn replica(&self) -> Replica {
        self.0.local.lock().replica.clone()
    }

    /// Returns the last state that this node had before each change of the store since the previous call.
    pub(crate) fn take_states_before_changes(&self) -> Vec<Arc<State>> {
        std::mem::take(&mut self.0.local.lock().before_changes)
    }

    /// Returns `true` if this node has applied the log up to `head`.
    pub(crate) fn has_reached(&self, head: &LogHead) -> bool {
        let replica = self.replica();
        replica.position() == head.last && replica.state.store.lineage.instance == head.store.instance
    }

    /// Applies all entries that had been committed when this method was called.
    ///
    /// If the store is a new instance, or lacks entries that this node has applied, that is first recorded in the log.
    pub(crate) async fn catch_up(&self) -> Result<(), StoreError> {
        let tables = &self.0.tables;
        loop {
            let known = self.replica();
            let mut replica = known.clone();
            let mut applied = Vec::new();
            let mut head = read_to_end(tables, &mut replica, &mut applied).await?;
            let mut has_lost_entries = false;
            if replica.position() != head.last {
                applied.clear();
                (replica, head) = load(tables).await?;
                // Otherwise, the entries have only been compacted, or another node has already skipped past them.
                has_lost_entries = head.snapshot.max(replica.state.store.changed_at) <= known.state.index;
            }
            check_store(&known.state, &head)?;
            if has_lost_entries || replica.state.store.lineage.instance != head.store.instance {
                let Some((entry, changed)) = self.record_change(&replica, &head, has_lost_entries).await? else {
                    continue;
                };
                applied.push(entry);
                self.publish(changed, applied);
                self.0.appended.send_replace(self.current_state().index);
            } else {
                self.publish(replica, applied);
            }
            return Ok(());
        }
    }

    /// Appends a [`Command::ChangeStore`]. Returns `None` if the log has changed in the meantime.
    async fn record_change(
        &self,
        replica: &Replica,
        head: &LogHead,
        has_lost_entries: bool,
    ) -> Result<Option<(Entry, Replica)>, StoreError> {
        let instance = &head.store.instance;
        let timeline = if has_lost_entries { String::new() } else { self.0.tables.timeline(instance).await? };
        // No epoch is higher than the index that assigned it, and a log grows by less than an entry per millisecond. The
        // clock is therefore ahead of all lost entries, even if no node remembers them.
        let known = self.current_state().index.max(head.last.index);
        let index = self.0.clock.now().0.max(known + MIN_SKIP) + 1;
        let position = LogPosition { index, id: random_id() };
        let dialect = self.0.tables.0.dialect();
        let found = FoundStore { dialect, instance, timeline: &timeline, location: self.store_location() };
        let last_written = self.0.head.borrow().as_ref().map(|head| head.store.instance.clone());
        let is_witness = self.first_writable_instance().cloned().or(last_written).is_some_and(|used| used != *instance);
        let may_be_copy = !is_witness && found.may_be_copy(&replica.state);
        let proposal = self.proposal(Command::ChangeStore { instance: instance.clone(), timeline, may_be_copy });
        let (entry, changed) = replica.extend(position, &proposal).expect("a change of the store is never rejected");
        let append = Append { instance, after: head.last, position, entry: &entry.encode(), evicted: &[] };
        if self.0.tables.append(append).await?.last != position {
            return Ok(None);
        }
        if may_be_copy {
            tracing::warn!(
                location = self.store_location(),
                "paused all deliveries, because the database may be a copy of one that is still in use; if its jobs \
                 should run here, run `outpost job resume --all`"
            );
        }
        Ok(Some((entry, changed)))
    }

    /// Makes `replica` this node's state, unless that has advanced further. `applied` ends with its last entry.
    pub(super) fn publish(&self, replica: Replica, applied: Vec<Entry>) {
        let mut local = self.0.local.lock();
        let previous = local.replica.position();
        if replica.state.index <= previous.index {
            return;
        }
        if !applied.iter().any(|entry| entry.follows == previous.id) {
            // This node may have acted on entries that are lost, so its lease proves nothing.
            self.0.expiry.revoke();
            local.recent.clear();
        }
        if replica.state.store.changed_at != local.replica.state.store.changed_at {
            let before = Arc::clone(&local.replica.state);
            local.before_changes.push(before);
        }
        local.recent.extend(applied.into_iter().filter(|entry| entry.index > previous.index).map(Arc::new));
        let excess = local.recent.len().saturating_sub(MAX_RECENT);
        local.recent.drain(..excess);
        self.0.states.send_replace(Arc::clone(&replica.state));
        local.replica = replica;
    }
}
