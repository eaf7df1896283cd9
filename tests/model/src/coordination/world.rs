//! The state of the coordination model.

use std::fmt;

use crate::world::Broken;

/// Duration of a lease, in ticks. Two is the minimum that allows a lease to be renewed before it expires.
pub(super) const LEASE: u8 = 2;

/// One run of one copy of the database. Instances are numbered in the order in which they start.
pub(super) type Instance = u8;

/// The epoch of the module: a range, and a number within it.
pub(super) type Epoch = (Instance, u8);

/// The result of applying the placement log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Placement {
    /// Position of the last entry.
    pub(super) index: u8,
    /// The instance that was adopted last.
    pub(super) adopted: Instance,
    pub(super) owner: usize,
}

/// The contents of the database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Tables {
    pub(super) log: Placement,
    /// A column of each node's lease row: the position of the last entry that evicted the node.
    pub(super) evicted_at: [u8; 2],
}

/// A renewal that is in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Renewal {
    pub(super) instance: Instance,
    /// The log in the statement's snapshot, which it takes before it waits for the lock on the lease row.
    pub(super) log: Placement,
    /// Number of ticks until a lease has passed since the renewal was sent.
    pub(super) remaining: u8,
    /// Whether the statement has updated the lease row, so that only its response is outstanding.
    pub(super) is_committed: bool,
}

/// A node's wait for the other node's heartbeat.
///
/// The real heartbeat is a counter, but nodes only compare it for equality.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Watch {
    /// Number of ticks until the node may evict the other one.
    pub(super) remaining: u8,
    /// Whether the heartbeat is still as the node first read it. The node only finds out by reading it again.
    pub(super) is_unchanged: bool,
    /// Whether the node has read the heartbeat since the last tick.
    pub(super) is_fresh: bool,
}

/// An entry of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Entry {
    /// Evicts the other node, and assigns the module to the sender.
    Eviction { is_unchanged: bool },
    /// Adopts the instance, and moves the module's epoch into a new range.
    Adoption,
}

/// An entry that is on its way to the store. The sender can no longer cancel it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Append {
    pub(super) entry: Entry,
    pub(super) instance: Instance,
    /// Position of the entry that this one must follow.
    pub(super) after: u8,
}

/// A node that has read the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Node {
    /// The instance that the node last heard from.
    pub(super) instance: Instance,
    pub(super) view: Placement,
    /// Remaining ticks of the lease.
    pub(super) lease: u8,
    /// Number of ticks until the node may adopt its instance.
    pub(super) adoption_delay: u8,
    pub(super) renewal: Option<Renewal>,
    pub(super) watch: Option<Watch>,
}

impl Node {
    pub(super) fn is_serving(&self, id: usize) -> bool {
        self.lease > 0 && self.view.owner == id
    }

    /// Returns `true` if the node knows that its instance has been adopted.
    pub(super) fn is_settled(&self) -> bool {
        self.view.adopted == self.instance
    }

    pub(super) fn tick(&mut self) {
        self.lease = self.lease.saturating_sub(1);
        self.adoption_delay = self.adoption_delay.saturating_sub(1);
        if let Some(renewal) = &mut self.renewal {
            renewal.remaining = renewal.remaining.saturating_sub(1);
        }
        if let Some(watch) = &mut self.watch {
            watch.remaining = watch.remaining.saturating_sub(1);
            watch.is_fresh = false;
        }
    }
}

/// The number of times that each event can still occur.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Budget {
    /// Planned moves of the module.
    pub moves: u8,
    /// Evictions of a node that is slow rather than dead.
    pub suspicions: u8,
    /// Node crashes.
    pub crashes: u8,
    /// Failovers and restores of the database.
    pub failovers: u8,
}

/// A state of the model.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    /// The nodes, each of which is `None` while it is down.
    pub(super) nodes: [Option<Node>; 2],
    /// Each node's pending entry, which outlives the node.
    pub(super) appends: [Option<Append>; 2],
    pub(super) instance: Instance,
    pub(super) primary: Tables,
    /// The standby or backup, which can be arbitrarily old.
    pub(super) standby: Tables,
    /// Whether the store is unreachable until the next tick.
    pub(super) is_down: bool,
    pub(super) budget: Budget,
    /// For the checks only: the number of consecutive ticks in which each node could have renewed its lease but didn't.
    pub(super) missed_ticks: [u8; 2],
    /// For the checks only: the epoch in which the module was last served, and the node that served it.
    pub(super) last_served: (Epoch, usize),
    pub(super) broken: Option<Broken>,
}

impl World {
    pub(super) fn new(budget: Budget) -> Self {
        Self {
            nodes: [Some(Node::default()); 2],
            appends: [None; 2],
            instance: 0,
            primary: Tables::default(),
            standby: Tables::default(),
            is_down: false,
            budget,
            missed_ticks: [0; 2],
            last_served: ((0, 0), 0),
            broken: None,
        }
    }

    pub(super) fn node_mut(&mut self, id: usize) -> &mut Node {
        self.nodes[id].as_mut().expect("only a running node takes steps")
    }

    /// Returns the nodes that admit calls to the module.
    pub(super) fn serving(&self) -> Vec<(usize, Node)> {
        let mut serving = Vec::new();
        for (id, node) in self.nodes.into_iter().enumerate() {
            if let Some(node) = node
                && node.is_serving(id)
            {
                serving.push((id, node));
            }
        }
        serving
    }

    /// Increments a node's heartbeat, which invalidates everything that the other node has read of it.
    pub(super) fn beat(&mut self, id: usize) {
        self.missed_ticks[id] = 0;
        if let Some(Node { watch: Some(watch), .. }) = &mut self.nodes[1 - id] {
            watch.is_unchanged = false;
        }
        if let Some(Append { entry: Entry::Eviction { is_unchanged }, .. }) = &mut self.appends[1 - id] {
            *is_unchanged = false;
        }
    }
}

impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {} (owner {}, adopted instance {})", self.index, self.owner, self.adopted)
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "on instance {} at {}, lease {}", self.instance, self.view, self.lease)?;
        if let Some(Renewal { log, remaining, .. }) = self.renewal {
            write!(f, ", renewing for {remaining} at entry {}", log.index)?;
        }
        if let Some(Watch { remaining, .. }) = self.watch {
            write!(f, ", may evict in {remaining}")?;
        }
        if !self.is_settled() {
            write!(f, ", may adopt in {}", self.adoption_delay)?;
        }
        Ok(())
    }
}
