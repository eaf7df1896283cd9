//! Tracks which store holds the cluster's durable state and which store each node is connected to, and rejects program
//! versions that would ignore stored state.
//!
//! A standby, a restored backup and a clone all have the ID of the store that they were copied from, so the cluster
//! also records an *instance*, which changes whenever the database restarts or fails over.
//!
//! Comparing contents would not work: a fresh copy has every commit that a new node could look for, and a logical
//! replica keeps receiving them. The price is a round through the log after each database restart, and a wait for the
//! lease of any node that crashed at the same time.
//!
//! **Invariant (INV-20):** the cluster only switches to another instance by itself once no node is still using the
//! current one, and never to an instance that was seen running alongside it.

use outpost_proto::id::{Incarnation, ModuleName, NodeId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{ModuleDeclaration, Node, Proposal, Rejection, State, event_draft::EventDraft};
use crate::{
    assignment::StateLocation,
    overrides::{Override, RolloutCheck},
};

/// The identity of a store that a node has connected to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownStore {
    /// Random ID that was generated when the store's tables were created.
    pub id: String,
    /// Distinguishes the database from other copies of the same store.
    #[serde(default)]
    pub instance: String,
    /// Human-readable location of the store.
    pub place: String,
}

/// The store that a node is connected to, or the reason why it cannot reach any.
pub type StoreReachability = Result<KnownStore, String>;

impl KnownStore {
    /// Returns `true` if the store is a SQLite database, which cannot be shared with nodes on other machines.
    pub fn is_sqlite(&self) -> bool {
        self.place.starts_with("sqlite:")
    }

    /// Returns `true` if both refer to the same instance of the same store, possibly by different URLs.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.id == other.id && self.instance == other.instance
    }
}

/// An instance of the store that the cluster must not switch to by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreCopy {
    instance: String,
    /// Location of the copy, if it differs from the original's. This identifies the copy after it has restarted.
    place: Option<String>,
    /// The node that could still commit to the original, or `None` if the copy is an instance that the cluster has left.
    witness: Option<Incarnation>,
}

impl StoreCopy {
    fn matches(&self, store: &KnownStore) -> bool {
        self.instance == store.instance || self.place.as_ref() == Some(&store.place)
    }
}

/// Maximum number of copies to remember.
const MAX_COPIES: usize = 16;

impl Node {
    /// Returns the store that the node is connected to, unless it has left the cluster.
    fn connected_store(&self) -> Option<&KnownStore> {
        if self.left { None } else { self.store.as_ref()?.as_ref().ok() }
    }
}

impl State {
    /// Returns the reason why `node` cannot host modules that use the store, or `None` if it can.
    pub fn store_problem(&self, node: &Node) -> Option<String> {
        let own = match node.store.as_ref()? {
            Ok(own) => own,
            Err(problem) => return Some(problem.clone()),
        };
        let recorded = self.store.as_ref().filter(|recorded| !recorded.is_same_as(own))?;
        let KnownStore { id, instance, place } = own;
        Some(if *id != recorded.id {
            format!(
                "the node is connected to store {id} at {place}, but the cluster's data is in store {} at {}; set the \
                 same `store.url` on all nodes, or run `outpost cluster adopt-store {id}` to switch to the data in \
                 this store",
                recorded.id, recorded.place,
            )
        } else if self.is_store_copy(own) {
            format!(
                "the node is connected to a copy of the store at {place}, such as a clone or a former primary, but the \
                 latest data is at {}; make `store.url` lead to that database, or run `outpost cluster adopt-store \
                 {instance} --leave-pending` to switch to the copy and lose the changes that it lacks",
                recorded.place,
            )
        } else {
            let users: Vec<String> = self.store_users().map(|user| user.node.to_string()).collect();
            format!(
                "the database at {place} has restarted, failed over or is a copy; waiting for the other nodes ({}) to \
                 reconnect or to lose their leases",
                users.join(", "),
            )
        })
    }

    /// Returns `true` if the node's store problem cannot go away without an operator.
    ///
    /// A copy at the same location as the original doesn't count. During a failover, a load balancer can route to both
    /// servers for a few seconds, and the node will soon be joined by the others or follow them.
    pub(crate) fn has_wrong_store(&self, node: &Node) -> bool {
        let Some((own, recorded)) = node.connected_store().zip(self.store.as_ref()) else { return false };
        let is_elsewhere = self.store_copies.iter().any(|copy| copy.place.as_ref() == Some(&own.place));
        own.id != recorded.id || (!own.is_same_as(recorded) && is_elsewhere)
    }

    fn is_store_copy(&self, store: &KnownStore) -> bool {
        self.store_copies.iter().any(|copy| copy.matches(store))
    }

    /// Returns another instance of the cluster's store that some node has connected to, and that might be the successor
    /// of the current one.
    pub fn next_store(&self) -> Option<KnownStore> {
        let recorded = self.store.as_ref()?;
        self.find_store(|store| store.id == recorded.id && !store.is_same_as(recorded) && !self.is_store_copy(store))
    }

    /// Returns the nodes that last reported being connected to the cluster's current store.
    pub fn store_users(&self) -> impl Iterator<Item = Incarnation> {
        let users = self.nodes.iter().filter(|(_, record)| {
            record.connected_store().zip(self.store.as_ref()).is_some_and(|(own, recorded)| own.is_same_as(recorded))
        });
        users.map(|(node, record)| Incarnation { node: node.clone(), generation: record.generation })
    }

    /// Checks that a registering node does not ignore stored state for any of its modules.
    ///
    /// A rollout that makes a module durable can still be rolled back while another node is running the previous
    /// version. Shards that have already moved into the store then wait for a durable version to return.
    ///
    /// Returns the modules that are allowed to start empty because of an override.
    pub(super) fn check_state_classes(&self, node: &NodeId, record: &Node) -> Result<Vec<ModuleName>, Rejection> {
        let others = || self.nodes.iter().filter(|(other, known)| *other != node && !known.left);
        let abandons_store = |module: &&ModuleName| {
            let theirs = || others().filter_map(|(_, known)| known.modules.get(*module));
            let mut shards = self.assignments.iter().filter(|(shard, _)| shard.module() == module.as_str());
            let is_stored = shards.any(|(_, shard)| shard.state_location == Some(StateLocation::Store))
                || theirs().any(|declared| declared.uses_store);
            is_stored && !theirs().any(ModuleDeclaration::ignores_store)
        };
        let outside = record.modules.iter().filter(|(_, declared)| declared.ignores_store());
        let mut leaving = Vec::new();
        for module in outside.map(|(module, _)| module).filter(abandons_store) {
            let allowed_by =
                Override::new(RolloutCheck::NotDurable, module, &[&record.version, &self.returns_to_store.to_string()]);
            if !self.leaving_store.contains(module) && !record.overrides.contains(&allowed_by) {
                return Err(Rejection::NotDurable { module: module.clone(), allowed_by });
            }
            leaving.push(module.clone());
        }
        Ok(leaving)
    }

    /// Records which modules are no longer durable in a new node's program, and clears the record for modules that are
    /// durable again.
    pub(super) fn update_leaving_store(&mut self, record: &Node, leaving: Vec<ModuleName>) {
        for (module, declared) in record.modules.iter() {
            if declared.uses_store && self.leaving_store.remove(module) {
                self.returns_to_store += 1;
            }
        }
        self.leaving_store.extend(leaving);
    }

    /// Records the first store that any node connects to, and switches to another instance of it once no node is using
    /// the current one. Returns an event if the cluster switched.
    pub(super) fn follow_store(&mut self, at: Timestamp) -> Option<EventDraft> {
        let Some(recorded) = &self.store else {
            self.store = self.find_store(|_| true);
            return None;
        };
        // A location that leads to the cluster's database is no longer a copy, and must be able to follow a restart.
        for own in self.nodes.values().filter_map(Node::connected_store).filter(|own| own.is_same_as(recorded)) {
            self.store_copies.retain(|copy| !copy.matches(own));
        }
        let next = self.next_store()?;
        if self.store_users().next().is_some() {
            return None;
        }
        let text =
            format!("the database at {} restarted or failed over; switched to instance {}", next.place, next.instance);
        self.switch_store(next, at);
        Some(EventDraft::new("store-switched", text))
    }

    fn switch_store(&mut self, store: KnownStore, at: Timestamp) {
        // If the previous instance is ever reached again, it is a former primary that was left running.
        if let Some(KnownStore { instance, .. }) = self.store.replace(store) {
            self.remember_copy(StoreCopy { instance, place: None, witness: None });
        }
        self.store_switched_at = Some(at);
    }

    fn remember_copy(&mut self, copy: StoreCopy) {
        if self.store_copies.len() >= MAX_COPIES {
            // Most instances that the cluster has left are gone for good, so forget those first.
            let oldest = self.store_copies.iter().position(|known| known.witness.is_none());
            self.store_copies.remove(oldest.unwrap_or_default());
        }
        self.store_copies.push(copy);
    }

    pub(super) fn report_store(
        &mut self,
        reporter: &Incarnation,
        store: &StoreReachability,
        at: Timestamp,
    ) -> Result<EventDraft, Rejection> {
        let node = &reporter.node;
        let record = self.nodes.get_mut(node).filter(|record| record.generation == reporter.generation);
        let record = record.ok_or_else(|| Rejection::UnknownNode(node.clone()))?;
        let previous = record.store.replace(store.clone());
        // A different error message doesn't start a new outage.
        if store.is_ok() || !matches!(previous, Some(Err(_))) {
            record.store_since = at;
        }
        let text = match store {
            Ok(own @ KnownStore { id, instance, place }) => {
                // If the node vouched for the original and has now arrived at the copy by itself, this was a failover.
                self.store_copies.retain(|copy| !(copy.matches(own) && copy.witness.as_ref() == Some(reporter)));
                format!("{node} connected to store {id} (instance {instance}) at {place}")
            }
            Err(problem) => format!("{node}: {problem}"),
        };
        Ok(EventDraft::new("store-connected", text).on(node))
    }

    /// Records that `witness` could still commit to the cluster's store after `instance` had appeared.
    pub(super) fn reject_store_copy(&mut self, witness: &Incarnation, instance: &str) -> Result<EventDraft, Rejection> {
        let original = self.nodes.get(&witness.node).and_then(Node::connected_store).cloned();
        let mut connected = self.nodes.values().filter_map(Node::connected_store);
        let copy = connected.find(|store| store.instance == instance && !self.is_store_copy(store)).cloned();
        let (original, copy) = match original.zip(copy) {
            Some((original, copy))
                if !original.is_same_as(&copy) && self.store_users().any(|user| user == *witness) =>
            {
                (original, copy)
            }
            // The nodes have moved on since the witness checked.
            _ => return Err(Rejection::UnknownStore(instance.to_owned())),
        };
        let place = (copy.place != original.place).then(|| copy.place.clone());
        self.remember_copy(StoreCopy { instance: copy.instance, place, witness: Some(witness.clone()) });
        let text = format!("rejected the database at {} because it is a copy of the store that is in use", copy.place);
        Ok(EventDraft::new("store-copy-rejected", text).on(&witness.node))
    }

    /// Records that the store has lost changes that `reporter` had acknowledged.
    pub(super) fn report_store_loss(&mut self, proposal: &Proposal, reporter: &NodeId, text: &str) -> EventDraft {
        self.store_losses += 1;
        let modules = self.nodes.get(reporter).map(|record| record.modules.clone()).unwrap_or_default();
        for (module, _) in modules.iter().filter(|(_, declared)| declared.uses_store) {
            self.losses.insert(module.clone(), self.loss(proposal, text.to_owned()));
        }
        EventDraft::new("store-lost-commits", format!("{reporter}: {text}")).on(reporter)
    }

    /// Switches to the store with the given ID, or to the copy with the given instance.
    pub(super) fn adopt_store(&mut self, name: &str, at: Timestamp) -> Result<EventDraft, Rejection> {
        let store = self.find_store(|store| store.id == name || store.instance == name);
        let store = store.ok_or_else(|| Rejection::UnknownStore(name.to_owned()))?;
        let text = format!("switched the cluster to store {} at {}", store.id, store.place);
        self.switch_store(store, at);
        Ok(EventDraft::new("store-adopted", text))
    }

    /// Returns the first store that some node is connected to and that satisfies `predicate`.
    fn find_store(&self, predicate: impl Fn(&KnownStore) -> bool) -> Option<KnownStore> {
        for (node, record) in self.nodes.iter() {
            if let Some(store) = record.connected_store().filter(|store| predicate(store)) {
                // Include the node name, because the same path can refer to different files on different machines.
                return Some(KnownStore { place: format!("{} (from {node})", store.place), ..store.clone() });
            }
        }
        None
    }
}
