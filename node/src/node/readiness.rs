//! Startup checks that keep a node unready until it is able to replace a running node (INV-17).
//!
//! During a rollout, the orchestrator stops the next old node as soon as a new one is ready. A new node usually hosts
//! few modules, so a mistake such as a wrong password would otherwise go unnoticed until the last old node was gone. To
//! catch this early, the node first writes to the store and runs each factory once.
//!
//! The checks only apply until the node is ready for the first time, and has registered.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use outpost_cluster::{LeaderContact, Members, Membership, NotReadyReason, lease::recovery::rival};
use outpost_core::util::Backoff;
use outpost_module::supervision::Supervisor;
use outpost_placement::{HostingKind, State};
use outpost_proto::id::{Incarnation, ModuleName, NodeId};
use outpost_server::{ClusterHandle, NodeInfo, moves::DriverCommand};
use outpost_store::node_store::NodeStore;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep},
};

use super::cluster::late_registration::Writer;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time after which a check is reported as a problem, even though its first attempt is still running.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// Backoff before each trial run of a factory. Modules that are placed on this node start normally during the first
/// delay.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));

/// The readiness checks of a starting node.
pub(super) struct Readiness {
    pub(super) me: Incarnation,
    pub(super) view: ClusterHandle,
    pub(super) placement: watch::Receiver<Arc<State>>,
    /// Set if the node has started on a read-only database.
    pub(super) writer: Option<watch::Receiver<Writer>>,
    pub(super) membership: Membership,
    pub(super) info: Arc<NodeInfo>,
    pub(super) store: Option<Arc<NodeStore>>,
    /// Channel for asking the driver to run a factory, or `None` if `health.check_modules` is disabled.
    pub(super) driver: Option<mpsc::Sender<DriverCommand>>,
}

impl Readiness {
    /// Runs the checks. Once the future is first polled, the node is reported as not ready until all of them have
    /// passed.
    pub(super) async fn run(self) {
        let attempts = async {
            join_all(self.info.supervisors().map(|supervisor| self.try_until_started(supervisor))).await;
            // Never complete, so that only `wait_for_checks` decides when the node is ready.
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = self.wait_for_checks() => {}
            () = attempts => {}
        }
        *self.info.unready.lock() = None;
        self.publish(None);
    }

    async fn wait_for_checks(&self) {
        let started = Instant::now();
        let mut published = None;
        let mut was_ready = false;
        loop {
            // Prefer to report a check that has already produced an error.
            let reason = self.pending_checks().into_iter().min_by_key(|it| it.error.is_empty());
            if self.is_registered() && (was_ready || reason.is_none()) {
                return;
            }
            was_ready = reason.is_none();
            let problem = reason.clone().filter(|it| !it.error.is_empty() || started.elapsed() >= REPORT_AFTER);
            if problem != published {
                if let Some(NotReadyReason { module, error }) = &problem {
                    let what = module.as_ref().map_or("the cluster", ModuleName::as_str);
                    tracing::error!(subject = what, error, "node is not ready because a startup check failed");
                }
                self.publish(problem.clone());
                published = problem;
            }
            *self.info.unready.lock() = reason;
            sleep(POLL_INTERVAL).await;
        }
    }

    fn is_registered(&self) -> bool {
        self.view.log.current_state().incarnation(&self.me.node).as_ref() == Some(&self.me)
    }

    fn publish(&self, unready: Option<NotReadyReason>) {
        if let Err(error) = self.membership.update(|own| own.unready = unready) {
            tracing::warn!(%error, "failed to gossip readiness status");
        }
    }

    /// Returns the checks that have not passed yet.
    fn pending_checks(&self) -> Vec<NotReadyReason> {
        let state = Arc::clone(&self.placement.borrow());
        let members = Arc::clone(&self.view.members.borrow());
        let Some(own) = state.nodes.get(&self.me.node).filter(|own| own.generation == self.me.generation) else {
            // Our own registration has not been applied locally yet.
            return vec![NotReadyReason::default()];
        };
        let mut pending_checks = Vec::new();
        let mut needs_store = false;
        for supervisor in self.info.supervisors().filter(|it| self.may_host(&state, it.module())) {
            let module = supervisor.module();
            needs_store |= own.modules.get(module).is_some_and(|declared| declared.uses_store);
            let starts = supervisor.starts();
            if self.driver.is_some() && !starts.has_succeeded {
                let error = starts.failure.unwrap_or_default();
                pending_checks.push(NotReadyReason { module: Some(module.clone()), error });
            }
        }
        // A node without peers has nothing to replace.
        if state.nodes.iter().all(|(node, record)| *node == self.me.node || record.left) {
            return pending_checks;
        }
        if let Some(writer) = &self.writer
            && !self.is_registered()
        {
            let error = self.read_only_error(&state, &members, writer.borrow().clone());
            pending_checks.extend(error.map(|error| NotReadyReason { module: None, error }));
            return pending_checks;
        }
        let store = self.store.as_ref().filter(|store| needs_store && !store.has_committed());
        let store_error = store.map(|store| match &store.condition().borrow().outage {
            Some(outage) => format!("it cannot write to the store: {outage}; check the database, its load and its URL"),
            None => String::new(),
        });
        if let Some(error) = self.cluster_error(&state, &members).or(store_error) {
            pending_checks.insert(0, NotReadyReason { module: None, error });
        }
        pending_checks
    }

    /// Like [`Readiness::cluster_error`], but for a node that cannot register. It may only replace nodes that cannot write
    /// either.
    fn read_only_error(&self, state: &State, members: &Members, writer: Writer) -> Option<String> {
        let has_lease =
            |node: &NodeId| members.get(node).is_some_and(|it| (it.alive || it.is_new) && it.lease.is_held());
        let node = match writer {
            Writer::Unknown => return Some(String::new()),
            Writer::Node(node) => node,
            // A replica that has fallen behind shows no renewals.
            Writer::Nobody => state.incarnations().map(|it| it.node).find(|it| *it != self.me.node && has_lease(it))?,
        };
        Some(format!(
            "its database is read-only, although node `{node}` can write; check that `store.url` leads to the primary"
        ))
    }

    /// Returns the reason why this node could not take over from the running nodes. It is an empty string while the node
    /// is still looking for them.
    fn cluster_error(&self, state: &State, members: &Members) -> Option<String> {
        let rival =
            rival(&self.view.me, &state.store.lineage, members).map(|(node, reason)| format!("{reason} (by {node})"));
        if let Some(reason) = state.store.abandoned.clone().or(rival) {
            return Some(format!("its database must not be used, because {reason}; check `store.url`"));
        }
        match self.view.log.leadership().borrow().contact {
            LeaderContact::Searching => Some(String::new()),
            LeaderContact::CutOffFromMajority => Some("it cannot reach the other nodes".to_owned()),
            LeaderContact::Connected | LeaderContact::Silent | LeaderContact::CutOff => None,
        }
    }

    /// Returns `true` if `module` could be placed on this node.
    ///
    /// Pools are excluded because their instances are expensive and only start on demand.
    fn may_host(&self, state: &State, module: &ModuleName) -> bool {
        let Some(own) = state.nodes.get(&self.me.node) else { return false };
        let Some(declared) = own.modules.get(module) else { return false };
        let rules = state.spec().1.effective(module, declared, self.view.log.clock().now());
        matches!(rules.kind, HostingKind::Exclusive | HostingKind::Replicated(_))
            && rules.external.is_none()
            && rules.allow(module, &self.me.node, &own.labels)
    }

    /// Runs a module's factory, retrying with exponential backoff until it succeeds.
    async fn try_until_started(&self, supervisor: &Supervisor) {
        let Some(driver) = &self.driver else { return };
        let mut attempts = 0;
        loop {
            attempts += 1;
            sleep(BACKOFF.delay(attempts)).await;
            if supervisor.starts().has_succeeded {
                return;
            }
            let state = Arc::clone(&self.placement.borrow());
            if self.may_host(&state, supervisor.module()) {
                let (done, ended) = oneshot::channel();
                // The outcome is recorded by the supervisor. Both of these fail immediately if the driver has stopped.
                let _ = driver.send(DriverCommand::TryFactory { module: supervisor.module().clone(), done }).await;
                let _ = ended.await;
            }
        }
    }
}
