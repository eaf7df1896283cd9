//! The members of one key, as one node knows them. This module performs no I/O.

use std::{collections::BTreeMap, mem, time::Duration};

use bytes::Bytes;
use prost::Message;

/// How long the members of another node are kept without news from it.
pub(super) const EXPIRY: Duration = Duration::from_secs(10);
/// Maximum size of the entries that one node has for a key, in bytes.
pub(super) const MAX_LIST_BYTES: usize = 1 << 20;

/// The encoded value of each member, by ID.
pub(super) type Members = BTreeMap<String, Bytes>;

/// The time since the roster was created.
pub(super) type Elapsed = Duration;

/// One reason for a member to be present.
#[derive(Clone, PartialEq, Message)]
pub(super) struct MemberEntry {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
    /// A hybrid logical clock, in microseconds. The latest entry of a member provides its value.
    #[prost(uint64, tag = "3")]
    joined_at: u64,
    /// If the entry only bridges the time until the member connects again, the clock at which it started to do so.
    #[prost(uint64, optional, tag = "4")]
    provisional_since: Option<u64>,
}

/// All entries that one node has for a key.
#[derive(Clone, PartialEq, Message)]
pub(super) struct MemberList {
    /// A random ID of the sending process.
    #[prost(fixed64, tag = "1")]
    pub(super) sender: u64,
    #[prost(message, repeated, tag = "2")]
    pub(super) entries: Vec<MemberEntry>,
}

impl prost::Name for MemberList {
    const NAME: &str = "MemberList";
    const PACKAGE: &str = "outpost.presence";
}

/// The way in which a local entry ends.
#[derive(Debug, Clone, Copy)]
pub(super) struct Departure {
    pub(super) after: Duration,
    pub(super) is_provisional: bool,
}

#[derive(Debug, Default)]
pub(super) struct Roster {
    /// This node's entries by their numbers, each with the time at which it ends, once that is known.
    local: BTreeMap<u64, (MemberEntry, Option<Elapsed>)>,
    local_bytes: usize,
    /// The entries of each other node, and the time at which they expire.
    remote: BTreeMap<u64, (Vec<MemberEntry>, Elapsed)>,
    /// The clock at which each member has last connected, and the time at which to forget that.
    ///
    /// Each node decides for itself that a provisional entry is over, since it may hear of the new one later than others.
    connections: BTreeMap<String, (u64, Elapsed)>,
    /// The latest clock that this node has seen.
    clock: u64,
    pruned_at: Elapsed,
}

impl MemberEntry {
    fn size(&self) -> usize {
        const OVERHEAD: usize = 24;
        self.id.len() + self.value.len() + OVERHEAD
    }
}

impl Roster {
    /// Adds a local entry, and returns its number. Returns `None` if this node's list is full.
    pub(super) fn join(&mut self, id: &str, value: Bytes, wall_us: u64) -> Option<u64> {
        let entry = MemberEntry { id: id.to_owned(), value, joined_at: self.tick(wall_us), provisional_since: None };
        if self.local_bytes + entry.size() > MAX_LIST_BYTES {
            return None;
        }
        self.local_bytes += entry.size();
        self.local.insert(self.clock, (entry, None));
        Some(self.clock)
    }

    pub(super) fn has(&self, number: u64, id: &str, value: &[u8]) -> bool {
        self.local.get(&number).is_some_and(|(entry, _)| entry.id == id && entry.value == value)
    }

    pub(super) fn leave(&mut self, now: Elapsed, number: u64, departure: Departure, wall_us: u64) {
        let clock = self.tick(wall_us);
        if let Some((entry, ends_at)) = self.local.get_mut(&number) {
            entry.provisional_since = departure.is_provisional.then_some(clock);
            *ends_at = Some(now.saturating_add(departure.after));
        }
    }

    pub(super) fn receive(&mut self, now: Elapsed, list: MemberList) {
        for entry in &list.entries {
            self.clock = self.clock.max(entry.provisional_since.unwrap_or(entry.joined_at));
        }
        self.remote.insert(list.sender, (list.entries, now + EXPIRY));
    }

    /// Removes the entries that have ended. A node that is running calls this at least once for each heartbeat.
    pub(super) fn prune(&mut self, now: Elapsed) {
        // If this node was paused, the silence of the others says nothing about them.
        if now.saturating_sub(mem::replace(&mut self.pruned_at, now)) > EXPIRY / 2 {
            for (_, expires_at) in self.remote.values_mut() {
                *expires_at = now + EXPIRY / 2;
            }
        }
        self.remote.retain(|_, (_, expires_at)| *expires_at > now);
        self.local.retain(|_, (_, ends_at)| ends_at.is_none_or(|ends_at| ends_at > now));
        self.local_bytes = self.local.values().map(|(entry, _)| entry.size()).sum();
        let mut connections = mem::take(&mut self.connections);
        connections.retain(|_, (_, forget_at)| *forget_at > now);
        for entry in self.entries() {
            let (connected_at, forget_at) = connections.entry(entry.id.clone()).or_default();
            *connected_at = entry.joined_at.max(*connected_at);
            *forget_at = now + EXPIRY;
        }
        self.connections = connections;
    }

    /// Returns the time at which the next entry ends.
    pub(super) fn next_deadline(&self) -> Option<Elapsed> {
        let local = self.local.values().filter_map(|(_, ends_at)| *ends_at);
        local.chain(self.remote.values().map(|(_, expires_at)| *expires_at)).min()
    }

    pub(super) fn local_entries(&self) -> Vec<MemberEntry> {
        self.local.values().map(|(entry, _)| entry.clone()).collect()
    }

    pub(super) fn members(&self) -> Members {
        let mut entries: Vec<&MemberEntry> = self.entries().filter(|entry| !self.is_replaced(entry)).collect();
        entries.sort_by_key(|entry| (entry.joined_at, &entry.value));
        let mut members = Members::new();
        for entry in entries {
            members.insert(entry.id.clone(), entry.value.clone());
        }
        members
    }

    fn is_replaced(&self, entry: &MemberEntry) -> bool {
        let connected_at = self.connections.get(&entry.id).map_or(0, |(connected_at, _)| *connected_at);
        entry.provisional_since.is_some_and(|since| connected_at > since)
    }

    fn tick(&mut self, wall_us: u64) -> u64 {
        self.clock = wall_us.max(self.clock + 1);
        self.clock
    }

    fn entries(&self) -> impl Iterator<Item = &MemberEntry> {
        let local = self.local.values().map(|(entry, _)| entry);
        local.chain(self.remote.values().flat_map(|(entries, _)| entries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const START: Elapsed = Duration::ZERO;

    fn at(roster: &mut Roster, now: Elapsed) -> Vec<String> {
        roster.prune(now);
        roster.members().iter().map(|(id, value)| format!("{id} {}", value.escape_ascii())).collect()
    }

    fn send(from: &Roster, to: &mut Roster, now: Elapsed) {
        to.receive(now, MemberList { sender: 1, entries: from.local_entries() });
    }

    #[test]
    fn latest_value_wins_until_it_ends_even_if_its_clock_is_behind() {
        let mut here = Roster::default();
        let mut there = Roster::default();
        there.join("ada", "idle".into(), 500).unwrap();
        send(&there, &mut here, START);
        let typing = here.join("ada", "typing".into(), 100).unwrap();
        here.leave(START, typing, Departure { after: 3 * SECOND, is_provisional: false }, 0);
        assert_eq!(at(&mut here, 2 * SECOND), ["ada typing"]);
        assert_eq!(here.next_deadline(), Some(3 * SECOND));
        assert_eq!(at(&mut here, 3 * SECOND), ["ada idle"]);
        assert_eq!(at(&mut here, 7 * SECOND), ["ada idle"]);
        assert_eq!(at(&mut here, EXPIRY), [""; 0]);
    }

    #[test]
    fn own_pause_does_not_expire_the_members_of_other_nodes() {
        let mut here = Roster::default();
        let mut there = Roster::default();
        there.join("ada", "idle".into(), 1).unwrap();
        send(&there, &mut here, START);
        assert_eq!(at(&mut here, 60 * SECOND), ["ada idle"]);
        assert_eq!(at(&mut here, 65 * SECOND), [""; 0]);
    }

    #[test]
    fn member_that_has_reconnected_leaves_without_waiting_for_its_old_entry() {
        let mut here = Roster::default();
        let mut stopped = Roster::default();
        let old = stopped.join("ada", "old".into(), 1).unwrap();
        stopped.leave(START, old, Departure { after: 5 * SECOND, is_provisional: true }, 0);
        send(&stopped, &mut here, START);
        assert_eq!(at(&mut here, SECOND), ["ada old"]);

        let new = here.join("ada", "new".into(), 2).unwrap();
        assert_eq!(at(&mut here, SECOND), ["ada new"]);
        here.leave(SECOND, new, Departure { after: SECOND, is_provisional: true }, 0);
        send(&stopped, &mut here, SECOND);
        assert_eq!(at(&mut here, 2 * SECOND), [""; 0]);
    }

    #[test]
    fn full_list_refuses_members_until_one_has_left() {
        let mut roster = Roster::default();
        let value = Bytes::from(vec![0; MAX_LIST_BYTES / 2]);
        let first = roster.join("ada", value.clone(), 1).unwrap();
        assert_eq!(roster.join("bob", value.clone(), 1), None);
        roster.leave(START, first, Departure { after: Duration::ZERO, is_provisional: true }, 0);
        roster.prune(START);
        roster.join("bob", value, 1).unwrap();
    }
}
