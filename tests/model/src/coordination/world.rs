//! The state of the coordination model.

use std::fmt;

use crate::world::Broken;

/// Duration of a lease, in ticks. Two is the minimum that allows a lease to be renewed before it expires.
pub(super) const LEASE: u8 = 2;
/// Maximum number of instances in a run.
const INSTANCES: usize = 3;

/// One run of one copy of the database. Instances are numbered in the order in which they start.
pub(super) type Instance = u8;

/// The epoch of the module: a range, and a number within it.
pub(super) type Epoch = (Instance, u8);

/// The placement log, and the result of applying it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Placement {
    /// Number of entries that were appended in each instance. This stands in for the IDs of the entries.
    pub(super) lengths: [u8; INSTANCES],
    /// The instance in which the last `ChangeStore` entry was appended.
    pub(super) instance: Instance,
    pub(super) is_recovering: bool,
    pub(super) is_registered: [bool; 2],
    pub(super) owner: u8,
    /// Number of times that the owner has changed.
    pub(super) owner_changes: u8,
}

impl Placement {
    /// Returns `true` if this log starts with all entries of `earlier`.
    pub(super) fn contains(&self, earlier: &Self) -> bool {
        let last = earlier.lengths.iter().rposition(|length| *length > 0).unwrap_or(0);
        self.lengths[..last] == earlier.lengths[..last] && self.lengths[last] >= earlier.lengths[last]
    }

    pub(super) fn is_owner(&self, id: usize) -> bool {
        usize::from(self.owner) == id
    }

    pub(super) fn assign(&mut self, id: usize) {
        self.owner = id as u8;
        self.owner_changes += 1;
    }
}

/// A node's lease row. Its sequence number is represented by [`Watch::is_unchanged`] and [`Release::is_overtaken`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct LeaseRow {
    pub(super) is_released: bool,
    /// The instance whose `ChangeStore` entry the node has reported as applied, while it still had a lease.
    pub(super) reported: Instance,
}

/// The contents of the database.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Tables {
    pub(super) log: Placement,
    pub(super) rows: [LeaseRow; 2],
}

/// A renewal that is in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Renewal {
    pub(super) instance: Instance,
    /// The value for [`LeaseRow::reported`].
    pub(super) report: Instance,
    /// The log, once the renewal has read it.
    pub(super) log: Option<Placement>,
    /// Number of ticks until a lease has passed since the renewal was sent.
    pub(super) remaining: u8,
    /// Whether the lease row has been updated, so that only the response is outstanding.
    pub(super) is_committed: bool,
}

/// A release that is on its way to the store. The sender doesn't wait for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Release {
    /// Whether a write with a higher sequence number has reached the lease row.
    pub(super) is_overtaken: bool,
}

/// A node's wait for a change of the other node's lease row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Watch {
    /// Number of ticks until the node may evict the other one.
    pub(super) remaining: u8,
    /// Whether the row is still as the node first read it. The node only finds out by reading it again.
    pub(super) is_unchanged: bool,
    /// Whether the node has read the row since the last tick.
    pub(super) is_fresh: bool,
}

/// An entry of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Entry {
    /// Evicts the other node, and assigns the module to the sender.
    Eviction { is_unchanged: bool },
    /// An eviction that has checked the lease row without locking it.
    CheckedEviction,
    /// Moves the module's epoch into a new range, and starts a recovery.
    ChangeStore,
    /// Ends the recovery.
    RecoverStore,
}

/// An entry that is on its way to the store. The sender can no longer cancel it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Append {
    pub(super) entry: Entry,
    pub(super) instance: Instance,
    /// The [`Placement::lengths`] of the log that this entry must follow.
    pub(super) after: [u8; INSTANCES],
}

/// A node that has read the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Node {
    /// The instance that the node last heard from.
    pub(super) instance: Instance,
    pub(super) view: Placement,
    /// Remaining ticks of the lease.
    pub(super) lease: u8,
    /// Number of ticks until the node may end the recovery without the reports of all nodes.
    pub(super) recovery_delay: u8,
    /// Whether the node gets no more leases. This only happens without `Rule::EvictedNodeRenews`.
    pub(super) is_banned: bool,
    pub(super) renewal: Option<Renewal>,
    pub(super) watch: Option<Watch>,
}

impl Node {
    pub(super) fn is_serving(&self, id: usize) -> bool {
        self.lease > 0 && self.view.is_owner(id)
    }

    /// Returns `true` if the node knows that the cluster has recovered in its instance.
    pub(super) fn is_settled(&self) -> bool {
        self.view.instance == self.instance && !self.view.is_recovering
    }

    pub(super) fn tick(&mut self) {
        self.lease = self.lease.saturating_sub(1);
        self.recovery_delay = self.recovery_delay.saturating_sub(1);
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
    /// Evictions of a node that is still running.
    pub suspicions: u8,
    /// Releases of a lease.
    pub releases: u8,
    /// Node crashes.
    pub crashes: u8,
    /// Failovers and restores of the database. At most two are supported.
    pub failovers: u8,
}

/// A state of the model.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    /// The nodes, each of which is `None` while it is down.
    pub(super) nodes: [Option<Node>; 2],
    /// Each node's pending entry, which outlives the node.
    pub(super) appends: [Option<Append>; 2],
    /// Each node's pending release, which also outlives the node.
    pub(super) releases: [Option<Release>; 2],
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
    pub(super) last_served: (Epoch, u8),
    pub(super) broken: Option<Broken>,
}

impl World {
    pub(super) fn new(budget: Budget, has_newcomer: bool) -> Self {
        let log = Placement { is_registered: [true, !has_newcomer], ..Placement::default() };
        let tables = Tables { log, ..Tables::default() };
        Self {
            nodes: [Some(Node { view: log, ..Node::default() }); 2],
            appends: [None; 2],
            releases: [None; 2],
            instance: 0,
            primary: tables,
            standby: tables,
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

    /// Adds an entry to the log, and returns the log so that the caller can apply the entry's effect.
    pub(super) fn extend_log(&mut self) -> &mut Placement {
        self.primary.log.lengths[usize::from(self.instance)] += 1;
        &mut self.primary.log
    }

    /// Returns the nodes that admit calls to the module.
    pub(super) fn serving(&self) -> Vec<Node> {
        let mut serving = Vec::new();
        for (id, node) in self.nodes.into_iter().enumerate() {
            if let Some(node) = node
                && node.is_serving(id)
            {
                serving.push(node);
            }
        }
        serving
    }

    /// Writes a node's lease row, which invalidates everything that the other node has read of it.
    pub(super) fn write_row(&mut self, id: usize, row: LeaseRow) {
        self.primary.rows[id] = row;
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
        write!(f, "entry {} (owner {}, instance {}", self.lengths.iter().sum::<u8>(), self.owner, self.instance)?;
        if self.is_recovering {
            f.write_str(", recovering")?;
        }
        if !self.is_registered[1] {
            f.write_str(", process 1 not registered")?;
        }
        f.write_str(")")
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "on instance {} at {}, lease {}", self.instance, self.view, self.lease)?;
        if let Some(Renewal { remaining, .. }) = self.renewal {
            write!(f, ", renewing for {remaining}")?;
        }
        if let Some(Watch { remaining, .. }) = self.watch {
            write!(f, ", may evict in {remaining}")?;
        }
        if !self.is_settled() {
            write!(f, ", may end the recovery in {}", self.recovery_delay)?;
        }
        Ok(())
    }
}
