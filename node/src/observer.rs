//! Exposes a node's internal state so that the simulator can check invariants after each step.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use outpost_call::{
    context::{call_path::CallPath, origin::CallOrigin},
    routing::table::ServiceTable,
};
use outpost_cluster::Log;
use outpost_core::machine::lease_end::LeaseExpiry;
use outpost_placement::{assignment::Hosting, state::State};
use outpost_proto::id::Incarnation;
use outpost_server::{ClusterHandle, admin};
use outpost_sqlite::simulated::is_in_sync;
use outpost_store::node_store::NodeStore;
use tokio::sync::watch;

use crate::node::cluster::Cluster;

/// A handle for inspecting a node's internal state during a simulation.
#[derive(Debug, Clone)]
pub struct NodeInspector {
    me: Incarnation,
    log: Log,
    state: watch::Receiver<Arc<State>>,
    lease_end: Arc<LeaseExpiry>,
    table: Arc<ServiceTable>,
    view: ClusterHandle,
    store: Option<Arc<NodeStore>>,
}

/// A module's assignment in the placement log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssignmentRecord {
    /// Index of the log entry that last modified the assignment.
    pub version: u64,
    /// The epoch of the assignment.
    pub epoch: u64,
    /// The module kind, as spelled in placement documents.
    pub kind: &'static str,
    /// Nodes that are serving the module or have been assigned to serve it.
    pub hosts: Vec<String>,
    /// Name and generation of the owner, or `None` if the module is not exclusive.
    pub owner: Option<(String, u64)>,
    /// Whether the owner has reported that it is serving.
    pub active: bool,
    /// The target node, if a move is being prepared.
    pub moving_to: Option<String>,
    /// Epoch of the most recent failover.
    pub fence: u64,
    /// The epoch in which the current owner's uninterrupted ownership began. State from this epoch onward is still
    /// valid.
    pub since: u64,
    /// Name, generation and epoch of the source node, which keeps serving until it releases the module to the owner.
    pub from: Option<(String, u64, u64)>,
}

/// One node's view of the placement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Placement {
    /// Index of the last log entry that the node applied.
    pub index: u64,
    /// Assignments, keyed by module name.
    pub records: BTreeMap<String, AssignmentRecord>,
}

impl NodeInspector {
    pub(crate) fn new(cluster: &Cluster, table: Arc<ServiceTable>, store: Option<Arc<NodeStore>>) -> Self {
        let log = cluster.log.clone();
        let lease_end = Arc::clone(log.lease());
        Self { me: cluster.me.clone(), state: log.state(), log, lease_end, table, view: cluster.view.clone(), store }
    }

    /// Returns the node's name and generation.
    #[must_use]
    pub fn incarnation(&self) -> (String, u64) {
        (self.me.node.to_string(), self.me.generation)
    }

    /// Returns the index of the last log entry that the node applied.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.state.borrow().index
    }

    /// Returns this node's view of the placement.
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
            let record = AssignmentRecord {
                version: assignment.version,
                epoch: assignment.epoch.0,
                kind: assignment.hosting.kind(),
                hosts: assignment.hosts().into_iter().map(ToString::to_string).collect(),
                owner,
                active,
                moving_to: assignment.moving().map(|moving| moving.to.node.to_string()),
                fence: assignment.fence.0,
                since,
                from: assignment
                    .source()
                    .map(|from| (from.process.node.to_string(), from.process.generation, from.epoch.0)),
            };
            (module.to_string(), record)
        });
        Placement { index: state.index, records: records.collect() }
    }

    /// Returns the leader, according to this node.
    #[must_use]
    pub fn leader(&self) -> Option<String> {
        self.log.leadership().borrow().leader.as_ref().map(ToString::to_string)
    }

    /// Returns `true` if this node is the leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.log.leadership().borrow().is_me
    }

    /// Returns the problems that `outpost status` would report. Must be called on this node's simulated machine.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        admin::cluster_status(&self.view).problems
    }

    /// Returns the number of times that a node has reported to the cluster that the store lost its commits.
    #[must_use]
    pub fn store_losses(&self) -> u64 {
        self.state.borrow().store_losses
    }

    /// Returns the reason why this node has not recovered from a store fault yet, or `None` if it has.
    #[must_use]
    pub fn store_problem(&self) -> Option<String> {
        if self.store.as_deref().is_some_and(|store| !is_in_sync(&store.database)) {
            return Some("the node has not verified the current state of the store".to_owned());
        }
        let state = Arc::clone(&self.state.borrow());
        let outage = self.log.leadership().borrow().outage.clone();
        outage.or_else(|| (!state.store.is_settled()).then(|| format!("the store has not settled: {:?}", state.store)))
    }

    /// Returns `true` if this node's lease is valid.
    #[must_use]
    pub fn lease_holds(&self) -> bool {
        self.lease_end.is_valid()
    }

    /// Returns `true` if this node would admit a call to `service`. Must be called on this node's simulated machine.
    #[must_use]
    pub fn admits(&self, service: &str) -> bool {
        let Some(slot) = self.table.slots().find(|slot| slot.service() == service) else { return false };
        slot.target().here().is_some_and(|local| local.gate.pass(CallPath::default(), CallOrigin::Part).is_some())
    }

    /// Returns the inclusive hash range of each shard of `service` that would admit a call.
    ///
    /// Must be called on this node's simulated machine.
    #[must_use]
    pub fn admitted_hashes(&self, service: &str) -> Vec<(u16, u16)> {
        let slots = self.table.service(service).into_iter().flat_map(|slot| slot.shards_in(crate::HashRange::ALL));
        let open = slots.filter(|slot| {
            slot.target().here().is_some_and(|it| it.gate.pass(CallPath::default(), CallOrigin::Part).is_some())
        });
        open.map(|slot| (slot.shard().range.first(), slot.shard().range.last())).collect()
    }

    /// Returns the number of calls waiting for unplaced modules, as tracked by the node.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.table.slots().map(|slot| slot.module_info().waiting()).sum()
    }

    /// Returns how long each call waiting for `service` has been waiting.
    ///
    /// The flag is `true` if the call is waiting for the module to start on this node, in which case no timeout
    /// applies. Must be called on this node's simulated machine.
    #[must_use]
    pub fn waits(&self, service: &str) -> Vec<(Duration, bool)> {
        let Some(slot) = self.table.slots().find(|slot| slot.service() == service) else { return Vec::new() };
        let waits = slot.module_info().waits.lock();
        waits.iter().map(|(_, (since, starts))| (since.elapsed(), *starts)).collect()
    }
}
