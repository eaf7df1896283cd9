//! Defines a state of the voters: the data of each member, the leaders, and the committed log.

use crate::world::Broken;

/// The number of members: three voters, and one that can become a voter.
pub const MEMBERS: usize = 4;
/// The room in a log: two changes of two entries each.
const ENTRIES: usize = 4;

/// The number of a member.
pub type MemberId = usize;
/// The rank of a Raft term among all terms in the state.
pub type Term = u8;

/// A set of members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Set(pub u8);

impl Set {
    /// The empty set.
    pub const NONE: Self = Self(0);
    /// The set of all members.
    pub const ALL: Self = Self((1 << MEMBERS) - 1);

    /// Returns whether a member is in the set.
    #[must_use]
    pub fn has(self, member: MemberId) -> bool {
        self.0 & (1 << member) != 0
    }

    /// Returns the set with one more member.
    #[must_use]
    pub fn with(self, member: MemberId) -> Self {
        Self(self.0 | (1 << member))
    }

    /// Returns the set without one member.
    #[must_use]
    pub fn without(self, member: MemberId) -> Self {
        Self(self.0 & !(1 << member))
    }

    /// Returns the number of members in the set.
    #[must_use]
    pub fn len(self) -> u32 {
        self.0.count_ones()
    }

    /// Returns whether the set is empty.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns the members that are in both sets.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Returns the members one by one.
    pub fn each(self) -> impl Iterator<Item = MemberId> {
        (0..MEMBERS).filter(move |member| self.has(*member))
    }
}

/// The voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Voters {
    /// The voters before the change that is under way. Empty if there is no change.
    pub old: Set,
    /// The present voters, or those after the change that is under way.
    pub new: Set,
}

impl Voters {
    /// Returns whether these members are a majority. During a change, they must be a majority of the old and of the new
    /// voters.
    #[must_use]
    pub fn agree(self, these: Set) -> bool {
        let majority = |of: Set| of.and(these).len() * 2 > of.len();
        (self.old.is_empty() || majority(self.old)) && majority(self.new)
    }

    /// Returns all members that have a vote.
    #[must_use]
    pub fn all(self) -> Set {
        Set(self.old.0 | self.new.0)
    }
}

/// A log entry that changes the voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Entry {
    /// The term in which the entry was written; 0 if there is no entry.
    pub term: Term,
    /// The voters from this entry on, even before it is committed.
    pub voters: Voters,
}

/// A log, reduced to its changes of the voters and its last term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Log {
    /// The term of the last entry. That entry may change no voters, since each leader begins with an empty entry.
    pub last: Term,
    /// The entries that change the voters, in order.
    pub entries: [Entry; ENTRIES],
}

impl Log {
    /// Returns how many entries change the voters.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.iter().filter(|entry| entry.term > 0).count()
    }

    /// Returns whether no entry changes the voters.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the voters that this log names.
    #[must_use]
    pub fn voters(&self) -> Voters {
        let last = self.entries.iter().rev().find(|entry| entry.term > 0);
        last.map_or(Voters { old: Set::NONE, new: FIRST }, |entry| entry.voters)
    }

    /// Returns whether a voter with this log may elect a member with the other log.
    #[must_use]
    pub fn is_no_newer_than(&self, other: &Self) -> bool {
        (self.last, self.len()) <= (other.last, other.len())
    }

    /// Returns whether the other log contains this one.
    #[must_use]
    pub fn is_in(&self, other: &Self) -> bool {
        self.last <= other.last && self.entries[..self.len()] == other.entries[..self.len()]
    }

    pub(super) fn write(&mut self, entry: Entry) {
        let len = self.len();
        if let Some(free) = self.entries.get_mut(len) {
            *free = entry;
        }
        self.last = entry.term;
    }
}

/// The first voters of the cluster.
pub const FIRST: Set = Set(0b0111);

/// A member of the Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Member {
    /// Whether the member is gone for good, and its data with it.
    pub lost: bool,
    /// Whether the member has stopped in an orderly way. It will be back with its data.
    pub stopped: bool,
    /// The newest term that the member has promised its vote in.
    pub term: Term,
    /// The member's log.
    pub log: Log,
    /// Whether the member believes that it leads.
    pub leads: bool,
    /// Whether the member leads, and knows that its whole log is committed.
    pub settled: bool,
    /// Whether a host has asked this leader for a lease: after a later leader was elected, or in the timed request.
    pub asked: bool,
    /// The members that have confirmed this leader.
    pub confirmed: Set,
    /// The voters at this leader's election. Kept only while the rule `voters-in-force` is off.
    pub elected_by: Voters,
    /// Whether the member's last contact with a leader is later than the timed request.
    pub contact: bool,
}

/// The number of events that may still happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Budget {
    /// Elections.
    pub elections: u8,
    /// Changes of the voters.
    pub changes: u8,
    /// Members that are lost with their data.
    pub losses: u8,
    /// Orderly stops. In a configuration with stops, a member may be lost at any time, except during a change of the
    /// voters.
    pub stops: u8,
    /// Whether a host asks the newest leader for a lease once, and the model follows the time of that request. Without
    /// it, hosts ask only leaders that were replaced.
    pub timed_request: bool,
}

/// The request for a lease whose time the model follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct TimedRequest {
    /// Whether the host has asked.
    pub is_made: bool,
    /// Whether the host has got the lease.
    pub is_granted: bool,
    /// Whether a later leader counts leases from a time before the request.
    pub is_missed: bool,
}

/// A state of the model.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct World {
    /// The members.
    pub members: [Member; MEMBERS],
    /// The log that a majority has had. No member knows it as such.
    pub committed: Log,
    /// The term of the newest leader.
    pub newest: Term,
    /// The timed request.
    pub request: TimedRequest,
    /// The events that may still happen.
    pub budget: Budget,
    /// The invariant that the last step broke.
    pub broken: Option<Broken>,
}

impl World {
    /// Returns a state with three voters, of which the first leads.
    #[must_use]
    pub fn initial(budget: Budget) -> Self {
        let log = Log { last: 1, entries: Default::default() };
        let mut members = [Member { term: 1, log, ..Member::default() }; MEMBERS];
        members[0].leads = true;
        members[0].settled = true;
        Self { members, committed: log, newest: 1, request: TimedRequest::default(), budget, broken: None }
    }

    /// Returns the members that run.
    #[must_use]
    pub fn there(&self) -> Set {
        Set::ALL
            .each()
            .filter(|member| !self.members[*member].lost && !self.members[*member].stopped)
            .fold(Set::NONE, Set::with)
    }

    /// Returns the members that have the whole log, from the leader that wrote its last entry.
    #[must_use]
    pub fn who_has(&self, log: &Log) -> Set {
        let has = |member: &MemberId| {
            let Member { lost, log: theirs, .. } = &self.members[*member];
            !lost && theirs.last == log.last && log.is_in(theirs)
        };
        Set::ALL.each().filter(has).fold(Set::NONE, Set::with)
    }

    /// Replaces terms by their ranks.
    pub(super) fn rank(&mut self) {
        let mut used = [false; 32];
        self.each_term(&mut |term| used[usize::from(*term)] = true);
        let mut next = 0;
        let mut ranks = [0; 32];
        for term in (1..32).filter(|term| used[*term]) {
            next += 1;
            ranks[term] = next;
        }
        self.each_term(&mut |term| *term = ranks[usize::from(*term)]);
    }

    fn each_term(&mut self, visit: &mut impl FnMut(&mut Term)) {
        let mut log = |log: &mut Log| {
            visit(&mut log.last);
            for entry in log.entries.iter_mut() {
                visit(&mut entry.term);
            }
        };
        log(&mut self.committed);
        for member in self.members.iter_mut() {
            log(&mut member.log);
        }
        for member in self.members.iter_mut() {
            visit(&mut member.term);
        }
        visit(&mut self.newest);
    }

    /// Returns the smallest of the states that differ only by the names of members.
    pub(super) fn renamed(&self) -> Self {
        // Only the first three members change places. The fourth differs from them by its empty log.
        let mut best: Option<Self> = None;
        let mut order: [MemberId; MEMBERS] = std::array::from_fn(|member| member);
        permutations(&mut order, 0, 3, &mut |order| {
            let other = self.renumbered(order);
            if best.as_ref().is_none_or(|best| other < *best) {
                best = Some(other);
            }
        });
        best.unwrap_or_else(|| self.clone())
    }

    fn renumbered(&self, order: &[MemberId; MEMBERS]) -> Self {
        let set = |old: Set| old.each().fold(Set::NONE, |new, member| new.with(order[member]));
        let voters = |old: Voters| Voters { old: set(old.old), new: set(old.new) };
        let log = |old: &Log| Log {
            last: old.last,
            entries: old.entries.map(|entry| Entry { term: entry.term, voters: voters(entry.voters) }),
        };
        let mut members = [Member::default(); MEMBERS];
        for (old, place) in self.members.iter().zip(order) {
            members[*place] = Member {
                log: log(&old.log),
                confirmed: set(old.confirmed),
                elected_by: voters(old.elected_by),
                ..*old
            };
        }
        Self { members, committed: log(&self.committed), ..self.clone() }
    }
}

fn permutations(
    order: &mut [MemberId; MEMBERS],
    from: usize,
    until: usize,
    visit: &mut impl FnMut(&[MemberId; MEMBERS]),
) {
    if from == until {
        return visit(order);
    }
    for other in from..until {
        order.swap(from, other);
        permutations(order, from + 1, until, visit);
        order.swap(from, other);
    }
}
