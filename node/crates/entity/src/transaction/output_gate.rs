//! Lets the methods of a durable entity run ahead of its commits. This module performs no I/O.
//!
//! A method releases its entity as soon as its change is queued. The changes that arrive during a commit are merged
//! into a group, which the first of them then saves on behalf of the others.
//!
//! ```text
//! methods:  1  2  3  4         5  6
//! store:    ├─ commit 1 ────┼─ commit 2, 3, 4 ────┼─ commit 5, 6 ────┤
//! ```
//!
//! The design follows the output gates of Cloudflare's Durable Objects (K. Varda, "Durable Objects: Easy, Fast,
//! Correct: Choose three", 2021).
//!
//! **Invariant (INV-12):** while the gate is closed, the entity in memory is ahead of the store. Responses, reads,
//! nested calls and broadcasts that could reveal it wait for the last commit. If a commit fails, so do all later ones,
//! and the next holder of the lock discards the entity. A panic doesn't have to wait, because its caller gets no
//! details.

use outpost_call::context::{
    chain::AfterCommit,
    error::CallError,
    pending_commit::{CommitConfirmer, PendingCommit},
};
use outpost_core::debug_fields;
use outpost_jobs::call::Call;
use outpost_proto::id::ModuleName;
use parking_lot::Mutex;

use super::storage::PreparedChange;
use crate::{delivery::reminders::reminder::SavedReminder, metadata::EntityMetadata};

/// Size of a group's collection rows and outgoing calls at which it stops accepting changes, in bytes.
const MAX_GROUP_BYTES: usize = 1 << 20;
/// Size that is added for each row and call, which also limits their number.
const ITEM_OVERHEAD: usize = 128;

/// The changes to an entity that have not been committed yet. The gate is *open* if there are none.
#[derive(Default)]
pub(crate) struct OutputGate(Mutex<Option<Box<Uncommitted>>>);

debug_fields!(OutputGate {});

/// A commit that fails stays here until [`OutputGate::reset`].
#[derive(Default)]
struct Uncommitted {
    in_flight: Option<PendingCommit>,
    queued: Option<(PendingCommit, ChangeGroup)>,
    /// Size of the queued group, in bytes.
    queued_bytes: usize,
}

impl Uncommitted {
    /// Returns the commits, oldest first.
    fn commits(&self) -> impl Iterator<Item = &PendingCommit> {
        self.in_flight.iter().chain(self.queued.as_ref().map(|(commit, _)| commit))
    }
}

/// One or more consecutive changes to an entity, which are committed as if they were one.
pub(crate) struct ChangeGroup {
    pub(crate) prepared: PreparedChange,
    pub(crate) sent: Vec<Call>,
    pub(super) broadcasts: Vec<AfterCommit>,
    /// The entity's reminders after the last change.
    pub(crate) reminders: Vec<SavedReminder>,
}

/// The part that a change plays in its group.
pub(crate) enum GroupRole {
    /// The change has started a group, and must save it once `previous` has been confirmed.
    Leader {
        previous: Option<PendingCommit>,
        confirmer: CommitConfirmer,
    },
    Follower(PendingCommit),
}

/// Methods for the holder of the entity's lock.
impl OutputGate {
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.0.lock().is_none()
    }

    /// Returns the commit that makes the entity in memory durable, or `None` if the gate is open.
    pub(crate) fn last_commit(&self) -> Option<PendingCommit> {
        self.0.lock().as_ref()?.commits().last().cloned()
    }

    /// Returns all commits that have not been confirmed, oldest first.
    pub(crate) fn commits(&self) -> Vec<PendingCommit> {
        self.0.lock().iter().flat_map(|uncommitted| uncommitted.commits()).cloned().collect()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.0.lock().as_ref().is_some_and(|uncommitted| uncommitted.commits().any(PendingCommit::has_failed))
    }

    /// Returns `true` if the next change should wait for the gate to open, rather than make the queued group any
    /// larger.
    pub(crate) fn is_full(&self) -> bool {
        self.0.lock().as_ref().is_some_and(|uncommitted| uncommitted.queued_bytes >= MAX_GROUP_BYTES)
    }

    /// Queues a change. If it is conditional or has a response to store, the gate must be open.
    pub(crate) fn push(&self, module: &ModuleName, change: ChangeGroup) -> Result<GroupRole, CallError> {
        let mut gate = self.0.lock();
        let uncommitted = gate.get_or_insert_default();
        if uncommitted.commits().any(PendingCommit::has_failed) {
            return Err(CallError::CommitUnconfirmed { module: module.clone() });
        }
        uncommitted.queued_bytes += change.size();
        if let Some((commit, group)) = &mut uncommitted.queued {
            group.merge(change);
            return Ok(GroupRole::Follower(commit.clone()));
        }
        let (commit, confirmer) = PendingCommit::new(module.clone());
        uncommitted.queued = Some((commit, change));
        Ok(GroupRole::Leader { previous: uncommitted.in_flight.clone(), confirmer })
    }

    /// Opens the gate after a failure. All commits must have ended, and the entity must not include their changes.
    pub(crate) fn reset(&self) {
        *self.0.lock() = None;
    }
}

/// Methods for the leader of a group.
impl OutputGate {
    /// Takes the queued group in order to save it. Any later change starts a new group.
    pub(super) fn start_commit(&self) -> ChangeGroup {
        let mut gate = self.0.lock();
        let uncommitted = gate.as_mut().expect("the gate stays closed until every leader has finished");
        let (commit, group) = uncommitted.queued.take().expect("only its leader takes a group");
        uncommitted.in_flight = Some(commit);
        uncommitted.queued_bytes = 0;
        group
    }

    /// Records that the group in flight has been saved with the given reminders.
    ///
    /// `schedule` receives the reminders that the store has now, along with those that it is about to get.
    pub(super) fn finish_commit(&self, mut reminders: Vec<SavedReminder>, schedule: impl FnOnce(&[SavedReminder])) {
        let mut gate = self.0.lock();
        match gate.as_deref_mut() {
            Some(Uncommitted { in_flight, queued: Some((_, group)), .. }) => {
                *in_flight = None;
                reminders.retain(|saved| !group.reminders.iter().any(|queued| queued.is_same_firing(saved)));
                reminders.extend_from_slice(&group.reminders);
            }
            _ => *gate = None,
        }
        // Keep the gate locked, so that we can't overwrite the reminders of a change that is being queued.
        schedule(&reminders);
    }
}

impl ChangeGroup {
    fn size(&self) -> usize {
        let edits = &self.prepared.change.collections;
        let rows = edits.rows.iter().map(|row| row.size() + ITEM_OVERHEAD);
        let entries = edits.index_edits.iter().map(|edit| edit.size() + ITEM_OVERHEAD);
        let calls = self.sent.iter().map(|call| call.request.len() + ITEM_OVERHEAD);
        rows.chain(entries).chain(calls).sum()
    }

    fn merge(&mut self, later: Self) {
        let PreparedChange { change, before, after } = &mut self.prepared;
        let PreparedChange { change: later_change, after: later_after, .. } = later.prepared;
        debug_assert!(!later_change.is_conditional() && later_change.response.is_none());
        *after = later_after;
        change.row = later_change.row;
        change.reminder_count = later_change.reminder_count;
        change.due = later_change.due;
        change.collections.merge(later_change.collections);
        let before = before.as_deref().unwrap_or(EntityMetadata::empty());
        change.index_edits = before.index_edits(after.as_deref().unwrap_or(EntityMetadata::empty()), &change.key);
        self.sent.extend(later.sent);
        self.broadcasts.extend(later.broadcasts);
        self.reminders = later.reminders;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use outpost_proto::shard::Key;
    use outpost_store::batch::{EntityChange, IndexAction};

    use super::*;
    use crate::metadata::IndexedValue;

    fn metadata(tag: u8) -> Option<Arc<EntityMetadata>> {
        let value = IndexedValue { index: "tag".to_owned(), value: vec![tag], is_unique: false };
        Some(Arc::new(EntityMetadata { values: vec![value], ..EntityMetadata::default() }))
    }

    /// Queues a change that sends one call and increments an indexed value to `tag`.
    fn push(gate: &OutputGate, tag: u8) -> Result<GroupRole, CallError> {
        let change = EntityChange::new(Key::new("k"), None);
        let prepared = PreparedChange { change, before: metadata(tag - 1), after: metadata(tag) };
        let sent = vec![Call::new("/a.B/C", Some(&7), &vec![tag; 400_000])];
        let group = ChangeGroup { prepared, sent, broadcasts: Vec::new(), reminders: Vec::new() };
        gate.push(&ModuleName::parse("cart").unwrap(), group)
    }

    fn lead(gate: &OutputGate, tag: u8) -> CommitConfirmer {
        let Ok(GroupRole::Leader { confirmer, .. }) = push(gate, tag) else { panic!("expected a new group") };
        confirmer
    }

    #[test]
    fn changes_during_a_commit_are_merged_until_the_group_is_full() {
        let gate = OutputGate::default();
        let first = lead(&gate, 1);
        gate.start_commit();
        let _second = lead(&gate, 2);
        for tag in [3, 4] {
            assert!(!gate.is_full());
            assert!(matches!(push(&gate, tag), Ok(GroupRole::Follower(_))));
        }
        assert!(gate.is_full());
        gate.finish_commit(Vec::new(), |_| {});
        first.confirm();
        assert!(!gate.is_open() && !gate.has_failed());

        let group = gate.start_commit();
        let edits: Vec<_> = group.prepared.change.index_edits.iter().map(|it| (it.entry[0], it.action)).collect();
        assert_eq!(edits, [(1, IndexAction::Remove), (4, IndexAction::Add)]);
        assert_eq!(group.sent.iter().map(|call| call.request[100]).collect::<Vec<_>>(), [2, 3, 4]);
        gate.finish_commit(Vec::new(), |_| {});
        assert!(gate.is_open());
    }

    #[test]
    fn gate_rejects_changes_once_any_leader_has_failed() {
        for failing in 0..2 {
            let gate = OutputGate::default();
            let mut leaders = vec![lead(&gate, 1)];
            gate.start_commit();
            leaders.push(lead(&gate, 2));
            leaders.remove(failing);
            assert!(gate.has_failed() && push(&gate, 3).is_err());
            assert_eq!(gate.commits().len(), 2, "the entity can't be loaded until both commits have ended");
        }
    }
}
