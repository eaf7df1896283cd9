//! Keeps a starting node unready while it could not replace the nodes that run (INV-17).
//!
//! An orchestrator stops the next old node once a new one is ready. A new node usually hosts little, so nothing would reveal
//! a wrong password until the last old node is gone. So the node first writes to the store and the checkpoints, and
//! runs each factory once.
//!
//! **Invariant:** only what another running node can do holds a node back. So a first start, a restart of all nodes, and a
//! rollout that fixes a broken module all get ready. A node that has been ready is never held back again.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use outpost_placement::{
    Hosting, Kind, KnownStore, Node as Record, State, StateClass, peer::Peer as _, scheduler::missing_label,
};
use outpost_proto::{
    id::{Incarnation, ModuleName},
    keys::labels,
};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};

use crate::{
    membership::{Members, Membership, Unready},
    migration::{Checkpoints, Order},
    server::{Facts, View},
    store::node_store::NodeStore,
    supervision::Supervisor,
    util::Backoff,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A shortcoming is excused once no other node has done better for this long. Gossip needs some time to show which nodes
/// run, and a module may be between two owners.
const EXCUSED_AFTER: Duration = Duration::from_secs(5);
/// The delay before each try of a factory. Modules that are placed on the node start by themselves during the first one.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));

/// The checks of one starting node.
pub(super) struct Readiness {
    pub(super) me: Incarnation,
    pub(super) view: View,
    pub(super) membership: Membership,
    pub(super) facts: Arc<Facts>,
    pub(super) store: Option<Arc<NodeStore>>,
    pub(super) checkpoints: Checkpoints,
    /// Why the node could not write checkpoints. The text is empty until the first attempt has ended. `None` once one has
    /// succeeded, and in a program without checkpoints.
    pub(super) checkpoint_error: Mutex<Option<String>>,
    /// Whether `store.url` is empty, so that the node's store is a file in its data directory.
    pub(super) has_default_store: bool,
    /// The driver that tries factories; `None` if modules are not checked.
    pub(super) driver: Option<mpsc::Sender<Order>>,
}

/// Something that this node has not shown it can do.
struct Shortcoming {
    reason: Unready,
    /// Whether another node does it.
    is_binding: bool,
}

impl Readiness {
    /// Holds the node back from the first poll, until it has passed all checks.
    pub(super) async fn run(self) {
        let tries = async {
            let factories = join_all(self.facts.supervisors().map(|supervisor| self.try_until_started(supervisor)));
            tokio::join!(factories, self.try_checkpoints());
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = self.hold_back() => {}
            () = tries => {}
        }
        *self.facts.unready.lock() = None;
        self.publish(None);
    }

    async fn hold_back(&self) {
        let began = Instant::now();
        let mut last_bound = began;
        let mut published = None;
        loop {
            let shortcomings = self.shortcomings();
            let worst = shortcomings.into_iter().min_by_key(|it| (!it.is_binding, it.reason.error.is_empty()));
            let Some(Shortcoming { reason, is_binding }) = worst else { return };
            if is_binding {
                last_bound = Instant::now();
            } else if last_bound.elapsed() >= EXCUSED_AFTER {
                return;
            }
            // A check that is merely in progress is not a problem yet.
            let is_problem = is_binding && (!reason.error.is_empty() || began.elapsed() >= EXCUSED_AFTER);
            let problem = is_problem.then(|| reason.clone());
            if problem != published {
                if let Some(Unready { module, error }) = &problem {
                    let what = module.as_ref().map_or("the store", ModuleName::as_str);
                    tracing::error!(
                        subject = what,
                        error,
                        "the node is not ready: it could not serve what other nodes serve"
                    );
                }
                self.publish(problem.clone());
                published = problem;
            }
            *self.facts.unready.lock() = Some(reason);
            sleep(POLL_INTERVAL).await;
        }
    }

    fn publish(&self, unready: Option<Unready>) {
        if let Err(error) = self.membership.update(|own| own.unready = unready) {
            tracing::warn!(%error, "can't publish by gossip why this node is not ready");
        }
    }

    fn shortcomings(&self) -> Vec<Shortcoming> {
        let state = self.view.log.current_state();
        let members = Arc::clone(&self.view.members.borrow());
        let Some(own) = state.nodes.get(&self.me.node).filter(|own| own.generation == self.me.generation) else {
            // The node has yet to apply its own registration.
            return vec![Shortcoming { reason: Unready::default(), is_binding: true }];
        };
        if state.nodes.iter().all(|(node, record)| *node == self.me.node || record.left) {
            return Vec::new();
        }
        let mut shortcomings = Vec::new();
        let mut needs_store = false;
        for supervisor in self.facts.supervisors().filter(|it| self.may_host(&state, it.module())) {
            let module = supervisor.module();
            needs_store |= own.modules.get(module).is_some_and(|declared| declared.uses_store);
            let starts = supervisor.starts();
            let error = if self.driver.is_some() && !starts.has_succeeded {
                Some(starts.failure.unwrap_or_default())
            } else if own.modules.get(module).is_some_and(|declared| declared.state == StateClass::Checkpointed) {
                self.checkpoint_error.lock().clone()
            } else {
                None
            };
            if let Some(error) = error {
                shortcomings.push(Shortcoming {
                    reason: Unready { module: Some(module.clone()), error },
                    is_binding: self.is_served_elsewhere(&state, &members, module),
                });
            }
        }
        if needs_store && let Some(error) = self.store_error(&state, own) {
            let is_binding = self.is_store_used_elsewhere(&state, &members);
            shortcomings.insert(0, Shortcoming { reason: Unready { module: None, error }, is_binding });
        }
        shortcomings
    }

    /// Returns whether the placement could give a module to this node. Pools do not count: they start on demand, since
    /// their instances are expensive.
    fn may_host(&self, state: &State, module: &ModuleName) -> bool {
        let Some(own) = state.nodes.get(&self.me.node) else { return false };
        let Some(declared) = own.modules.get(module) else { return false };
        let rules = state.spec().1.effective(module, declared, self.view.log.clock().now());
        matches!(rules.kind, Kind::Exclusive | Kind::Replicated(_))
            && rules.external.is_none()
            && rules.pin.is_none_or(|pin| pin.node == self.me.node)
            && missing_label(&rules.require, &own.labels).is_none()
            && own.labels.get(labels::DEDICATED).is_none_or(|only| only == module.as_str())
    }

    /// Returns why this node could not serve durable modules. The text is empty while its first commit is in progress.
    fn store_error(&self, state: &State, own: &Record) -> Option<String> {
        // Without a shared store, only one node hosts durable modules. `outpost status` reports that, and the others serve.
        if self.has_default_store && state.store.as_ref().is_some_and(KnownStore::is_sqlite) {
            return None;
        }
        if let Some(problem) = state.store_problem(own) {
            return Some(problem);
        }
        let store = self.store.as_ref()?;
        (!store.has_committed()).then(|| store.condition().borrow().outage.clone().unwrap_or_default())
    }

    fn is_store_used_elsewhere(&self, state: &State, members: &Members) -> bool {
        state.nodes.iter().any(|(node, record)| {
            let process = Incarnation { node: node.clone(), generation: record.generation };
            let has_store = record.store.is_some() && state.store_problem(record).is_none();
            has_store && !record.left && self.runs_elsewhere(members, &process)
        })
    }

    fn is_served_elsewhere(&self, state: &State, members: &Members, module: &ModuleName) -> bool {
        let mut parts = state.assignments.iter().filter(|(name, _)| name.module() == module.as_str());
        parts.any(|(_, assignment)| match &assignment.hosting {
            Hosting::Exclusive { from: Some(source), .. } => self.runs_elsewhere(members, &source.who),
            // An owner that has crashed still counts until its failover, which takes longer than `EXCUSED_AFTER`.
            Hosting::Exclusive { owner, active, .. } => *active && owner.node != self.me.node,
            _ => members.iter().any(|(node, member)| *node != self.me.node && member.alive && member.serves(module)),
        })
    }

    fn runs_elsewhere(&self, members: &Members, process: &Incarnation) -> bool {
        let member = members.get(&process.node);
        process.node != self.me.node && member.is_some_and(|it| it.alive && it.generation == process.generation)
    }

    /// Tries to write a checkpoint with exponential backoff, until that has succeeded.
    async fn try_checkpoints(&self) {
        if self.checkpoint_error.lock().is_none() {
            return;
        }
        let mut tries = 0;
        while let Err(error) = self.checkpoints.probe().await {
            *self.checkpoint_error.lock() = Some(format!("{error} (see `checkpoints.url` and `store.url`)"));
            tries += 1;
            sleep(BACKOFF.delay(tries)).await;
        }
        *self.checkpoint_error.lock() = None;
    }

    /// Tries the factory of a module with exponential backoff, until it has succeeded.
    async fn try_until_started(&self, supervisor: &Supervisor) {
        let Some(driver) = &self.driver else { return };
        let mut tries = 0;
        loop {
            tries += 1;
            sleep(BACKOFF.delay(tries)).await;
            if supervisor.starts().has_succeeded {
                return;
            }
            if self.may_host(&self.view.log.current_state(), supervisor.module()) {
                let (done, ended) = oneshot::channel();
                // The supervisor has the result. Both steps fail at once if the driver has stopped.
                let _ = driver.send(Order::TryFactory { module: supervisor.module().clone(), done }).await;
                let _ = ended.await;
            }
        }
    }
}
