//! Checks that this node's program can read the state held by other versions in the cluster.
//!
//! ```text
//! current owner: live snapshot ═ Handoff.Sample ═▶ new node: restore into an empty state, then discard ─▶ ready
//! ```
//!
//! During a rolling update, a new node must become ready before an old node shuts down and hands over its state.
//! Discovering an incompatibility during that move would be too late, so a node running a different program first
//! restores a sample of each shard. When the node registers, the placement log records that it needs a state check,
//! which keeps the leader from moving state to it until the check has passed.
//!
//! **Invariant:** the check never modifies state or runs a factory.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use indexmap::IndexMap;
use outpost_cluster::{LeaderContact, Log, Members};
use outpost_core::{BoxError, machine::clock, util::Backoff};
use outpost_module::{
    StateFactory,
    state::chunks::SnapshotReader,
    supervision::{Problem, Supervisor},
};
use outpost_placement::{Command, Hosting, Override, State};
use outpost_proto::{
    cluster::v1::{SampleRequest, TransferResponse, handoff_client::HandoffClient, transfer_response::Step},
    id::{Incarnation, ModuleName, NodeId},
    text::with_causes,
};
use outpost_security::NodeTls;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tonic::{Status, Streaming, transport::Channel};

use super::{DriverDeps, ModuleRuntime, error::has_no_state, transfer::connect};

/// Delay before rechecking a shard that currently has no serving owner.
const RECHECK_DELAY: Duration = Duration::from_millis(100);
/// Backoff between attempts after a failed check.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// The state compatibility check that a node runs after joining the cluster.
#[derive(Debug)]
pub struct StateCheck {
    me: Incarnation,
    log: Log,
    trust: NodeTls,
    state: watch::Receiver<Arc<State>>,
    members: watch::Receiver<Arc<Members>>,
    checked_modules: Vec<CheckedModule>,
    /// Maximum size of a module's state, in bytes.
    max_state: u64,
    /// Timeout for reading one sample. Also limits how long to wait for unassigned shards to get an owner.
    limit: Duration,
}

/// A module whose state is transferred between nodes and therefore needs to be checked.
#[derive(Debug)]
struct CheckedModule {
    supervisor: Arc<Supervisor>,
    make_state: StateFactory,
}

/// Progress that is carried over from one round of checks to the next.
#[derive(Default)]
struct CheckProgress {
    /// Shards that have already passed the check.
    read: BTreeSet<ModuleName>,
    clients: IndexMap<NodeId, HandoffClient<Channel>>,
}

/// The outcome of checking one module, ordered from best to worst.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CheckOutcome {
    Readable,
    /// At least one shard currently has no owner to request a sample from.
    Undecided,
    Unreadable,
}

/// Error returned when this node cannot read a state sample.
///
/// The cause comes last because it can be arbitrarily long. `outpost status` truncates long messages, and the override
/// value, which operators have to copy exactly, must not be cut off.
#[derive(Debug, thiserror::Error)]
#[error(
    "state check against node `{node}` failed; to skip it, set `cluster.allow_incompatible = [{allowed_by}]`. Caused \
     by: {cause}"
)]
struct StateCheckError {
    node: NodeId,
    allowed_by: Override,
    cause: SampleError,
}

/// The underlying cause of a [`StateCheckError`].
#[derive(Debug, thiserror::Error)]
enum SampleError {
    #[error("failed to fetch state sample: {}", .0.message())]
    Unavailable(#[from] Status),
    #[error("reading the state sample timed out after {} (`cluster.move_timeout`)", humantime::format_duration(*.0))]
    Timeout(Duration),
    #[error("state exceeds the limit of {0} bytes (`cluster.max_state_size`)")]
    TooLarge(u64),
    #[error("state sample ended unexpectedly")]
    Truncated,
    #[error("{}", with_causes(.0.as_ref()))]
    Restore(BoxError),
    #[error("the module panicked while creating or restoring its state")]
    Panicked,
}

impl CheckedModule {
    /// Resolves the module's [`Problem::Unreadable`] report, if any.
    fn clear(&self) {
        self.supervisor.resolve_problem(Problem::Unreadable, self.supervisor.module());
    }
}

impl StateCheck {
    pub fn new(deps: &DriverDeps, modules: &BTreeMap<ModuleName, ModuleRuntime>, limit: Duration) -> Self {
        let mut checked_modules = Vec::new();
        for runtime in modules.values().filter(|runtime| runtime.class.travels()) {
            if let Some(make_state) = runtime.state.clone() {
                checked_modules.push(CheckedModule { supervisor: Arc::clone(&runtime.supervisor), make_state });
            }
        }
        Self {
            me: deps.me.clone(),
            log: deps.log.clone(),
            trust: deps.trust.clone(),
            state: deps.log.state(),
            members: deps.membership.members(),
            checked_modules,
            max_state: deps.max_state,
            limit,
        }
    }

    /// Runs the check if this node needs one, and returns once the placement log has recorded that it passed.
    pub async fn pass(mut self) {
        // Our own record is only up to date once the registration entry has been applied.
        let is_registered =
            |state: &Arc<State>| state.nodes.get(&self.me.node).is_some_and(|it| it.generation >= self.me.generation);
        if self.state.wait_for(is_registered).await.is_err() {
            return;
        }
        if !self.state.borrow().nodes.get(&self.me.node).is_some_and(|record| record.needs_state_check) {
            return;
        }
        self.read_all().await;
        // Only failures to commit are retried. A rejection means that a newer process has replaced this one.
        while let Err(error) = self.log.propose_own(Command::PassStateCheck(self.me.clone())).await {
            tracing::debug!(%error, "failed to commit state check result; retrying");
            sleep(BACKOFF.delay(1)).await;
        }
    }

    /// Samples the state of every module hosted by a different version of the program, and returns once all samples can
    /// be read.
    ///
    /// A module that fails the check is reported as [`Problem::Unreadable`] and retried, since its state may change or
    /// its owner may leave.
    async fn read_all(&self) {
        let mut undecided_since = Instant::now();
        let mut progress = CheckProgress::default();
        let mut failures = 0;
        loop {
            let mut worst = CheckOutcome::Readable;
            for checked in &self.checked_modules {
                worst = worst.max(self.round(checked, &mut progress).await);
            }
            match worst {
                CheckOutcome::Readable => break,
                // Give up eventually, so that a module that cannot start anywhere does not block the rollout of its
                // fix.
                CheckOutcome::Undecided if undecided_since.elapsed() >= self.limit => break,
                // On a platform without a network between containers, state is never transferred.
                CheckOutcome::Undecided if self.log.leadership().borrow().contact == LeaderContact::CutOff => break,
                CheckOutcome::Undecided => sleep(RECHECK_DELAY).await,
                CheckOutcome::Unreadable => {
                    failures += 1;
                    sleep(BACKOFF.delay(failures)).await;
                    undecided_since = Instant::now();
                }
            }
        }
        for checked in &self.checked_modules {
            checked.clear();
        }
    }

    /// Checks the module's remaining shards, stopping at the first failure.
    async fn round(&self, checked: &CheckedModule, progress: &mut CheckProgress) -> CheckOutcome {
        let module = checked.supervisor.module();
        let shards = shards_to_check(&self.state.borrow(), &self.me.node, module);
        let mut verdict = CheckOutcome::Readable;
        for shard in shards {
            if progress.read.contains(&shard) {
                continue;
            }
            match self.check_shard(checked, &shard, progress).await {
                Ok(true) => drop(progress.read.insert(shard)),
                Ok(false) => verdict = CheckOutcome::Undecided,
                Err(error) => {
                    // The connection may be what failed, so reconnect on the next attempt.
                    progress.clients.clear();
                    let text =
                        format!("node is not ready because its version cannot read the state of `{shard}`: {error}");
                    checked.supervisor.report_problem(Problem::Unreadable, module, &text);
                    return CheckOutcome::Unreadable;
                }
            }
        }
        if verdict == CheckOutcome::Readable {
            checked.clear();
        }
        verdict
    }

    /// Fetches and restores a sample of `shard`. Returns `false` if the shard currently has no owner.
    ///
    /// The check is skipped if the owner runs the same program or an override allows the incompatibility.
    async fn check_shard(
        &self,
        checked: &CheckedModule,
        shard: &ModuleName,
        progress: &mut CheckProgress,
    ) -> Result<bool, StateCheckError> {
        let state = Arc::clone(&self.state.borrow());
        let hosting = state.assignments.get(shard).map(|assignment| &assignment.hosting);
        let Some(Hosting::Exclusive { owner, active: true, from: None, .. }) = hosting else { return Ok(false) };
        let node = &owner.node;
        let member = self.members.borrow().get(node).cloned();
        let Some(member) = member.filter(|it| it.alive && it.generation == owner.generation) else {
            return Ok(false);
        };
        let Some((other, own)) = state.nodes.get(node).zip(state.nodes.get(&self.me.node)) else { return Ok(false) };
        let allowed_by = Override::for_state_check(checked.supervisor.module(), own, other);
        if *node == self.me.node || other.has_same_program_as(own) || own.overrides.contains(&allowed_by) {
            return Ok(true);
        }
        let sample = async {
            let mut client = match progress.clients.get(node) {
                Some(client) => client.clone(),
                None => connect(&self.trust, node, member.address).await?,
            };
            progress.clients.insert(node.clone(), client.clone());
            let request = SampleRequest {
                cluster: state.cluster.clone(),
                module: shard.to_string(),
                node: self.me.node.to_string(),
            };
            match client.sample(request).await {
                Ok(sample) => self.read(checked.make_state.clone(), sample.into_inner()).await.map(|()| true),
                // If the shard has moved, the next round asks its new owner. Otherwise, the module is stateless in the
                // owner's program and there is nothing to check.
                Err(status) if has_no_state(&status) => {
                    Ok(self.state.borrow().assignments.get(shard) == state.assignments.get(shard))
                }
                Err(status) => Err(status.into()),
            }
        };
        let tried = timeout(self.limit, sample).await.unwrap_or(Err(SampleError::Timeout(self.limit)));
        tried.map_err(|cause| StateCheckError { node: node.clone(), allowed_by, cause })
    }

    /// Restores a sample into an empty state, which is then discarded.
    async fn read(&self, make_state: StateFactory, mut sample: Streaming<TransferResponse>) -> Result<(), SampleError> {
        let (to, mut reader) = SnapshotReader::new();
        reader.is_sample = true;
        // The `JoinSet` aborts the task if this future is dropped.
        let mut reading = JoinSet::new();
        reading.spawn(async move { make_state.make().hooks.restore(&mut reader).await }.boxed());
        let mut bytes = 0;
        loop {
            match sample.message().await?.and_then(|response| response.step) {
                Some(Step::Begin(_)) => {}
                Some(Step::Chunk(chunk)) => {
                    bytes += chunk.len() as u64;
                    if bytes > self.max_state {
                        return Err(SampleError::TooLarge(self.max_state));
                    }
                    // The hook has stopped reading. If it failed, its error is returned below.
                    if to.send(Ok(chunk)).await.is_err() {
                        break;
                    }
                }
                Some(Step::End(_)) => break,
                _ => return Err(SampleError::Truncated),
            }
        }
        // Closing the channel signals the end of the snapshot to the hook.
        drop(to);
        match reading.join_next().await {
            Some(Ok(read)) => read.map_err(SampleError::Restore),
            _ => Err(SampleError::Panicked),
        }
    }
}

/// Returns the shards of `module` that need to be checked, or the module itself if it is not sharded.
///
/// The result is empty if no other program has the module, or if this node's labels prevent it from hosting the module.
/// Such a node must not receive a copy of the state.
fn shards_to_check(state: &State, me: &NodeId, module: &ModuleName) -> Vec<ModuleName> {
    let Some(own) = state.nodes.get(me) else { return Vec::new() };
    let Some(declared) = own.modules.get(module) else { return Vec::new() };
    let rules = state.spec().1.effective(module, declared, clock::wall());
    let may_host = rules.allow_labels(module, &own.labels);
    let mut others = state.nodes.iter().filter(|(node, record)| *node != me && !record.left);
    if !may_host || !others.any(|(_, other)| other.modules.contains_key(module) && !other.has_same_program_as(own)) {
        return Vec::new();
    }
    let inside = state.assignments.iter().filter(|(_, assignment)| assignment.address().is_none());
    inside.map(|(shard, _)| shard).filter(|shard| shard.module() == module.as_str()).cloned().collect()
}
