//! The state of the succession model.

use std::fmt;

use crate::world::Broken;

/// Duration of a lease, in ticks. Two is the minimum that allows a lease to be renewed before it expires.
pub(super) const LEASE: u8 = 2;

/// The number of clusters that came before a cluster.
pub(super) type Era = u8;

/// The epoch of the durable module.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Epoch {
    pub(super) era: Era,
    pub(super) moves: u8,
}

/// The part of a cluster's log that is copied to the store. Within an era, a later state compares as greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct LogState {
    pub(super) moves: u8,
    pub(super) has_started_run: bool,
}

/// The cluster record in the store.
///
/// The real record also has a counter that every write increments. Waiting nodes only compare it for equality, so the
/// model replaces it with [`Watch::is_unchanged`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Record {
    pub(super) era: Era,
    pub(super) state: LogState,
    /// Whether the cluster has shut down, so that a successor doesn't have to wait.
    pub(super) is_released: bool,
}

/// A write to the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Heartbeat {
    pub(super) era: Era,
    pub(super) state: LogState,
}

/// A heartbeat whose response the leader is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Request {
    pub(super) heartbeat: Heartbeat,
    /// Number of ticks until a lease has passed since the heartbeat was sent.
    pub(super) remaining: u8,
    pub(super) is_accepted: bool,
}

/// A running cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Cluster {
    pub(super) epoch: Epoch,
    pub(super) has_majority: bool,
    /// Remaining ticks of the lease that a majority has confirmed.
    pub(super) lease: u8,
    /// Remaining ticks of the lease that the store has confirmed by accepting a heartbeat.
    pub(super) store_lease: u8,
    pub(super) request: Option<Request>,
    pub(super) has_raised_fence: bool,
    /// Whether the log says that the job has started, in this era or an earlier one.
    pub(super) has_started_run: bool,
    /// Whether the store has confirmed a copy in which the job has started.
    pub(super) is_run_copied: bool,
    /// Whether this cluster has logged the start of the job, and has yet to run it.
    pub(super) is_runner: bool,
}

impl Cluster {
    /// Creates a cluster that has no leases yet.
    pub(super) fn new(era: Era, state: LogState) -> Self {
        let epoch = Epoch { era, moves: state.moves };
        Self { epoch, has_majority: true, has_started_run: state.has_started_run, ..Self::default() }
    }

    pub(super) fn heartbeat(&self) -> Heartbeat {
        let state = LogState { moves: self.epoch.moves, has_started_run: self.has_started_run };
        Heartbeat { era: self.epoch.era, state }
    }
}

/// A node's wait for the heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Watch {
    /// Number of ticks until the node may send a swap.
    pub(super) remaining: u8,
    /// Whether the record is still as the node read it. Only the store can see this.
    pub(super) is_unchanged: bool,
}

/// A node that has no cluster, or the cluster that it has founded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Process {
    Waiting(Option<Watch>),
    /// The node has sent a compare-and-swap, which it can no longer cancel.
    Swapping {
        is_unchanged: bool,
    },
    Running(Cluster),
}

impl Process {
    pub(super) fn cluster(&self) -> Option<&Cluster> {
        match self {
            Self::Running(cluster) => Some(cluster),
            Self::Waiting(_) | Self::Swapping { .. } => None,
        }
    }

    /// Advances the process's clock.
    pub(super) fn tick(&mut self) {
        match self {
            Self::Waiting(Some(watch)) => watch.remaining = watch.remaining.saturating_sub(1),
            Self::Waiting(None) | Self::Swapping { .. } => {}
            Self::Running(cluster) => {
                cluster.lease = cluster.lease.saturating_sub(1);
                cluster.store_lease = cluster.store_lease.saturating_sub(1);
                if let Some(request) = &mut cluster.request {
                    request.remaining = request.remaining.saturating_sub(1);
                }
            }
        }
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Waiting(None) => f.write_str("waiting"),
            Self::Waiting(Some(watch)) => write!(f, "waiting for {} more ticks", watch.remaining),
            Self::Swapping { .. } => f.write_str("swapping"),
            Self::Running(Cluster { epoch: Epoch { era, moves }, lease, store_lease, .. }) => {
                write!(f, "era {era}, {moves} moves, lease {lease}, store lease {store_lease}")
            }
        }
    }
}

/// A state of the model.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    pub(super) processes: [Process; 2],
    pub(super) record: Record,
    /// The durable module's fence in the store.
    pub(super) fence: Epoch,
    /// A heartbeat that is still in flight, although its sender has stopped waiting for it.
    pub(super) late_heartbeat: Option<Heartbeat>,
    /// The epoch of a commit that is in flight.
    pub(super) commit: Option<Epoch>,
    pub(super) has_moved: bool,
    pub(super) has_job_run: bool,
    /// Invariant violated by the last step, if any.
    pub(super) broken: Option<Broken>,
}

impl World {
    /// Returns a state with one cluster that holds both leases, and one waiting node.
    pub(super) fn new() -> Self {
        let cluster = Cluster { lease: LEASE, store_lease: LEASE, ..Cluster::new(0, LogState::default()) };
        Self {
            processes: [Process::Running(cluster), Process::Waiting(None)],
            record: Record::default(),
            fence: Epoch::default(),
            late_heartbeat: None,
            commit: None,
            has_moved: false,
            has_job_run: false,
            broken: None,
        }
    }

    pub(super) fn clusters(&self) -> impl Iterator<Item = &Cluster> {
        self.processes.iter().filter_map(Process::cluster)
    }

    pub(super) fn cluster_mut(&mut self, id: usize) -> &mut Cluster {
        let Process::Running(cluster) = &mut self.processes[id] else { panic!("process {id} is not a cluster") };
        cluster
    }

    /// Replaces the record, which makes every swap that is based on an earlier read fail.
    pub(super) fn write(&mut self, record: Record) {
        self.record = record;
        for process in &mut self.processes {
            if let Process::Waiting(Some(Watch { is_unchanged, .. })) | Process::Swapping { is_unchanged } = process {
                *is_unchanged = false;
            }
        }
    }

    /// Replaces a cluster with a node that remembers nothing. A heartbeat that it has sent remains in flight.
    pub(super) fn restart(&mut self, id: usize) {
        if let Some(request) = self.cluster_mut(id).request
            && !request.is_accepted
        {
            self.late_heartbeat = Some(request.heartbeat);
        }
        self.processes[id] = Process::Waiting(None);
    }

    /// Replaces each era with its rank and sorts the processes, which makes the number of states finite.
    pub(super) fn canonical(mut self) -> Self {
        let mut eras = self.eras_mut();
        let mut ranks: Vec<Era> = eras.iter().map(|era| **era).collect();
        ranks.sort_unstable();
        ranks.dedup();
        for era in &mut eras {
            **era = ranks.partition_point(|other| other < *era) as Era;
        }
        self.processes.sort_unstable();
        self
    }

    fn eras_mut(&mut self) -> Vec<&mut Era> {
        let mut eras = vec![&mut self.record.era, &mut self.fence.era];
        eras.extend(self.late_heartbeat.as_mut().map(|heartbeat| &mut heartbeat.era));
        eras.extend(self.commit.as_mut().map(|epoch| &mut epoch.era));
        for process in &mut self.processes {
            if let Process::Running(cluster) = process {
                eras.push(&mut cluster.epoch.era);
                eras.extend(cluster.request.as_mut().map(|request| &mut request.heartbeat.era));
            }
        }
        eras
    }
}
