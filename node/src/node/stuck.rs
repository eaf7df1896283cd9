//! Recovery from a module that blocks its thread indefinitely.
//!
//! A blocked thread can only be reclaimed by exiting the process, so the node is evacuated first:
//!
//! ```text
//! fence the module ─▶ assign it to another node ─▶ drain this node ─▶ `Node::failed` returns
//! ```

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use outpost_cluster::{Lifecycle, view};
use outpost_module::supervision::Supervisor;
use outpost_placement::{AssignmentChange, Command, Hosting, State, scheduler};
use outpost_proto::id::{Incarnation, ModuleName};
use outpost_server::ClusterHandle;
use tokio::{sync::watch, task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

/// Interval at which the placement is polled during an evacuation.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Moves all modules off a node so that it can exit.
#[derive(Clone)]
pub(super) struct Evacuation {
    pub(super) me: Incarnation,
    pub(super) view: ClusterHandle,
    /// Cancelled to drain every module that can be moved without losing state.
    pub(super) drain: CancellationToken,
    /// Receives the name of the stuck module once the node is empty.
    pub(super) done: watch::Sender<Option<ModuleName>>,
}

impl Evacuation {
    /// Fences a stuck module and starts evacuating the node, provided that another node can host the module.
    ///
    /// Returns `true` if the module is now fenced.
    pub(super) fn begin(&self, supervisor: &Supervisor, jobs: &mut JoinSet<()>) -> bool {
        let module = supervisor.module();
        let instances = &supervisor.info.host.instances;
        let has_leader = self.view.log.leadership().borrow().leader.is_some();
        if !instances.is_fenced() && has_leader && !self.successors(&self.view.log.current_state(), module).is_empty() {
            instances.fence();
            jobs.spawn(self.clone().run(module.clone()).boxed());
        }
        instances.is_fenced()
    }

    /// Returns the nodes that would host `module` or its shards if this node crashed, including current hosts.
    fn successors(&self, state: &State, module: &ModuleName) -> BTreeMap<ModuleName, Incarnation> {
        let ClusterHandle { members, versions, limits, .. } = &self.view;
        let members = Arc::clone(&members.borrow());
        let leases = self.view.log.lease_view(state);
        let info = view::scheduling_info(
            state,
            state.spec().1,
            &members,
            &leases,
            versions,
            self.view.log.clock().now(),
            *limits,
        );
        scheduler::successors(info, &self.me, module)
    }

    async fn run(self, module: ModuleName) {
        loop {
            let state = self.view.log.current_state();
            // Skip assignments that are in the middle of a handover, because the two nodes involved must resolve
            // ownership first.
            let owned = state.assignments.iter().filter(|(name, assignment)| {
                name.module() == module.as_str()
                    && matches!(&assignment.hosting, Hosting::Exclusive { owner, from: None, .. } if *owner == self.me)
            });
            let owned: Vec<_> = owned.collect();
            if owned.is_empty() {
                if !state.assignments.values().any(|assignment| assignment.names(&self.me.node)) {
                    break;
                }
                // The stuck module has been reassigned, so move the remaining modules off this node.
                self.drain.cancel();
            }
            // Reassigning is safe because the fence guarantees that we no longer serve the module.
            let mut successors = self.successors(&state, &module);
            let commands = owned.into_iter().filter_map(|(name, assignment)| {
                let change = AssignmentChange::Assign(successors.remove(name)?);
                let reason = format!("the module is stuck on {}", self.me.node);
                Some(Command::Assignment { module: name.clone(), expect: assignment.version, change, reason })
            });
            for command in Command::batched(commands.collect()) {
                // A command that fails or is rejected will be proposed again in the next iteration.
                if let Ok(Ok(index)) = self.view.log.propose_own(command).await {
                    self.view.log.log_state_loss(index);
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        self.done.send_replace(Some(module));
    }
}

/// Handles the case where all shared workers are stuck.
///
/// Modules cannot be handed over without a worker, so this aborts the process if `may_abort` is set and another node is
/// ready to take over. `modules` lists the modules that are blocking the workers.
pub(super) fn handle_blocked_workers(view: &ClusterHandle, modules: &str, may_abort: bool, reported: bool) {
    let by = if modules.is_empty() { "code outside of any module call or task" } else { modules };
    let what = format!("all shared threads have been blocked in {by} for longer than `supervision.stuck_threshold`");
    let members = Arc::clone(&view.members.borrow());
    let mut others = members.iter().filter(|(node, member)| **node != view.me && member.alive);
    if may_abort && others.any(|(_, member)| member.lifecycle == Lifecycle::Ready) {
        tracing::error!("{what}; aborting so that other nodes can take over (`cluster.abort_when_stuck`)");
        std::process::abort();
    }
    // The monitor calls this function on every sample, so only log when the workers first become stuck.
    if !reported {
        tracing::error!("{what}; move blocking work to a module with dedicated `threads`");
    }
}
