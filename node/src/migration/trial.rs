//! Tries whether this node's program can read the state that the other programs in its cluster have.
//!
//! ```text
//! old owner: snapshot, while it serves ═ Handoff.Sample ═▶ new node: restore into an empty state, and drop it ─▶ ready
//! ```
//! In a rolling update, a new node must be ready before any old node stops and hands state to it. A refused move would come
//! too late. So a node whose program differs reads a sample of each shard first. The log puts it on trial when it registers,
//! so the leader keeps states away from it from the start.
//!
//! **Invariant:** a trial changes no state, and runs no factory.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use outpost_placement::{Command, Override, State, scheduler::missing_label};
use outpost_proto::{
    cluster::v1::{SampleRequest, TransferResponse, handoff_client::HandoffClient, transfer_response::Step},
    id::{Incarnation, ModuleName, NodeId},
    keys::labels,
    text::with_causes,
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tonic::{Status, Streaming, transport::Channel};

use super::{Deps, Runnable, error::has_no_state, transfer::connect};
use crate::{
    BoxError,
    consensus::Log,
    machine::clock,
    membership::Members,
    module::StateMaker,
    security::NodeTls,
    state::snapshot::SnapshotReader,
    supervision::{Problem, Supervisor},
    util::Backoff,
};

/// The pause before a shard is looked at again that no node serves just now.
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// The backoff after a failed trial.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// The trial of one node.
#[derive(Debug)]
pub(crate) struct Trial {
    me: Incarnation,
    log: Log,
    trust: NodeTls,
    state: watch::Receiver<Arc<State>>,
    members: watch::Receiver<Arc<Members>>,
    subjects: Vec<Subject>,
    /// The most bytes that a state may have.
    max_state: u64,
    /// The time limit for one sample, and for shards that nobody serves to find an owner.
    limit: Duration,
}

/// A module whose state moves between nodes.
#[derive(Debug)]
struct Subject {
    supervisor: Arc<Supervisor>,
    make_state: StateMaker,
}

/// The facts that a trial remembers between two rounds.
#[derive(Default)]
struct Progress {
    /// The shards whose state was read.
    read: BTreeSet<ModuleName>,
    clients: BTreeMap<NodeId, HandoffClient<Channel>>,
}

/// The result of a round for one module, the best first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Readable,
    /// A shard has no owner to ask just now.
    Undecided,
    Unreadable,
}

/// A sample that this node could not read. The cause comes last, since it may be longer than what `outpost status` shows.
#[derive(Debug, thiserror::Error)]
#[error("on {node} (to go ahead: `cluster.allow_incompatible = [{allowed_by}]`): {cause}")]
struct TrialError {
    node: NodeId,
    allowed_by: Override,
    cause: SampleError,
}

/// The reasons why a sample can't be read.
#[derive(Debug, thiserror::Error)]
enum SampleError {
    #[error("that node gives no sample: {}", .0.message())]
    Unavailable(#[from] Status),
    #[error("that takes more than {} (cluster.move_timeout)", humantime::format_duration(*.0))]
    Timeout(Duration),
    #[error("it has more than {0} bytes (cluster.max_state_size)")]
    TooLarge(u64),
    #[error("its sample has ended in the middle")]
    Truncated,
    #[error("{}", with_causes(.0.as_ref()))]
    Restore(BoxError),
    #[error("the module panicked while it made its state")]
    Panicked,
}

impl Subject {
    /// Ends the report that the state can't be read.
    fn clear(&self) {
        self.supervisor.problem_ends(Problem::Unreadable, self.supervisor.module());
    }
}

impl Trial {
    pub(crate) fn new(deps: &Deps, modules: &BTreeMap<ModuleName, Runnable>, limit: Duration) -> Self {
        let mut subjects = Vec::new();
        for runnable in modules.values().filter(|runnable| runnable.class.travels()) {
            if let Some(make_state) = runnable.state.clone() {
                subjects.push(Subject { supervisor: Arc::clone(&runnable.supervisor), make_state });
            }
        }
        Self {
            me: deps.me.clone(),
            log: deps.log.clone(),
            trust: deps.trust.clone(),
            state: deps.log.state(),
            members: deps.membership.members(),
            subjects,
            max_state: deps.max_state,
            limit,
        }
    }

    /// Returns once the log no longer has this node on trial.
    pub(crate) async fn pass(mut self, joined_at: u64) {
        if self.state.wait_for(|state| state.index >= joined_at).await.is_err() {
            return;
        }
        if !self.state.borrow().nodes.get(&self.me.node).is_some_and(|record| record.is_on_trial) {
            return;
        }
        self.read_all().await;
        // A refusal means that a later process has replaced this one.
        while let Err(error) = self.log.propose_own(Command::PassTrial(self.me.clone())).await {
            tracing::debug!(%error, "the placement log did not take the end of the trial");
            sleep(BACKOFF.delay(1)).await;
        }
    }

    /// Returns once this node has read each state that another program has. Until then, each module that fails has the
    /// problem [`Problem::Unreadable`], and is tried again: the state may change, and its owner may go.
    async fn read_all(&self) {
        let mut undecided_since = Instant::now();
        let mut progress = Progress::default();
        let mut failures = 0;
        loop {
            let mut worst = Verdict::Readable;
            for subject in &self.subjects {
                worst = worst.max(self.round(subject, &mut progress).await);
            }
            match worst {
                Verdict::Readable => break,
                // A module that no version can start must not hold up the version that mends it.
                Verdict::Undecided if undecided_since.elapsed() >= self.limit => break,
                Verdict::Undecided => sleep(LOOK_AGAIN).await,
                Verdict::Unreadable => {
                    failures += 1;
                    sleep(BACKOFF.delay(failures)).await;
                    undecided_since = Instant::now();
                }
            }
        }
        for subject in &self.subjects {
            subject.clear();
        }
    }

    /// Tries the shards of a module that were not read yet, up to the first one that fails.
    async fn round(&self, subject: &Subject, progress: &mut Progress) -> Verdict {
        let module = subject.supervisor.module();
        let shards = shards_to_try(&self.state.borrow(), &self.me.node, module);
        let mut verdict = Verdict::Readable;
        for shard in shards {
            if progress.read.contains(&shard) {
                continue;
            }
            match self.try_shard(subject, &shard, progress).await {
                Ok(true) => drop(progress.read.insert(shard)),
                Ok(false) => verdict = Verdict::Undecided,
                Err(error) => {
                    progress.clients.clear();
                    let text =
                        format!("the node is not ready, since its version can't read the state of {shard} {error}");
                    subject.supervisor.problem_begins(Problem::Unreadable, module, &text);
                    return Verdict::Unreadable;
                }
            }
        }
        if verdict == Verdict::Readable {
            subject.clear();
        }
        verdict
    }

    /// Reads a sample of a shard, unless this node's own program serves it, or an override skips it. Returns `false` if
    /// there is no owner to ask.
    async fn try_shard(
        &self,
        subject: &Subject,
        shard: &ModuleName,
        progress: &mut Progress,
    ) -> Result<bool, TrialError> {
        let state = Arc::clone(&self.state.borrow());
        let Some(owner) = state.assignments.get(shard).filter(|it| it.is_settled()).and_then(|it| it.last_owner())
        else {
            return Ok(false);
        };
        let node = &owner.who.node;
        let member = self.members.borrow().get(node).cloned();
        let Some(member) = member.filter(|it| it.alive && it.generation == owner.who.generation) else {
            return Ok(false);
        };
        let Some((other, own)) = state.nodes.get(node).zip(state.nodes.get(&self.me.node)) else { return Ok(false) };
        let allowed_by = Override::of_trial(subject.supervisor.module(), own, other);
        if *node == self.me.node || other.has_program_of(own) || own.overrides.contains(&allowed_by) {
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
                Ok(sample) => self.read(subject.make_state.clone(), sample.into_inner()).await.map(|()| true),
                // If the shard has moved meanwhile, its new owner is asked. If not, it has no state in that program.
                Err(status) if has_no_state(&status) => {
                    Ok(self.state.borrow().assignments.get(shard) == state.assignments.get(shard))
                }
                Err(status) => Err(status.into()),
            }
        };
        let tried = timeout(self.limit, sample).await.unwrap_or(Err(SampleError::Timeout(self.limit)));
        tried.map_err(|cause| TrialError { node: node.clone(), allowed_by, cause })
    }

    /// Lets an empty state read a sample.
    async fn read(&self, make_state: StateMaker, mut sample: Streaming<TransferResponse>) -> Result<(), SampleError> {
        let (to, mut reader) = SnapshotReader::new();
        reader.is_sample = true;
        // The task ends with this future.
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
                    // The module has failed, and its error is returned below.
                    if to.send(Ok(chunk)).await.is_err() {
                        break;
                    }
                }
                Some(Step::End(_)) => break,
                _ => return Err(SampleError::Truncated),
            }
        }
        drop(to);
        match reading.join_next().await {
            Some(Ok(read)) => read.map_err(SampleError::Restore),
            _ => Err(SampleError::Panicked),
        }
    }
}

/// Returns the shards of a module, or the module itself. Returns none if no other program has the module, or if the node's
/// labels keep the module away: such a node gets no copy of the state.
fn shards_to_try(state: &State, me: &NodeId, module: &ModuleName) -> Vec<ModuleName> {
    let Some(own) = state.nodes.get(me) else { return Vec::new() };
    let Some(declared) = own.modules.get(module) else { return Vec::new() };
    let rules = state.spec().1.effective(module, declared, clock::wall());
    let may_host = missing_label(&rules.require, &own.labels).is_none()
        && own.labels.get(labels::DEDICATED).is_none_or(|only| only == module.as_str());
    let mut others = state.nodes.iter().filter(|(node, record)| *node != me && !record.left);
    if !may_host || !others.any(|(_, other)| other.modules.contains_key(module) && !other.has_program_of(own)) {
        return Vec::new();
    }
    let inside = state.assignments.iter().filter(|(_, assignment)| assignment.address().is_none());
    inside.map(|(shard, _)| shard).filter(|shard| shard.module() == module.as_str()).cloned().collect()
}
