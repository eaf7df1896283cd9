//! Gets rid of a module that never gives its thread back. Nothing can end such a thread but the end of the process.
//!
//! ```text
//! fence the module ─▶ assign it to another node ─▶ drain this node ─▶ `Node::failed` returns
//! ```

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use outpost_placement::{AssignmentChange, Command, Hosting, State, scheduler};
use outpost_proto::id::{Incarnation, ModuleName, NodeId};
use tokio::{sync::watch, task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    consensus::{Leadership, view},
    membership::{Lifecycle, Members},
    server::View,
    supervision::Supervisor,
};

/// The pause between two looks at the placement.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The means to empty a node and end it.
#[derive(Clone)]
pub(super) struct Evacuation {
    pub(super) me: Incarnation,
    pub(super) view: View,
    /// Cancelled to make the node give away all that it can without a loss.
    pub(super) drain: CancellationToken,
    /// Gets the stuck module once the node is empty.
    pub(super) done: watch::Sender<Option<ModuleName>>,
}

impl Evacuation {
    /// Fences a stuck module and begins to empty the node, if another node can host the module. Returns whether the
    /// module is fenced.
    pub(super) fn begin(&self, supervisor: &Supervisor, jobs: &mut JoinSet<()>) -> bool {
        let module = supervisor.module();
        let instances = &supervisor.facts.host.instances;
        let has_leader = self.view.log.leadership().borrow().leader.is_some();
        if !instances.is_fenced() && has_leader && !self.successors(&self.view.log.current_state(), module).is_empty() {
            instances.fence();
            jobs.spawn(self.clone().run(module.clone()).boxed());
        }
        instances.is_fenced()
    }

    /// Returns the nodes that would get a module or its shards if this node had crashed, or that host them already.
    fn successors(&self, state: &State, module: &ModuleName) -> BTreeMap<ModuleName, Incarnation> {
        let View { members, versions, limits, .. } = &self.view;
        let members = Arc::clone(&members.borrow());
        let leases = self.view.heard(state);
        let facts =
            view::facts(state, state.spec().1, &members, &leases, versions, self.view.log.clock().now(), *limits);
        scheduler::successors(facts, &self.me, module)
    }

    async fn run(self, module: ModuleName) {
        loop {
            let state = self.view.log.current_state();
            // During a handover, the two nodes first settle between themselves who has the module.
            let owned = state.assignments.iter().filter(|(name, assignment)| {
                name.module() == module.as_str()
                    && matches!(&assignment.hosting, Hosting::Exclusive { owner, from: None, .. } if *owner == self.me)
            });
            let owned: Vec<_> = owned.collect();
            if owned.is_empty() {
                if !state.assignments.values().any(|assignment| assignment.names(&self.me.node)) {
                    break;
                }
                self.drain.cancel();
            }
            // The fence has made sure that this node no longer serves the module.
            let mut successors = self.successors(&state, &module);
            let commands = owned.into_iter().filter_map(|(name, assignment)| {
                let change = AssignmentChange::Assign(successors.remove(name)?);
                let why = format!("it is stuck on {}", self.me.node);
                Some(Command::Assignment { module: name.clone(), expect: assignment.version, change, why })
            });
            for command in Command::batched(commands.collect()) {
                if let Ok(Ok(index)) = self.view.log.propose_own(command).await {
                    self.view.log.tell_loss(index);
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        self.done.send_replace(Some(module));
    }
}

/// Acts on shared workers that are all stuck. No module can leave without them, so the process ends at once if it `may`
/// and other nodes can go on. `modules` names those that hold the workers.
pub(super) fn all_workers(view: &View, modules: &str, may: bool, reported: bool) {
    let by = if modules.is_empty() { "code outside of the modules' calls and tasks" } else { modules };
    let what = format!("all shared threads are stuck for longer than supervision.stuck_threshold, in {by}");
    let members = Arc::clone(&view.members.borrow());
    if may && others_go_on(&view.me, &members, &view.log.leadership().borrow()) {
        tracing::error!("{what}: the process ends, so that other nodes take over (cluster.abort_when_stuck)");
        std::process::abort();
    }
    if !reported {
        tracing::error!("{what}: the process goes on; such work needs a module with `threads`");
    }
}

/// Whether the cluster would go on if this node ended: another node serves, and most voters are other live nodes.
fn others_go_on(me: &NodeId, members: &Members, leadership: &Leadership) -> bool {
    let others: BTreeMap<_, _> = members.iter().filter(|(node, member)| *node != me && member.alive).collect();
    let serves = others.values().any(|member| member.lifecycle == Lifecycle::Ready);
    let votes = leadership.voters.values().filter(|node| others.contains_key(node)).count();
    serves && votes > leadership.voters.len() / 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Member;

    #[test]
    fn cluster_goes_on_if_other_live_voters_are_a_majority() {
        let names = ["a", "b", "c"].map(|name| NodeId::parse(name).unwrap());
        let go_on = |there: &[&str], voters: &[&str]| {
            let member = |name: &NodeId| Member {
                alive: there.contains(&name.as_str()),
                lifecycle: Lifecycle::Ready,
                ..Member::new(1, "127.0.0.1:1".parse().unwrap())
            };
            let members = names.iter().map(|name| (name.clone(), Arc::new(member(name)))).collect();
            let voters = names.iter().filter(|name| voters.contains(&name.as_str())).cloned();
            let voters = (1..).zip(voters).collect();
            let mut leadership = Leadership::default();
            leadership.voters = voters;
            others_go_on(&names[0], &members, &leadership)
        };
        assert!(!go_on(&["a"], &["a"]), "nobody else is there");
        assert!(!go_on(&["a", "b"], &["a"]), "the log would be gone");
        assert!(!go_on(&["a", "b"], &["a", "b", "c"]), "one of three has no majority");
        assert!(go_on(&["a", "b", "c"], &["a", "b", "c"]));
    }
}
