//! Startup checks that keep a node unready until it is able to replace a running node (INV-17).
//!
//! During a rollout, the orchestrator stops the next old node as soon as a new one is ready. A new node usually hosts
//! few modules, so a mistake such as a wrong password would otherwise go unnoticed until the last old node was gone. To
//! catch this early, the node first writes to the store and runs each factory once.
//!
//! **Invariant:** a failed factory only blocks readiness if another running node serves its module. This ensures that
//! nodes still become ready on a first start, after a full cluster restart, and during a rollout that fixes a broken
//! module. The checks no longer apply once the node has been ready.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use outpost_call::supervision::Supervisor;
use outpost_cluster::{LeaderContact, Members, Membership, NotReadyReason, lease::recovery::rival};
use outpost_core::util::Backoff;
use outpost_placement::{Hosting, HostingKind, State, peer::Peer as _, scheduler::missing_label};
use outpost_proto::{
    id::{Incarnation, ModuleName},
    keys::labels,
};
use outpost_server::{ClusterHandle, NodeInfo, migration::DriverCommand};
use outpost_store::node_store::NodeStore;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Grace period before a failed check stops blocking readiness, measured from the last time another node was seen to
/// pass the check.
///
/// The delay gives gossip time to discover the running nodes, and allows for modules that temporarily have no owner.
const WAIVE_AFTER: Duration = Duration::from_secs(5);
/// Backoff before each trial run of a factory. Modules that are placed on this node start normally during the first
/// delay.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));

/// The readiness checks of a starting node.
pub(super) struct Readiness {
    pub(super) me: Incarnation,
    pub(super) view: ClusterHandle,
    pub(super) membership: Membership,
    pub(super) info: Arc<NodeInfo>,
    pub(super) store: Option<Arc<NodeStore>>,
    /// Channel for asking the driver to run a factory, or `None` if `health.check_modules` is disabled.
    pub(super) driver: Option<mpsc::Sender<DriverCommand>>,
}

/// A readiness check that has not passed yet.
struct PendingCheck {
    reason: NotReadyReason,
    /// Whether another node passes this check. If so, the check keeps this node from becoming ready.
    is_blocking: bool,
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
        let mut last_blocked = started;
        let mut published = None;
        loop {
            let pending_checks = self.pending_checks();
            // Prefer to report a blocking check, and among those, one that has already produced an error.
            let worst = pending_checks.into_iter().min_by_key(|it| (!it.is_blocking, it.reason.error.is_empty()));
            let Some(PendingCheck { reason, is_blocking }) = worst else { return };
            if is_blocking {
                last_blocked = Instant::now();
            } else if last_blocked.elapsed() >= WAIVE_AFTER {
                return;
            }
            // Don't report a check as a problem just because its first attempt is still running.
            let is_problem = is_blocking && (!reason.error.is_empty() || started.elapsed() >= WAIVE_AFTER);
            let problem = is_problem.then(|| reason.clone());
            if problem != published {
                if let Some(NotReadyReason { module, error }) = &problem {
                    let what = module.as_ref().map_or("the cluster", ModuleName::as_str);
                    tracing::error!(subject = what, error, "node is not ready because a startup check failed");
                }
                self.publish(problem.clone());
                published = problem;
            }
            *self.info.unready.lock() = Some(reason);
            sleep(POLL_INTERVAL).await;
        }
    }

    fn publish(&self, unready: Option<NotReadyReason>) {
        if let Err(error) = self.membership.update(|own| own.unready = unready) {
            tracing::warn!(%error, "failed to gossip readiness status");
        }
    }

    fn pending_checks(&self) -> Vec<PendingCheck> {
        let state = self.view.log.current_state();
        let members = Arc::clone(&self.view.members.borrow());
        let Some(own) = state.nodes.get(&self.me.node).filter(|own| own.generation == self.me.generation) else {
            // Our own registration has not been applied locally yet.
            return vec![PendingCheck { reason: NotReadyReason::default(), is_blocking: true }];
        };
        // Without other nodes, there is nothing for this node to replace, so no check can block readiness.
        if state.nodes.iter().all(|(node, record)| *node == self.me.node || record.left) {
            return Vec::new();
        }
        let mut pending_checks = Vec::new();
        let mut needs_store = false;
        for supervisor in self.info.supervisors().filter(|it| self.may_host(&state, it.module())) {
            let module = supervisor.module();
            needs_store |= own.modules.get(module).is_some_and(|declared| declared.uses_store);
            let starts = supervisor.starts();
            if self.driver.is_some() && !starts.has_succeeded {
                let error = starts.failure.unwrap_or_default();
                pending_checks.push(PendingCheck {
                    reason: NotReadyReason { module: Some(module.clone()), error },
                    is_blocking: self.is_served_elsewhere(&state, &members, module),
                });
            }
        }
        let store = self.store.as_ref().filter(|store| needs_store && !store.has_committed());
        let store_error = store.map(|store| match &store.condition().borrow().outage {
            Some(outage) => format!("it cannot write to the store: {outage}; check the database, its load and its URL"),
            None => String::new(),
        });
        if let Some(error) = self.cluster_error(&state, &members).or(store_error) {
            pending_checks
                .insert(0, PendingCheck { reason: NotReadyReason { module: None, error }, is_blocking: true });
        }
        pending_checks
    }

    /// Returns the reason why this node could not take over from the running nodes. It is an empty string while the node
    /// is still looking for them.
    fn cluster_error(&self, state: &State, members: &Members) -> Option<String> {
        let rival =
            rival(&self.view.me, &state.store.lineage, members).map(|(node, reason)| format!("{reason} (by {node})"));
        if let Some(reason) = state.store.abandoned.clone().or(rival) {
            return Some(format!("its database must not be used, because {reason}; check `store.url`"));
        }
        match self.contact() {
            LeaderContact::Searching => Some(String::new()),
            LeaderContact::CutOffFromMajority => Some("it cannot reach the other nodes".to_owned()),
            LeaderContact::Connected | LeaderContact::Silent | LeaderContact::CutOff => None,
        }
    }

    fn contact(&self) -> LeaderContact {
        self.view.log.leadership().borrow().contact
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
            && rules.pin.is_none_or(|pin| pin.node == self.me.node)
            && missing_label(&rules.require, &own.labels).is_none()
            && own.labels.get(labels::DEDICATED).is_none_or(|only| only == module.as_str())
    }

    fn is_served_elsewhere(&self, state: &State, members: &Members, module: &ModuleName) -> bool {
        let mut parts = state.assignments.iter().filter(|(name, _)| name.module() == module.as_str());
        parts.any(|(_, assignment)| match &assignment.hosting {
            Hosting::Exclusive { from: Some(source), .. } => self.runs_elsewhere(members, &source.process),
            // A crashed owner still counts, because failover takes longer than `WAIVE_AFTER`.
            Hosting::Exclusive { owner, active, .. } => *active && owner.node != self.me.node,
            // Without gossip, the log is the only evidence.
            Hosting::Replicated { hosts } if self.contact() == LeaderContact::CutOff => {
                hosts.iter().any(|host| *host != self.me.node)
            }
            _ => members.iter().any(|(node, member)| *node != self.me.node && member.alive && member.serves(module)),
        })
    }

    fn runs_elsewhere(&self, members: &Members, process: &Incarnation) -> bool {
        let member = members.get(&process.node);
        process.node != self.me.node && member.is_some_and(|it| it.alive && it.generation == process.generation)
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
            if self.may_host(&self.view.log.current_state(), supervisor.module()) {
                let (done, ended) = oneshot::channel();
                // The outcome is recorded by the supervisor. Both of these fail immediately if the driver has stopped.
                let _ = driver.send(DriverCommand::TryFactory { module: supervisor.module().clone(), done }).await;
                let _ = ended.await;
            }
        }
    }
}
