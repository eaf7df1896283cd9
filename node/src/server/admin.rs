//! Serves the operator's API, `outpost.admin.v1.Admin`, on its own listener: for this machine, or for holders of a
//! certificate.
//!
//! Every node answers from what it knows, and forwards changes to the leader. A request is checked here, against the
//! same facts that the leader plans with. The log then accepts the change only if nobody was faster.

mod causes;
mod entities;
pub(crate) mod error;
mod external;
pub(crate) mod guard;
mod render;
mod replicas;
mod shards;
mod summary;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use outpost_placement::{
    Assignment, AssignmentChange, Claim, Command, Count, Document, Format, Hosting, JobChange, Kind, KindName,
    ModuleDeclaration, Move, MoveCause, Notice, OperatorRequest, Pin, Proposal, Rejection, Spec, State, StateClass,
    document, scheduler,
};
use outpost_proto::{
    admin::v1::{
        self as proto, AbortMoveRequest, AdoptRequest, AdoptStoreRequest, ApplyRequest, AuditRequest, AuditResponse,
        ChangeDeliveriesRequest, ChangeDeliveriesResponse, Changed, CordonRequest, DeliveriesRequest,
        DeliveriesResponse, DeliveryFilter, DescribeRequest, DescribeResponse, DrainRequest, EntitiesRequest,
        EntitiesResponse, EventsRequest, ExplainRequest, ExplainResponse, HistoryRequest, HistoryResponse, MoveRequest,
        PinRequest, PlanRequest, PlanResponse, PutEntitiesRequest, PutEntitiesResponse, RemoveNodeRequest,
        RollbackRequest, RunJobRequest, ScaleRequest, SetVotersRequest, SplitRequest, SplitResponse, TopRequest,
        TopResponse, TrafficRequest, TrafficResponse, TreeRequest, TreeResponse, UnpinRequest, WatchRequest,
        admin_server::{Admin, AdminServer},
        change_deliveries_request::Action,
    },
    external::TARGET,
    id::{Incarnation, ModuleName, NodeId, Timestamp},
    shard::abbreviate,
};
use tokio::time::sleep;
use tonic::{Request, Response, Status};

use super::{
    reports,
    view::{Facts, View},
};
use crate::{
    consensus::{LeaseView, ProposeError, view},
    link::external::Externals,
    security::{Operator, OperatorDenial},
};
use entities::RecentImports;
use error::{AbortError, AdminError, MoveError};

/// Minimum time between two views of the cluster in a stream.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of names that an error suggests or lists.
const NAMED: usize = 20;
/// Maximum length of a reason and of an operator's name, in bytes: every node keeps both.
const MAX_TEXT: usize = 1024;

pub(crate) fn server(facts: Arc<Facts>, view: View, externals: Arc<Externals>) -> AdminServer<impl Admin> {
    AdminServer::new(Operators { facts, view, externals, imports: RecentImports::default() })
}

/// Returns the cluster as operators see it.
pub(crate) fn seen(view: &View) -> proto::Cluster {
    let state = Arc::clone(&view.log.state().borrow());
    let members = Arc::clone(&view.members.borrow());
    let leadership = view.log.leadership().borrow().clone();
    render::cluster(view, &state, &members, &leadership)
}

struct Operators {
    facts: Arc<Facts>,
    view: View,
    externals: Arc<Externals>,
    imports: RecentImports,
}

/// The action that fulfills a request to move a module.
enum MoveStep {
    /// The module is already there.
    Stay,
    /// The module is already on its way there.
    Follow { move_id: u64 },
    /// The command begins the move.
    Propose(Box<Command>),
    /// The module is replicated. `expect` is the version of its assignment.
    MakeExclusive { expect: u64 },
}

type ResponseStream<T> = stream::BoxStream<'static, Result<T, Status>>;

impl Operators {
    fn state(&self) -> Arc<State> {
        Arc::clone(&self.view.log.state().borrow())
    }

    fn now(&self) -> Timestamp {
        self.view.log.clock().now()
    }

    /// Runs `look` on the facts that the scheduler plans with. `spec` may differ from the one in force.
    fn with_facts<T>(&self, state: &State, spec: &Spec, look: impl FnOnce(&scheduler::Facts<'_>) -> T) -> T {
        let members = Arc::clone(&self.view.members.borrow());
        let heard = self.view.heard(state).for_operators(state, &members, &self.view.me);
        let heard = LeaseView { applied_by_all: state.index, ..heard };
        look(&view::facts(state, spec, &members, &heard, &self.view.versions, self.now(), self.view.limits))
    }

    /// Proposes a command. `by` is the name that the tool claims. It counts only if the operator has not proved a name.
    async fn propose(&self, asker: &Operator, by: String, command: Command) -> Result<u64, AdminError> {
        let (kind, text) = told(&command);
        self.record(asker, kind, text, Proposal::new(self.now(), by, command)).await
    }

    /// Proposes a command, and answers with its index in the log.
    async fn carry_out(&self, asker: &Operator, by: String, command: Command) -> Result<Response<Changed>, Status> {
        Ok(self.changed(self.propose(asker, by, command).await?))
    }

    /// Makes a proposal in an operator's name, with an entry of this kind and text in the audit log.
    async fn record(&self, asker: &Operator, kind: &str, text: String, proposal: Proposal) -> Result<u64, AdminError> {
        let by = match &asker.name {
            Some(name) => name.clone(),
            None if proposal.by.is_empty() => format!("operator at {}", self.view.me),
            None => proposal.by.clone(),
        };
        let asked = OperatorRequest {
            id: rand::random(),
            node: self.view.me.to_string(),
            from: asker.from.clone(),
            kind: kind.to_owned(),
            text,
        };
        for (what, text) in [("who asks", &by), ("the reason", &asked.text)] {
            if text.len() > MAX_TEXT {
                return Err(AdminError::TooLong { what, bytes: text.len() });
            }
        }
        Ok(self.view.log.propose(Proposal { asked: Some(asked), by, ..proposal }).await??)
    }

    /// Adds a notice about an operator's request to the log, and to the audit log.
    async fn announce(&self, asker: &Operator, by: String, notice: Notice) -> Result<u64, AdminError> {
        let Notice { kind, text, .. } = notice.clone();
        self.record(asker, &kind, text, Proposal { by, ..Proposal::of_notice(self.now(), &self.view.me, notice) }).await
    }

    fn module<'a>(&self, state: &'a State, name: &str) -> Result<(ModuleName, &'a ModuleDeclaration), AdminError> {
        if let Some(shard) = ModuleName::parse_shard(name).ok().filter(|name| state.shards.has(name)) {
            return Err(AdminError::NotForShard(shard));
        }
        let declared = state.declared();
        let found = ModuleName::parse(name).ok().and_then(|name| Some((name.clone(), *declared.get(&name)?)));
        found.ok_or_else(|| {
            let known = declared.keys().take(NAMED).map(ToString::to_string).collect();
            AdminError::NoModule { name: name.to_owned(), known }
        })
    }

    /// Finds a module that the operator may change.
    fn module_for(&self, asker: &Operator, state: &State, name: &str) -> Result<ModuleName, AdminError> {
        let (module, _) = self.module(state, name)?;
        asker.may_change(&module)?;
        Ok(module)
    }

    /// Finds a module, or one of its shards.
    fn shard<'a>(&self, state: &'a State, name: &str) -> Result<(ModuleName, &'a ModuleDeclaration), AdminError> {
        let Some((module, _)) = name.split_once('/') else { return self.module(state, name) };
        let (_, declared) = self.module(state, module)?;
        let shards = state.shards.of(module);
        let found =
            shards.iter().find(|(shard, _)| shard.as_str() == name).map(|(shard, _)| ((*shard).clone(), declared));
        found.ok_or_else(|| {
            let known = if shards.is_empty() {
                "no shards".to_owned()
            } else {
                abbreviate(shards.iter().map(|(it, _)| it.as_str()))
            };
            AdminError::NoShard { name: name.to_owned(), known }
        })
    }

    /// Checks that a module or a shard may be on a node, and returns the node's process.
    fn target(
        &self,
        state: &State,
        module: &ModuleName,
        node: &NodeId,
        lose_state: bool,
    ) -> Result<Incarnation, MoveError> {
        if state.class(module) == StateClass::Fixed && !lose_state {
            return Err(MoveError::FixedState);
        }
        let (_, spec) = state.spec();
        if let Some(pin) =
            state.declaration(module).and_then(|declared| spec.effective(module, declared, self.now()).pin)
        {
            return Err(MoveError::Pinned { module: module.clone(), node: pin.node, reason: pin.reason });
        }
        match self.obstacle(state, spec, module, node) {
            Some(reason) => Err(MoveError::Ineligible { reason }),
            None => state.incarnation(node).ok_or(MoveError::TargetLeft),
        }
    }

    /// Decides how a module of the program gets to a node.
    fn plan_move(
        &self,
        state: &State,
        module: &ModuleName,
        node: &NodeId,
        request: &MoveRequest,
    ) -> Result<MoveStep, MoveError> {
        if state.shards.is_split(module.as_str()) {
            if request.check_index.is_some() {
                return Err(MoveError::IndexOfShards);
            }
            let to = self.target(state, module, node, request.discard_state)?;
            let moves = shards::gather(state, module, &to, &request.reason)?;
            return Ok(if moves.is_empty() { MoveStep::Stay } else { MoveStep::Propose(Command::Batch(moves).into()) });
        }
        let assignment = state.assignments.get(module).ok_or(MoveError::NotPlaced)?;
        let owner = match &assignment.hosting {
            Hosting::Exclusive { owner, .. } => owner,
            Hosting::Replicated { .. } => {
                return Ok(MoveStep::MakeExclusive { expect: request.check_index.unwrap_or(assignment.version) });
            }
            Hosting::Pool { .. } => return Err(MoveError::Pool),
            Hosting::External { .. } => return Err(MoveError::Returning),
        };
        if let Some(moving) = assignment.movement() {
            // An operator who asks again, having lost the answer or the patience, wants to follow this move.
            if moving.to.node == *node && moving.is_chosen() {
                return Ok(MoveStep::Follow { move_id: moving.id });
            }
            return Err(MoveError::AlreadyMoving(moving.to.node.clone()));
        }
        if owner.node == *node {
            return Ok(MoveStep::Stay);
        }
        if !assignment.is_settled() {
            return Err(MoveError::NotServing(owner.node.clone()));
        }
        let to = self.target(state, module, node, request.discard_state)?;
        let change = AssignmentChange::BeginMove { to, cause: MoveCause::Operator };
        let why = request.reason.clone();
        let command = Command::Assignment { module: module.clone(), expect: assignment.version, change, why };
        Ok(MoveStep::Propose(command.into()))
    }

    /// Returns the scheduler's reason why a module may not be on a node.
    fn obstacle(&self, state: &State, spec: &Spec, module: &ModuleName, node: &NodeId) -> Option<String> {
        let explained = self.with_facts(state, spec, |facts| scheduler::explain(facts, module))?;
        explained.nodes.into_iter().find(|verdict| verdict.node == *node && !verdict.eligible).map(|it| it.reason)
    }

    fn node(&self, state: &State, name: &str) -> Result<NodeId, AdminError> {
        let found = NodeId::parse(name).ok().filter(|node| state.nodes.contains_key(node));
        found.ok_or_else(|| {
            let known = state.nodes.keys().take(NAMED).map(ToString::to_string).collect();
            AdminError::NoNode { name: name.to_owned(), known }
        })
    }

    /// Checks whether a document can be put in force now.
    fn check(&self, state: &State, document: &Document) -> Result<(), AdminError> {
        let faults = self.with_facts(state, &document.spec, |facts| document::check(document, facts));
        if faults.is_empty() { Ok(()) } else { Err(AdminError::Faults(faults)) }
    }

    /// Puts a changed spec in force, if it is valid.
    async fn change(
        &self,
        check_index: Option<u64>,
        asker: &Operator,
        by: String,
        why: String,
        edit: impl FnOnce(&State, Spec) -> Result<Document, AdminError>,
    ) -> Result<Response<Changed>, Status> {
        let state = self.state();
        let (version, spec) = state.spec();
        if let Some(expected) = check_index
            && expected != version
        {
            return Err(AdminError::PlacementChanged { expected, current: version }.into());
        }
        let document = edit(&state, spec.clone())?;
        self.check(&state, &document)?;
        if document.spec == *spec {
            return Ok(Response::new(Changed { index: state.index, placement: version, changed: false }));
        }
        let index = self.propose(asker, by, Command::SetSpec { expect: version, spec: document.spec, why }).await?;
        Ok(Response::new(Changed { index, placement: version + 1, changed: true }))
    }

    /// Waits for the end of a move that the entry `index` gives up. Once the target is ready, only the source knows
    /// whether it has already released the module.
    async fn given_up(&self, module: &ModuleName, move_id: u64, index: u64) -> Result<(), AdminError> {
        let mut states = self.view.log.state();
        let over = states.wait_for(|state| {
            let movement = state.assignments.get(module).and_then(Assignment::movement);
            state.index >= index && movement.is_none_or(|movement| movement.id != move_id)
        });
        let state = over.await.map_err(|_| ended())?;
        let mut since =
            state.events.iter().filter(|event| event.index > move_id && event.module.as_ref() == Some(module));
        let end = since
            .find(|event| !event.is_notice() && !["move-prepared", "move-aborting"].contains(&event.kind.as_str()));
        let problem = match end {
            Some(event) if event.kind == "move-aborted" => return Ok(()),
            Some(event) => AbortError::TooLate { event: event.text.clone() },
            None => AbortError::LongEnded,
        };
        Err(AdminError::CannotAbort { module: module.clone(), problem })
    }

    fn changed(&self, index: u64) -> Response<Changed> {
        Response::new(Changed { index, placement: self.state().spec().0, changed: true })
    }

    fn unchanged(&self, state: &State) -> Response<Changed> {
        Response::new(Changed { index: state.index, placement: state.spec().0, changed: false })
    }
}

fn ended() -> AdminError {
    ProposeError::Ended("the node stops".to_owned()).into()
}

/// Returns the operator who asks, whom [`guard`] has identified.
fn asker<T>(request: &Request<T>) -> Result<Operator, AdminError> {
    let known = request.extensions().get::<Operator>().cloned();
    known.ok_or_else(|| OperatorDenial::Unknown(String::new()).into())
}

/// Returns the operator who asks, if that operator may change all modules.
fn asker_for_all<T>(request: &Request<T>) -> Result<Operator, AdminError> {
    let asker = asker(request)?;
    asker.may_change_all()?;
    Ok(asker)
}

/// Appends an operator's reason to a text, if there is a reason.
fn with_reason(text: String, why: &str) -> String {
    if why.is_empty() { text } else { format!("{text}: {why}") }
}

/// Returns the kind of an operator's command, and a description, for the audit log.
fn told(command: &Command) -> (&'static str, String) {
    match command {
        Command::SetSpec { expect, why, .. } => {
            ("placement", with_reason(format!("placement version {}", expect + 1), why))
        }
        Command::Assignment { module, change: AssignmentChange::BeginMove { to, .. }, why, .. } => {
            ("move", with_reason(format!("{module} to {}", to.node), why))
        }
        Command::Assignment { module, change: AssignmentChange::Recall(_), why, .. } => {
            ("move", with_reason(format!("{module} back into the program"), why))
        }
        Command::Assignment { module, why, .. } => ("abort-move", with_reason(format!("{module} stays"), why)),
        Command::Split(split) => ("split", format!("{} into {} shards", split.module, split.count)),
        Command::Batch(moves) => {
            ("move", format!("{} shards, such as {}", moves.len(), moves.first().map(told).unwrap_or_default().1))
        }
        Command::Drain { node, why, .. } => ("drain", with_reason(node.to_string(), why)),
        Command::Cordon { node, cordoned } => (if *cordoned { "cordon" } else { "uncordon" }, node.to_string()),
        Command::Adopt { module, from } => ("adopt", format!("{module} from cluster {from}")),
        Command::AdoptStore { id } => ("adopt", format!("store {id}")),
        Command::Job { module, name, .. } => ("run", format!("job {name} of {module}")),
        Command::Forget(node) => ("remove-node", node.to_string()),
        Command::SetVoters { count: 0 } => ("voters", "as many as the cluster chooses".to_owned()),
        Command::SetVoters { count } => ("voters", format!("{count} nodes vote")),
        // Operators can't give these commands.
        Command::Found { .. }
        | Command::Register(_)
        | Command::PassTrial(_)
        | Command::Leave(_)
        | Command::Expire(_)
        | Command::ReachStore { .. }
        | Command::Notice(_) => ("other", String::new()),
    }
}

fn parse(document: Option<proto::Document>) -> Result<Document, AdminError> {
    let proto::Document { text, format, name } = document.unwrap_or_default();
    let format = Format::parse(&format).ok_or(AdminError::NoFormat(format))?;
    let name = if name.is_empty() { "placement".to_owned() } else { name };
    document::read(&text, format, &name).map_err(AdminError::Faults)
}

#[tonic::async_trait]
impl Admin for Operators {
    async fn describe(&self, _: Request<DescribeRequest>) -> Result<Response<DescribeResponse>, Status> {
        Ok(Response::new(self.facts.describe()))
    }

    type WatchStream = ResponseStream<proto::Cluster>;

    async fn watch(&self, _: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let view = self.view.clone();
        let watched = (view.log.state(), view.members.clone(), view.log.leadership(), view, true);
        let clusters = stream::unfold(watched, |(mut state, mut members, mut leadership, view, first)| async move {
            if !first {
                // The log ends with the node.
                tokio::select! {
                    changed = state.changed() => changed.ok()?,
                    Ok(()) = members.changed() => {}
                    Ok(()) = leadership.changed() => {}
                }
                // Changes that come together are sent together.
                sleep(MIN_INTERVAL).await;
            }
            // Each channel is read and released before the next one. A task that held several of them could deadlock
            // with one that takes them in another order.
            let known = Arc::clone(&state.borrow_and_update());
            let there = Arc::clone(&members.borrow_and_update());
            let leads = leadership.borrow_and_update().clone();
            let cluster = render::cluster(&view, &known, &there, &leads);
            Some((Ok(cluster), (state, members, leadership, view, false)))
        });
        Ok(Response::new(clusters.boxed()))
    }

    async fn explain(&self, request: Request<ExplainRequest>) -> Result<Response<ExplainResponse>, Status> {
        let name = request.into_inner().module;
        let state = self.state();
        let (module, _) = self.shard(&state, &name)?;
        let (_, spec) = state.spec();
        let explained = self.with_facts(&state, spec, |facts| scheduler::explain(facts, &module));
        let Some(mut explained) = explained else {
            return Err(AdminError::NoModule { name, known: Vec::new() }.into());
        };
        let members = Arc::clone(&self.view.members.borrow());
        let is_sharded = state.programs().any(|program| program.get(&module).is_some_and(|it| it.sharding.is_some()));
        if is_sharded && !state.shards.is_split(&name) {
            explained.rules.push(format!("registered as sharded, and whole until `outpost module split {module}`"));
        }
        let leadership = self.view.log.leadership().borrow().clone();
        let cluster = render::cluster(&self.view, &state, &members, &leadership);
        let mut explanation = render::explanation(&module, explained, cluster, &state);
        if let Some(it) = explanation.module.as_ref().filter(|it| it.kind == TARGET && it.moving_to.is_empty()) {
            explanation.nodes = external::verdicts(&module, &members);
            if spec.external(&module).is_none() {
                explanation.rules.push(format!("address = {} (settings)", it.address));
            }
        }
        Ok(Response::new(explanation))
    }

    async fn tree(&self, _: Request<TreeRequest>) -> Result<Response<TreeResponse>, Status> {
        Ok(Response::new(reports::tree(&self.facts, &self.view).await))
    }

    async fn traffic(&self, _: Request<TrafficRequest>) -> Result<Response<TrafficResponse>, Status> {
        Ok(Response::new(reports::traffic(&self.facts, &self.view).await))
    }

    async fn top(&self, request: Request<TopRequest>) -> Result<Response<TopResponse>, Status> {
        self.module_for(&asker(&request)?, &self.state(), &request.get_ref().module)?;
        Ok(Response::new(reports::top(&self.facts, &self.view, request.get_ref()).await))
    }

    async fn deliveries(&self, request: Request<DeliveriesRequest>) -> Result<Response<DeliveriesResponse>, Status> {
        Ok(Response::new(self.list_deliveries(&asker(&request)?, request.get_ref()).await?))
    }

    async fn entities(&self, request: Request<EntitiesRequest>) -> Result<Response<EntitiesResponse>, Status> {
        Ok(Response::new(self.read_entities(&asker(&request)?, request.get_ref()).await?))
    }

    async fn put_entities(
        &self,
        request: Request<PutEntitiesRequest>,
    ) -> Result<Response<PutEntitiesResponse>, Status> {
        Ok(Response::new(self.write_entities(&asker(&request)?, request.get_ref()).await?))
    }

    async fn split(&self, request: Request<SplitRequest>) -> Result<Response<SplitResponse>, Status> {
        Ok(Response::new(self.split_and_wait(&asker(&request)?, request.into_inner()).await?))
    }

    type EventsStream = ResponseStream<proto::Event>;

    async fn events(&self, request: Request<EventsRequest>) -> Result<Response<Self::EventsStream>, Status> {
        let EventsRequest { after, follow } = request.into_inner();
        let view = self.view.clone();
        let seen = (view.log.state(), view.members.clone(), after, None::<BTreeMap<ModuleName, proto::Event>>);
        let later = stream::unfold(seen, move |(mut state, mut members, after, phases)| {
            let leadership = view.log.leadership();
            let clock = view.log.clock().clone();
            async move {
                if phases.is_some() {
                    if !follow {
                        return None;
                    }
                    // The log ends with the node.
                    tokio::select! {
                        changed = state.changed() => changed.ok()?,
                        Ok(()) = members.changed() => {}
                    }
                }
                let known = Arc::clone(&state.borrow_and_update());
                let events = known.events.iter().filter(|event| event.index > after);
                let mut events: Vec<_> = events.map(|it| render::event(it)).collect();
                let after = known.events.back().map_or(after, |last| last.index.max(after));
                let mut now = BTreeMap::new();
                if follow {
                    let there = Arc::clone(&members.borrow_and_update());
                    now = render::phases(&known, &there, &leadership.borrow());
                    let before = phases.unwrap_or_default();
                    let new = now.iter().filter(|(module, phase)| before.get(*module) != Some(*phase));
                    let index = known.index;
                    let at_ms = clock.now().0;
                    events.extend(new.map(|(_, phase)| proto::Event { index, at_ms, ..phase.clone() }));
                }
                Some((stream::iter(events.into_iter().map(Ok)), (state, members, after, Some(now))))
            }
        });
        Ok(Response::new(later.flatten().boxed()))
    }

    async fn plan(&self, request: Request<PlanRequest>) -> Result<Response<PlanResponse>, Status> {
        let document = parse(request.into_inner().document)?;
        let state = self.state();
        let (version, spec) = state.spec();
        self.check(&state, &document)?;
        let members = Arc::clone(&self.view.members.borrow());
        let View { versions, limits, .. } = &self.view;
        let (foreseen, rest) = view::foresee(&state, &document.spec, &members, versions, self.now(), *limits);
        Ok(Response::new(PlanResponse {
            index: version,
            rules: document::diff(spec, &document.spec),
            changes: summary::changes(&foreseen.into_iter().map(render::foreseen).collect::<Vec<_>>()),
            unplaced: summary::unplaced(
                &rest.unplaced.into_iter().chain(rest.misplaced).map(render::unmet).collect::<Vec<_>>(),
            ),
        }))
    }

    async fn apply(&self, request: Request<ApplyRequest>) -> Result<Response<Changed>, Status> {
        let asker = asker_for_all(&request)?;
        let ApplyRequest { document, check_index, author: by, reason: why } = request.into_inner();
        self.change(check_index, &asker, by, why, |_, _| parse(document)).await
    }

    async fn history(&self, _: Request<HistoryRequest>) -> Result<Response<HistoryResponse>, Status> {
        let state = self.state();
        Ok(Response::new(HistoryResponse { versions: state.specs.iter().rev().map(render::version).collect() }))
    }

    async fn rollback(&self, request: Request<RollbackRequest>) -> Result<Response<Changed>, Status> {
        let asker = asker_for_all(&request)?;
        let RollbackRequest { version, check_index, author: by, reason: why } = request.into_inner();
        let why = if why.is_empty() { format!("back to version {version}") } else { why };
        self.change(check_index, &asker, by, why, |state, _| {
            let spec = match version {
                0 => Some(Spec::default()),
                version => state.specs.iter().find(|known| known.version == version).map(|known| known.spec.clone()),
            };
            let spec = spec.ok_or_else(|| AdminError::NoVersion {
                version,
                first: state.specs.front().map_or(0, |oldest| oldest.version),
                last: state.spec().0,
            })?;
            Ok(Document::of(&format!("version {version}"), spec))
        })
        .await
    }

    async fn scale(&self, request: Request<ScaleRequest>) -> Result<Response<Changed>, Status> {
        let asker = asker(&request)?;
        let ScaleRequest { module, replicas, check_index, author: by, reason: why } = request.into_inner();
        let count = match replicas {
            0 => Count::Every,
            replicas => Count::Exactly(u16::try_from(replicas).unwrap_or(u16::MAX)),
        };
        let why = if why.is_empty() { format!("scale {module} to {count}") } else { why };
        self.change(check_index, &asker, by, why, |state, mut spec| {
            let module = self.module_for(&asker, state, &module)?;
            let rules = spec.modules.entry(module.clone()).or_default();
            if matches!(rules.kind, Some(KindName::External | KindName::Pool)) {
                return Err(AdminError::NoReplicas(module));
            }
            rules.kind = Some(KindName::Replicated);
            rules.replicas = Some(count);
            Ok(Document::of("scale", spec))
        })
        .await
    }

    async fn pin(&self, request: Request<PinRequest>) -> Result<Response<Changed>, Status> {
        let asker = asker(&request)?;
        let PinRequest { module, node, reason, ttl_seconds, check_index, author: by } = request.into_inner();
        if reason.trim().is_empty() {
            return Err(AdminError::NoReason.into());
        }
        let expires =
            (ttl_seconds > 0).then(|| Timestamp(self.now().0.saturating_add(ttl_seconds.saturating_mul(1000))));
        self.change(check_index, &asker, by, format!("pin {module} to {node}: {reason}"), |state, mut spec| {
            let module = self.module_for(&asker, state, &module)?;
            let node = self.node(state, &node)?;
            spec.modules.entry(module).or_default().pin = Some(Pin { node, reason, expires });
            Ok(Document::of("pin", spec))
        })
        .await
    }

    async fn unpin(&self, request: Request<UnpinRequest>) -> Result<Response<Changed>, Status> {
        let asker = asker(&request)?;
        let UnpinRequest { module, check_index, author: by, reason: why } = request.into_inner();
        let why = if why.is_empty() { format!("unpin {module}") } else { why };
        self.change(check_index, &asker, by, why, |state, mut spec| {
            let module = self.module_for(&asker, state, &module)?;
            if let Some(rules) = spec.modules.get_mut(&module) {
                rules.pin = None;
                if *rules == Default::default() {
                    spec.modules.remove(&module);
                }
            }
            Ok(Document::of("unpin", spec))
        })
        .await
    }

    async fn r#move(&self, request: Request<MoveRequest>) -> Result<Response<Changed>, Status> {
        let asker = asker(&request)?;
        let request = request.into_inner();
        let MoveRequest { module, node, check_index, author: by, .. } = request.clone();
        let state = self.state();
        let (module, declared) = self.shard(&state, &module)?;
        asker.may_change(&module)?;
        if let Some((expected, current)) = check_index.zip(state.assignments.get(&module).map(|it| it.version))
            && expected != current
        {
            return Err(AdminError::ModuleChanged { module, expected, current }.into());
        }
        if node == TARGET && (!request.address.is_empty() || self.node(&state, TARGET).is_err()) {
            return self.move_out(&asker, module, request).await;
        }
        let node = self.node(&state, &node)?;
        if state.spec().1.external(&module).is_some() || declared.kind == Kind::External {
            return self.move_in(&asker, module, node, request).await;
        }
        let step = self.plan_move(&state, &module, &node, &request);
        match step.map_err(|problem| AdminError::cannot_move(&module, &node, problem))? {
            MoveStep::Stay => Ok(self.unchanged(&state)),
            MoveStep::Follow { move_id } => {
                Ok(Response::new(Changed { index: move_id, placement: state.spec().0, changed: false }))
            }
            MoveStep::Propose(command) => self.carry_out(&asker, by, *command).await,
            MoveStep::MakeExclusive { expect } => self.move_replicas(&asker, &module, &node, expect, request).await,
        }
    }

    async fn abort_move(&self, request: Request<AbortMoveRequest>) -> Result<Response<Changed>, Status> {
        let asker = asker(&request)?;
        let AbortMoveRequest { module, mut move_id, author: by, reason: why } = request.into_inner();
        let mut states = self.view.log.state();
        let mut asked = false;
        let mut elsewhere = true;
        loop {
            let state = Arc::clone(&states.borrow_and_update());
            let (module, _) = self.shard(&state, &module)?;
            asker.may_change(&module)?;
            let assignment = state.assignments.get(&module);
            // The move may have begun at another node, and may not be known here yet.
            let ahead = elsewhere && move_id > state.index;
            let expect = match assignment.and_then(Assignment::movement) {
                // The log refuses this version, and reports the current one. Only then is it known whether the move
                // exists.
                _ if ahead => u64::MAX,
                Some(moving) if move_id == 0 || move_id == moving.id => {
                    move_id = moving.id;
                    assignment.map_or(0, |assignment| assignment.version)
                }
                _ if asked => {
                    self.given_up(&module, move_id, 0).await?;
                    return Ok(self.changed(state.index));
                }
                other => {
                    let problem = match other {
                        Some(Move { id, to, .. }) => AbortError::OtherMove { id: *id, to: to.node.clone() },
                        None if state.shards.is_split(module.as_str()) => AbortError::Sharded,
                        None => AbortError::NotMoving,
                    };
                    return Err(AdminError::CannotAbort { module, problem }.into());
                }
            };
            let command = Command::Assignment {
                module: module.clone(),
                expect,
                change: AssignmentChange::AbortMove,
                why: why.clone(),
            };
            match self.propose(&asker, by.clone(), command).await {
                Ok(index) => {
                    self.given_up(&module, move_id, index).await?;
                    return Ok(self.changed(index));
                }
                // The assignment has changed. Its target may have become ready: then it is the same move, and can still
                // be given up. Or the answer to an earlier request was lost, and the operator asks again. Or there is
                // no such move.
                Err(AdminError::CommandRejected(Rejection::AssignmentChanged { current, .. })) => {
                    let caught_up = states.wait_for(|state| {
                        state.assignments.get(&module).is_none_or(|assignment| assignment.version >= current)
                    });
                    caught_up.await.map_err(|_| ended())?;
                    asked = !ahead && current > expect;
                    elsewhere = false;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn drain(&self, request: Request<DrainRequest>) -> Result<Response<Changed>, Status> {
        let asker = asker_for_all(&request)?;
        let DrainRequest { node, author: by, reason: why, discard_state: lose_state } = request.into_inner();
        let state = self.state();
        let node = self.node(&state, &node)?;
        let known = &state.nodes[&node];
        if known.draining && (known.lets_go || !lose_state) {
            return Ok(self.unchanged(&state));
        }
        let hosted = state.assignments.iter().filter(|(module, assignment)| {
            assignment.hosts().contains(&&node) && state.class(module) == StateClass::Fixed
        });
        let mut modules: Vec<ModuleName> =
            hosted.filter_map(|(name, _)| ModuleName::parse(name.module()).ok()).collect();
        modules.dedup();
        if !modules.is_empty() && !lose_state {
            return Err(AdminError::WouldLose { node, modules }.into());
        }
        self.carry_out(&asker, by, Command::Drain { node, why, lose_state }).await
    }

    async fn cordon(&self, request: Request<CordonRequest>) -> Result<Response<Changed>, Status> {
        let asker = asker_for_all(&request)?;
        let CordonRequest { node, cordoned, author: by } = request.into_inner();
        let state = self.state();
        let node = self.node(&state, &node)?;
        let known = &state.nodes[&node];
        if known.cordoned == cordoned && (cordoned || !known.draining) {
            return Ok(self.unchanged(&state));
        }
        self.carry_out(&asker, by, Command::Cordon { node, cordoned }).await
    }

    async fn remove_node(&self, request: Request<RemoveNodeRequest>) -> Result<Response<Changed>, Status> {
        let asker = asker_for_all(&request)?;
        let RemoveNodeRequest { node, author: by } = request.into_inner();
        let state = self.state();
        let node = self.node(&state, &node)?;
        let heard = self.view.heard(&state);
        let gone = state.nodes[&node].left
            || state.incarnation(&node).is_some_and(|incarnation: Incarnation| heard.ended.contains(&incarnation));
        let alive = self.view.members.borrow().get(&node).is_some_and(|member| member.alive);
        if alive && !gone {
            return Err(AdminError::StillAlive(node).into());
        }
        self.carry_out(&asker, by, Command::Forget(node)).await
    }

    async fn adopt(&self, request: Request<AdoptRequest>) -> Result<Response<Changed>, Status> {
        let asker = asker(&request)?;
        let AdoptRequest { module, from, author: by } = request.into_inner();
        let state = self.state();
        let module = self.module_for(&asker, &state, &module)?;
        if !Claim::is_owner(&from) {
            return Err(AdminError::NoCluster(from).into());
        }
        let claim = state.claim(&module);
        if claim.owner == from || claim.replaces.contains(&from) {
            return Ok(self.unchanged(&state));
        }
        self.carry_out(&asker, by, Command::Adopt { module, from }).await
    }

    async fn adopt_store(&self, request: Request<AdoptStoreRequest>) -> Result<Response<Changed>, Status> {
        let asker = asker_for_all(&request)?;
        let AdoptStoreRequest { id, author: by } = request.into_inner();
        let state = self.state();
        if state.store.as_ref().is_some_and(|store| store.id == id) {
            return Ok(self.unchanged(&state));
        }
        self.carry_out(&asker, by, Command::AdoptStore { id }).await
    }

    async fn change_deliveries(
        &self,
        request: Request<ChangeDeliveriesRequest>,
    ) -> Result<Response<ChangeDeliveriesResponse>, Status> {
        let asker = asker(&request)?;
        let request = request.into_inner();
        let module = self.module_for(&asker, &self.state(), &request.module)?;
        let (kind, what) = match request.action() {
            Action::Retry => ("deliveries-retried", "retry the dead letters"),
            Action::Discard => ("deliveries-discarded", "discard the dead letters"),
            Action::DiscardPending => ("deliveries-discarded", "discard all pending deliveries"),
        };
        let mut text = format!("an operator asks to {what}");
        let DeliveryFilter { kind: of_kind, name, key } = request.filter.clone().unwrap_or_default();
        for (words, value) in [("of kind", of_kind), ("named", name), ("of entity", key)] {
            if !value.is_empty() {
                text += &format!(" {words} {value:?}");
            }
        }
        text += &format!(" in {module}");
        let text = with_reason(text, &request.reason);
        self.announce(&asker, request.author.clone(), Notice { module, kind: kind.to_owned(), text }).await?;
        Ok(Response::new(reports::change_deliveries(&self.facts, &self.view, &request).await))
    }

    async fn run_job(&self, request: Request<RunJobRequest>) -> Result<Response<Changed>, Status> {
        let asker = asker(&request)?;
        let RunJobRequest { module, name, author: by } = request.into_inner();
        let module = self.module_for(&asker, &self.state(), &module)?;
        self.carry_out(&asker, by, Command::Job { module, name, change: JobChange::Request }).await
    }

    async fn audit(&self, _: Request<AuditRequest>) -> Result<Response<AuditResponse>, Status> {
        let state = self.state();
        Ok(Response::new(AuditResponse {
            previous: state.audit.previous.clone(),
            entries: state.audit.entries().collect(),
        }))
    }

    async fn set_voters(&self, request: Request<SetVotersRequest>) -> Result<Response<Changed>, Status> {
        let asker = asker_for_all(&request)?;
        let SetVotersRequest { count, author: by } = request.into_inner();
        if !matches!(count, 0 | 1 | 3 | 5) {
            return Err(AdminError::BadVoters(count).into());
        }
        self.carry_out(&asker, by, Command::SetVoters { count }).await
    }
}
