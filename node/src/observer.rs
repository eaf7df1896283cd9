//! Shows a simulation what a node knows and does, after each step.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use outpost_placement::{assignment::Hosting, state::State};
use outpost_proto::id::Incarnation;
use tokio::sync::watch;

use crate::{
    call::table::Table,
    consensus::log::Log,
    context::{call_path::CallPath, origin::Origin},
    machine::lease_end::LeaseEnd,
    node::cluster::Cluster,
    server::{View, admin},
};

/// Returns the module's state in a checkpoint, or `None` if the checkpoint is not whole.
#[must_use]
pub fn state_of(checkpoint: Bytes) -> Option<Bytes> {
    crate::migration::checkpoint::state_of(checkpoint)
}

/// Looks into a node, for checks after each step of a simulation.
#[derive(Debug, Clone)]
pub struct Observer {
    me: Incarnation,
    log: Log,
    state: watch::Receiver<Arc<State>>,
    lease_end: Arc<LeaseEnd>,
    table: Arc<Table>,
    view: View,
}

/// A module's assignment in the placement log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The index of the entry that changed the assignment last.
    pub version: u64,
    /// The epoch of the assignment.
    pub epoch: u64,
    /// The kind of the module, as placement documents name it.
    pub kind: &'static str,
    /// The nodes that serve the module, or will.
    pub hosts: Vec<String>,
    /// The name and generation of the owner. `None` for a module with several hosts.
    pub owner: Option<(String, u64)>,
    /// Whether the owner has reported that it serves.
    pub active: bool,
    /// The target of the move that is being prepared.
    pub moving_to: Option<String>,
    /// The epoch of the last take-over.
    pub fence: u64,
    /// The epoch since which nobody else has had the module. The owner may keep what it has had since then.
    pub since: u64,
    /// The node that serves until it releases the module to the owner: its name, its generation, and its epoch.
    pub from: Option<(String, u64, u64)>,
}

/// The placement, as one node knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Placement {
    /// The index of the last entry that the node has applied.
    pub index: u64,
    /// The assignments, by module.
    pub records: BTreeMap<String, Record>,
}

impl Observer {
    pub(crate) fn new(cluster: &Cluster, table: Arc<Table>) -> Self {
        let log = cluster.log.clone();
        let lease_end = Arc::clone(&cluster.lease.end);
        Self { me: cluster.me.clone(), state: log.state(), log, lease_end, table, view: cluster.view.clone() }
    }

    /// Returns the node's name and generation.
    #[must_use]
    pub fn incarnation(&self) -> (String, u64) {
        (self.me.node.to_string(), self.me.generation)
    }

    /// Returns the index of the last entry that the node has applied.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.state.borrow().index
    }

    /// Returns the placement, as this node knows it.
    #[must_use]
    pub fn placement(&self) -> Placement {
        let state = Arc::clone(&self.state.borrow());
        let records = state.assignments.iter().map(|(module, assignment)| {
            let (owner, since, active) = match &assignment.hosting {
                Hosting::Exclusive { owner, since, active, .. } => {
                    (Some((owner.node.to_string(), owner.generation)), since.0, *active)
                }
                Hosting::Replicated { .. } | Hosting::Pool { .. } | Hosting::External { .. } => (None, 0, true),
            };
            let record = Record {
                version: assignment.version,
                epoch: assignment.epoch.0,
                kind: assignment.hosting.kind(),
                hosts: assignment.hosts().into_iter().map(ToString::to_string).collect(),
                owner,
                active,
                moving_to: assignment.moving().map(|moving| moving.to.node.to_string()),
                fence: assignment.fence.0,
                since,
                from: assignment.source().map(|from| (from.who.node.to_string(), from.who.generation, from.epoch.0)),
            };
            (module.to_string(), record)
        });
        Placement { index: state.index, records: records.collect() }
    }

    /// Returns the node that leads the placement log, as far as this node knows.
    #[must_use]
    pub fn leader(&self) -> Option<String> {
        self.log.leadership().borrow().leader.as_ref().map(|(_, node)| node.to_string())
    }

    /// Whether this node leads, and has shown that it can.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.log.leadership().borrow().is_me
    }

    /// Returns the nodes that vote, as far as this node knows.
    #[must_use]
    pub fn voters(&self) -> Vec<String> {
        self.log.leadership().borrow().voters.values().map(ToString::to_string).collect()
    }

    /// Returns the consensus term that this node knows.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.log.leadership().borrow().term
    }

    /// Returns the problems that `outpost status` lists at this node. It must be the machine's turn.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        admin::seen(&self.view).problems
    }

    /// Whether the lease of this node holds.
    #[must_use]
    pub fn lease_holds(&self) -> bool {
        self.lease_end.holds_now()
    }

    /// Whether this node would admit a call of the service now. It must be the machine's turn.
    #[must_use]
    pub fn admits(&self, service: &str) -> bool {
        let Some(slot) = self.table.slots().find(|slot| slot.service() == service) else { return false };
        slot.target().here().is_some_and(|local| local.gate.pass(CallPath::default(), Origin::Part).is_some())
    }

    /// Returns the first and the last hash of each shard of a service that would admit a call now. It must be the machine's turn.
    #[must_use]
    pub fn admitted_hashes(&self, service: &str) -> Vec<(u16, u16)> {
        let slots = self.table.service(service).into_iter().flat_map(|slot| slot.shards_in(crate::HashRange::ALL));
        let open = slots.filter(|slot| {
            slot.target().here().is_some_and(|it| it.gate.pass(CallPath::default(), Origin::Part).is_some())
        });
        open.map(|slot| (slot.shard().range.first(), slot.shard().range.last())).collect()
    }

    /// Returns the number of calls that wait for unplaced modules, by the node's own count.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.table.slots().map(|slot| slot.facts().waiting()).sum()
    }

    /// Returns how long each waiting call of a service's module has waited, and whether it waits for a start on this
    /// node. Such a wait has no limit. It must be the machine's turn.
    #[must_use]
    pub fn waits(&self, service: &str) -> Vec<(Duration, bool)> {
        let Some(slot) = self.table.slots().find(|slot| slot.service() == service) else { return Vec::new() };
        let waits = slot.facts().waits.lock();
        waits.iter().map(|(_, (since, starts))| (since.elapsed(), *starts)).collect()
    }
}
