//! The state of the voter model, consisting of each member's data, the leaders and the committed log.

use crate::world::Broken;

/// Number of members, made up of three voters and one learner that can be promoted.
pub const MEMBERS: usize = 4;
/// Log capacity, which is enough for two voter changes of two entries each.
const ENTRIES: usize = 4;

/// The index of a member.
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

    /// Returns the set with `member` added.
    #[must_use]
    pub fn with(self, member: MemberId) -> Self {
        Self(self.0 | (1 << member))
    }

    /// Returns the set with `member` removed.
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

    /// Returns the intersection of the two sets.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Returns an iterator over the members.
    pub fn each(self) -> impl Iterator<Item = MemberId> {
        (0..MEMBERS).filter(move |member| self.has(*member))
    }
}

/// A voter configuration, which may be joint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Voters {
    /// Voters before the change in progress, or empty if there is none.
    pub old: Set,
    /// Current voters, or the target voters if a change is in progress.
    pub new: Set,
}

impl Voters {
    /// Returns `true` if the given members form a quorum. During a change, this requires a majority of both the old and
    /// the new voters.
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
    /// Term in which the entry was written, or 0 for an empty slot.
    pub term: Term,
    /// Voter configuration, which takes effect even before the entry is committed.
    pub voters: Voters,
}

/// A log, reduced to its voter changes and its last term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Log {
    /// Term of the last entry. This need not be a voter change, because every leader starts with an empty entry.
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

    /// Returns the latest voter configuration in this log.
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

/// The initial voters.
pub const FIRST: Set = Set(0b0111);

/// A member of the Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Member {
    /// Whether the member and its data are permanently lost.
    pub lost: bool,
    /// Whether the member has shut down gracefully and will restart with its data.
    pub stopped: bool,
    /// Latest term in which the member has voted.
    pub term: Term,
    /// The member's log.
    pub log: Log,
    /// Whether the member believes it is the leader.
    pub leads: bool,
    /// Whether the member is the leader and knows that its entire log is committed.
    pub settled: bool,
    /// Whether this leader has a pending lease request, which is either the timed request or one made after it was
    /// replaced.
    pub asked: bool,
    /// The members that have confirmed this leader.
    pub confirmed: Set,
    /// Voters at the time this leader was elected. Only tracked while `voters-in-force` is disabled.
    pub elected_by: Voters,
    /// Whether the member's last contact with a leader is later than the timed request.
    pub contact: bool,
}

/// The remaining number of each kind of event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Budget {
    /// Remaining elections.
    pub elections: u8,
    /// Remaining voter changes.
    pub changes: u8,
    /// Remaining permanent losses of a member.
    pub losses: u8,
    /// Remaining graceful shutdowns. If any are allowed, a member can be lost at any time except during a voter change.
    pub stops: u8,
    /// Whether to model the timing of one lease request to the newest leader. Otherwise, requests are only sent to
    /// leaders that have been replaced.
    pub timed_request: bool,
}

/// The lease request whose timing is modeled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct TimedRequest {
    /// Whether the request has been sent.
    pub is_made: bool,
    /// Whether the lease has been granted.
    pub is_granted: bool,
    /// Whether a later leader measures leases from a time before the request.
    pub is_missed: bool,
}

/// A state of the model.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct World {
    /// The members.
    pub members: [Member; MEMBERS],
    /// The committed log. This is ghost state that no member can observe directly.
    pub committed: Log,
    /// The term of the newest leader.
    pub newest: Term,
    /// The timed request.
    pub request: TimedRequest,
    /// Remaining events.
    pub budget: Budget,
    /// Invariant violated by the last step, if any.
    pub broken: Option<Broken>,
}

impl World {
    /// Returns the initial state, with three voters and the first one as leader.
    #[must_use]
    pub fn initial(budget: Budget) -> Self {
        let log = Log { last: 1, entries: Default::default() };
        let mut members = [Member { term: 1, log, ..Member::default() }; MEMBERS];
        members[0].leads = true;
        members[0].settled = true;
        Self { members, committed: log, newest: 1, request: TimedRequest::default(), budget, broken: None }
    }

    /// Returns the members that are running.
    #[must_use]
    pub fn there(&self) -> Set {
        Set::ALL
            .each()
            .filter(|member| !self.members[*member].lost && !self.members[*member].stopped)
            .fold(Set::NONE, Set::with)
    }

    /// Returns the members that have replicated all of `log` from the leader that wrote its last entry.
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

    /// Returns the smallest state that can be obtained by permuting the members.
    pub(super) fn renamed(&self) -> Self {
        // Only the first three members are permuted, because the fourth is distinguished by its empty log.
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
