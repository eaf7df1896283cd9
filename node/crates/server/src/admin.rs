//! The admin API (`outpost.admin.v1.Admin`), which is served on a dedicated listener to local clients and authenticated
//! operators.
//!
//! Any node can serve the API. Reads use the node's local state, and writes are appended to the log. Writes are
//! validated locally against the same inputs that the leader's scheduler uses, and then committed with a
//! compare-and-set so that concurrent changes are detected.

mod audit;
mod authorization;
mod causes;
mod entities;
pub(crate) mod error;
mod external;
pub mod guard;
mod jobs;
mod moves;
mod pauses;
mod prefixes;
mod render;
mod replicas;
mod shards;
mod summary;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use outpost_call::link::external::ExternalModules;
use outpost_cluster::{LeaseView, ProposeError, view};
use outpost_core::config::parse_external_address;
use outpost_placement::{
    Assignment, AssignmentChange, Command, Document, Format, HostingKind, KindName, ModuleDeclaration, Move, Notice,
    OwnershipClaim, Pin, Rejection, ReplicaCount, Spec, State, StateClass, document, scheduler,
};
use outpost_proto::{
    admin::v1::{
        self as proto, AbortMoveRequest, AdoptRequest, AdoptStoreRequest, ApplyRequest, AuditRequest, AuditResponse,
        ChangeDeliveriesRequest, ChangeDeliveriesResponse, Changed, CordonRequest, DeliveriesRequest,
        DeliveriesResponse, DeliveryFilter, DescribeRequest, DescribeResponse, DrainRequest, EntitiesRequest,
        EntitiesResponse, EventsRequest, ExplainRequest, ExplainResponse, HistoryRequest, HistoryResponse, MoveRequest,
        PinRequest, PlanRequest, PlanResponse, PutEntitiesRequest, PutEntitiesResponse, RemoveNodeRequest,
        RollbackRequest, RunJobRequest, ScaleRequest, SplitRequest, SplitResponse, TopRequest, TopResponse,
        TrafficRequest, TrafficResponse, TreeRequest, TreeResponse, UnpinRequest, WatchRequest,
        admin_server::{Admin, AdminServer},
        change_deliveries_request::Action,
    },
    external::TARGET,
    id::{Incarnation, ModuleName, NodeId, Timestamp},
    shard::abbreviate,
};
use outpost_security::Operator;
use tokio::time::sleep;
use tonic::{Request, Response, Status};

use crate::{
    reports,
    view::{ClusterHandle, NodeInfo},
};
use audit::with_reason;
use authorization::{operator, unrestricted_operator};
use entities::{RecentImports, with_store_timeout};
use error::{AbortError, AdminError, MoveError};
use moves::MoveStep;

/// Minimum interval between two updates on a `Watch` stream.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of known names to list in a "not found" error.
const MAX_SUGGESTIONS: usize = 20;

pub fn server(
    node_info: Arc<NodeInfo>,
    view: ClusterHandle,
    externals: Arc<ExternalModules>,
) -> AdminServer<impl Admin> {
    AdminServer::new(AdminService { node_info, view, externals, imports: RecentImports::default() })
}

/// Returns this node's current view of the cluster, as reported by the admin API.
pub fn cluster_status(view: &ClusterHandle) -> proto::Cluster {
    let state = Arc::clone(&view.log.state().borrow());
    let members = Arc::clone(&view.members.borrow());
    let leadership = view.log.leadership().borrow().clone();
    render::cluster(view, &state, &members, &leadership)
}

/// Implementation of the admin gRPC service.
struct AdminService {
    node_info: Arc<NodeInfo>,
    view: ClusterHandle,
    externals: Arc<ExternalModules>,
    imports: RecentImports,
}

type ResponseStream<T> = stream::BoxStream<'static, Result<T, Status>>;

impl AdminService {
    fn state(&self) -> Arc<State> {
        Arc::clone(&self.view.log.state().borrow())
    }

    /// Returns the state to base a change on, which includes all changes that other nodes have acknowledged.
    async fn latest_state(&self) -> Result<Arc<State>, AdminError> {
        Ok(self.view.log.latest_state().await?)
    }

    fn now(&self) -> Timestamp {
        self.view.log.clock().now()
    }

    /// Calls `f` with the scheduler's inputs for `spec`, which does not have to be the current spec.
    fn with_scheduling_info<T>(
        &self,
        state: &State,
        spec: &Spec,
        f: impl FnOnce(&scheduler::SchedulingInfo<'_>) -> T,
    ) -> T {
        let members = Arc::clone(&self.view.members.borrow());
        let lease_view = self.view.log.lease_view(state).for_operators(state, &members, &self.view.me);
        let lease_view = LeaseView { applied_by_all: state.index, ..lease_view };
        f(&view::scheduling_info(state, spec, &members, &lease_view, &self.view.versions, self.now(), self.view.limits))
    }

    fn module<'a>(&self, state: &'a State, name: &str) -> Result<(ModuleName, &'a ModuleDeclaration), AdminError> {
        if let Some(shard) = ModuleName::parse_shard(name).ok().filter(|name| state.shards.has(name)) {
            return Err(AdminError::NotForShard(shard));
        }
        let declared = state.declared();
        let found = ModuleName::parse(name).ok().and_then(|name| Some((name.clone(), *declared.get(&name)?)));
        found.ok_or_else(|| {
            let known = declared.keys().take(MAX_SUGGESTIONS).map(ToString::to_string).collect();
            AdminError::ModuleNotFound { name: name.to_owned(), known }
        })
    }

    /// Looks up a module or, if `name` has the form `module/shard`, one of its shards.
    fn shard<'a>(&self, state: &'a State, name: &str) -> Result<(ModuleName, &'a ModuleDeclaration), AdminError> {
        let Some((module, _)) = name.split_once('/') else { return self.module(state, name) };
        let (_, declared) = self.module(state, module)?;
        let shards = state.shards.of(module);
        let found =
            shards.iter().find(|(shard, _)| shard.as_str() == name).map(|(shard, _)| ((*shard).clone(), declared));
        found.ok_or_else(|| {
            let known = if shards.is_empty() {
                "none".to_owned()
            } else {
                abbreviate(shards.iter().map(|(it, _)| it.as_str()))
            };
            AdminError::ShardNotFound { name: name.to_owned(), known }
        })
    }

    fn node(&self, state: &State, name: &str) -> Result<NodeId, AdminError> {
        let found = NodeId::parse(name).ok().filter(|node| state.nodes.contains_key(node));
        found.ok_or_else(|| {
            let known = state.nodes.keys().take(MAX_SUGGESTIONS).map(ToString::to_string).collect();
            AdminError::NodeNotFound { name: name.to_owned(), known }
        })
    }

    /// Validates a placement document against the current cluster state.
    fn check(&self, state: &State, document: &Document) -> Result<(), AdminError> {
        let faults = self.with_scheduling_info(state, &document.spec, |info| document::check(document, info));
        if !faults.is_empty() {
            return Err(AdminError::Faults(faults));
        }
        // A valid address may still need a feature that this build doesn't have.
        for module in document.spec.modules.keys() {
            if let Some(address) = document.spec.external(module)
                && let Err(error) = parse_external_address(address)
            {
                let fault = document.error(&format!("module.{module}.address"), error.to_string());
                return Err(AdminError::Faults(vec![fault]));
            }
        }
        Ok(())
    }

    /// Applies `edit` to the current placement spec, validates the result and commits it.
    ///
    /// If `check_index` is set, the request fails unless it matches the current placement version.
    async fn change(
        &self,
        check_index: Option<u64>,
        operator: &Operator,
        author: String,
        reason: String,
        edit: impl FnOnce(&State, Spec) -> Result<Document, AdminError>,
    ) -> Result<Response<Changed>, Status> {
        let state = self.latest_state().await?;
        let (version, spec) = state.spec();
        if let Some(expected) = check_index
            && expected != version
        {
            return Err(AdminError::PlacementChanged { expected, current: version }.into());
        }
        let document = edit(&state, spec.clone())?;
        self.check(&state, &document)?;
        // Don't create a new placement version if nothing changed, so that repeating a request is harmless.
        if document.spec == *spec {
            return Ok(Response::new(Changed { index: state.index, placement: version, changed: false }));
        }
        let index =
            self.propose(operator, author, Command::SetSpec { expect: version, spec: document.spec, reason }).await?;
        Ok(Response::new(Changed { index, placement: version + 1, changed: true }))
    }

    fn changed(&self, index: u64) -> Response<Changed> {
        Response::new(Changed { index, placement: self.state().spec().0, changed: true })
    }

    fn unchanged(&self, state: &State) -> Response<Changed> {
        Response::new(Changed { index: state.index, placement: state.spec().0, changed: false })
    }
}

fn ended() -> AdminError {
    ProposeError::Stopped.into()
}

fn parse(document: Option<proto::Document>) -> Result<Document, AdminError> {
    let proto::Document { text, format, name } = document.unwrap_or_default();
    let format = Format::parse(&format).ok_or(AdminError::UnknownFormat(format))?;
    let name = if name.is_empty() { "placement".to_owned() } else { name };
    document::read(&text, format, &name).map_err(AdminError::Faults)
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn describe(&self, _: Request<DescribeRequest>) -> Result<Response<DescribeResponse>, Status> {
        Ok(Response::new(self.node_info.describe()))
    }

    type WatchStream = ResponseStream<proto::Cluster>;

    async fn watch(&self, _: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let view = self.view.clone();
        let watched = (view.log.state(), view.members.clone(), view.log.leadership(), view, true);
        let clusters = stream::unfold(watched, |(mut state, mut members, mut leadership, view, first)| async move {
            if !first {
                // The state channel only closes when the node shuts down, which also ends the stream.
                tokio::select! {
                    changed = state.changed() => changed.ok()?,
                    Ok(()) = members.changed() => {}
                    Ok(()) = leadership.changed() => {}
                }
                // Coalesce a burst of changes into a single update.
                sleep(MIN_INTERVAL).await;
            }
            // Release each borrow before taking the next one. Holding several at once could deadlock with a task that
            // acquires them in a different order.
            let known = Arc::clone(&state.borrow_and_update());
            let live = Arc::clone(&members.borrow_and_update());
            let leader_info = leadership.borrow_and_update().clone();
            let cluster = render::cluster(&view, &known, &live, &leader_info);
            Some((Ok(cluster), (state, members, leadership, view, false)))
        });
        Ok(Response::new(clusters.boxed()))
    }

    async fn explain(&self, request: Request<ExplainRequest>) -> Result<Response<ExplainResponse>, Status> {
        let name = request.into_inner().module;
        let state = self.state();
        let (module, _) = self.shard(&state, &name)?;
        let (_, spec) = state.spec();
        let explained = self.with_scheduling_info(&state, spec, |info| scheduler::explain(info, &module));
        let Some(mut explained) = explained else {
            return Err(AdminError::ModuleNotFound { name, known: Vec::new() }.into());
        };
        let members = Arc::clone(&self.view.members.borrow());
        let is_sharded = state.programs().any(|program| program.get(&module).is_some_and(|it| it.sharding.is_some()));
        if is_sharded && !state.shards.is_split(&name) {
            explained
                .rules
                .push(format!("registered as sharded but not split yet; run `outpost module split {module}`"));
        }
        let leadership = self.view.log.leadership().borrow().clone();
        let cluster = render::cluster(&self.view, &state, &members, &leadership);
        let mut explanation = render::explanation(&module, explained, cluster, &state);
        if let Some(it) = explanation.module.as_ref().filter(|it| it.kind == TARGET && it.moving_to.is_empty()) {
            explanation.nodes = external::verdicts(&module, &members);
            if spec.external(&module).is_none() {
                explanation.rules.push(format!("address = {} (from configuration)", it.address));
            }
        }
        Ok(Response::new(explanation))
    }

    async fn tree(&self, _: Request<TreeRequest>) -> Result<Response<TreeResponse>, Status> {
        Ok(Response::new(reports::tree(&self.node_info, &self.view).await))
    }

    async fn traffic(&self, _: Request<TrafficRequest>) -> Result<Response<TrafficResponse>, Status> {
        Ok(Response::new(reports::traffic(&self.node_info, &self.view).await))
    }

    async fn top(&self, request: Request<TopRequest>) -> Result<Response<TopResponse>, Status> {
        self.module_for(&operator(&request)?, &self.state(), &request.get_ref().module)?;
        Ok(Response::new(reports::top(&self.node_info, &self.view, request.get_ref()).await))
    }

    async fn deliveries(&self, request: Request<DeliveriesRequest>) -> Result<Response<DeliveriesResponse>, Status> {
        Ok(Response::new(self.list_deliveries(&operator(&request)?, request.get_ref()).await?))
    }

    async fn entities(&self, request: Request<EntitiesRequest>) -> Result<Response<EntitiesResponse>, Status> {
        Ok(Response::new(self.read_entities(&operator(&request)?, request.get_ref()).await?))
    }

    async fn schema(&self, request: Request<proto::SchemaRequest>) -> Result<Response<proto::SchemaResponse>, Status> {
        let browser = self.browser(&operator(&request)?, &request.get_ref().module)?;
        Ok(Response::new(with_store_timeout(browser.schema()).await?))
    }

    async fn query_entities(
        &self,
        request: Request<proto::QueryEntitiesRequest>,
    ) -> Result<Response<proto::QueryEntitiesResponse>, Status> {
        let browser = self.browser(&operator(&request)?, &request.get_ref().module)?;
        Ok(Response::new(with_store_timeout(browser.query(request.get_ref())).await?))
    }

    async fn rows(&self, request: Request<proto::RowsRequest>) -> Result<Response<proto::RowsResponse>, Status> {
        let browser = self.browser(&operator(&request)?, &request.get_ref().module)?;
        Ok(Response::new(with_store_timeout(browser.rows(request.get_ref())).await?))
    }

    async fn measure(
        &self,
        request: Request<proto::MeasureRequest>,
    ) -> Result<Response<proto::MeasureResponse>, Status> {
        let browser = self.browser(&operator(&request)?, &request.get_ref().module)?;
        Ok(Response::new(with_store_timeout(browser.measure(request.get_ref())).await?))
    }

    async fn deletions(
        &self,
        request: Request<proto::DeletionsRequest>,
    ) -> Result<Response<proto::DeletionsResponse>, Status> {
        let operator = operator(&request)?;
        Ok(Response::new(with_store_timeout(self.list_deletions(&operator, request.get_ref())).await?))
    }

    async fn delete_prefix(
        &self,
        request: Request<proto::PrefixRequest>,
    ) -> Result<Response<proto::PrefixResponse>, Status> {
        let operator = operator(&request)?;
        Ok(Response::new(with_store_timeout(self.start_deletion(&operator, request.get_ref())).await?))
    }

    async fn release_prefix(
        &self,
        request: Request<proto::PrefixRequest>,
    ) -> Result<Response<proto::PrefixResponse>, Status> {
        let operator = operator(&request)?;
        Ok(Response::new(with_store_timeout(self.release_deletion(&operator, request.get_ref())).await?))
    }

    async fn put_entities(
        &self,
        request: Request<PutEntitiesRequest>,
    ) -> Result<Response<PutEntitiesResponse>, Status> {
        Ok(Response::new(self.write_entities(&operator(&request)?, request.get_ref()).await?))
    }

    async fn split(&self, request: Request<SplitRequest>) -> Result<Response<SplitResponse>, Status> {
        Ok(Response::new(self.split_and_wait(&operator(&request)?, request.into_inner()).await?))
    }

    type EventsStream = ResponseStream<proto::Event>;

    async fn events(&self, request: Request<EventsRequest>) -> Result<Response<Self::EventsStream>, Status> {
        let EventsRequest { after, follow } = request.into_inner();
        let view = self.view.clone();
        let initial = (view.log.state(), view.members.clone(), after, None::<BTreeMap<ModuleName, proto::Event>>);
        let later = stream::unfold(initial, move |(mut state, mut members, after, phases)| {
            let leadership = view.log.leadership();
            let clock = view.log.clock().clone();
            async move {
                if phases.is_some() {
                    if !follow {
                        return None;
                    }
                    // The state channel only closes when the node shuts down, which also ends the stream.
                    tokio::select! {
                        changed = state.changed() => changed.ok()?,
                        Ok(()) = members.changed() => {}
                    }
                }
                let known = Arc::clone(&state.borrow_and_update());
                let events = known.events.iter().filter(|event| event.index > after);
                let mut events: Vec<_> = events.map(|it| render::event(it)).collect();
                let after = known.events.back().map_or(after, |last| last.index.max(after));
                // Some move phases have no log entry, so we synthesize an event whenever the phase changes.
                let mut now = BTreeMap::new();
                if follow {
                    let live = Arc::clone(&members.borrow_and_update());
                    now = render::phases(&known, &live, &leadership.borrow());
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
        let state = self.latest_state().await?;
        let (version, spec) = state.spec();
        self.check(&state, &document)?;
        let members = Arc::clone(&self.view.members.borrow());
        let ClusterHandle { versions, limits, .. } = &self.view;
        let (forecast, rest) = view::forecast(&state, &document.spec, &members, versions, self.now(), *limits);
        Ok(Response::new(PlanResponse {
            index: version,
            rules: document::diff(spec, &document.spec),
            changes: summary::changes(&forecast.into_iter().map(render::forecast).collect::<Vec<_>>()),
            unplaced: summary::unplaced(
                &rest.unplaced.into_iter().chain(rest.misplaced).map(render::unmet).collect::<Vec<_>>(),
            ),
        }))
    }

    async fn apply(&self, request: Request<ApplyRequest>) -> Result<Response<Changed>, Status> {
        let operator = unrestricted_operator(&request)?;
        let ApplyRequest { document, check_index, author, reason } = request.into_inner();
        self.change(check_index, &operator, author, reason, |_, _| parse(document)).await
    }

    async fn history(&self, _: Request<HistoryRequest>) -> Result<Response<HistoryResponse>, Status> {
        let state = self.state();
        Ok(Response::new(HistoryResponse { versions: state.specs.iter().rev().map(render::version).collect() }))
    }

    async fn rollback(&self, request: Request<RollbackRequest>) -> Result<Response<Changed>, Status> {
        let operator = unrestricted_operator(&request)?;
        let RollbackRequest { version, check_index, author, reason } = request.into_inner();
        let reason = if reason.is_empty() { format!("roll back to version {version}") } else { reason };
        self.change(check_index, &operator, author, reason, |state, _| {
            let spec = match version {
                0 => Some(Spec::default()),
                version => state.specs.iter().find(|known| known.version == version).map(|known| known.spec.clone()),
            };
            let spec = spec.ok_or_else(|| AdminError::VersionNotFound {
                version,
                first: state.specs.front().map_or(0, |oldest| oldest.version),
                last: state.spec().0,
            })?;
            Ok(Document::of(&format!("version {version}"), spec))
        })
        .await
    }

    async fn scale(&self, request: Request<ScaleRequest>) -> Result<Response<Changed>, Status> {
        let operator = operator(&request)?;
        let ScaleRequest { module, replicas, check_index, author, reason } = request.into_inner();
        let count = match replicas {
            0 => ReplicaCount::Every,
            replicas => ReplicaCount::Exactly(u16::try_from(replicas).unwrap_or(u16::MAX)),
        };
        let reason = if reason.is_empty() { format!("scale {module} to {count}") } else { reason };
        self.change(check_index, &operator, author, reason, |state, mut spec| {
            let module = self.module_for(&operator, state, &module)?;
            let rules = spec.modules.entry(module.clone()).or_default();
            if matches!(rules.kind, Some(KindName::External | KindName::Pool)) {
                return Err(AdminError::NotScalable(module));
            }
            rules.kind = Some(KindName::Replicated);
            rules.replicas = Some(count);
            Ok(Document::of("scale", spec))
        })
        .await
    }

    async fn pin(&self, request: Request<PinRequest>) -> Result<Response<Changed>, Status> {
        let operator = operator(&request)?;
        let PinRequest { module, node, reason, ttl_seconds, check_index, author } = request.into_inner();
        if reason.trim().is_empty() {
            return Err(AdminError::MissingReason.into());
        }
        let expires =
            (ttl_seconds > 0).then(|| Timestamp(self.now().0.saturating_add(ttl_seconds.saturating_mul(1000))));
        self.change(check_index, &operator, author, format!("pin {module} to {node}: {reason}"), |state, mut spec| {
            let module = self.module_for(&operator, state, &module)?;
            let node = self.node(state, &node)?;
            spec.modules.entry(module).or_default().pin = Some(Pin { node, reason, expires });
            Ok(Document::of("pin", spec))
        })
        .await
    }

    async fn unpin(&self, request: Request<UnpinRequest>) -> Result<Response<Changed>, Status> {
        let operator = operator(&request)?;
        let UnpinRequest { module, check_index, author, reason } = request.into_inner();
        let reason = if reason.is_empty() { format!("unpin {module}") } else { reason };
        self.change(check_index, &operator, author, reason, |state, mut spec| {
            let module = self.module_for(&operator, state, &module)?;
            if let Some(rules) = spec.modules.get_mut(&module) {
                rules.pin = None;
                // Drop the entry if it is now empty, so that pinning and unpinning restores the original spec.
                if *rules == Default::default() {
                    spec.modules.remove(&module);
                }
            }
            Ok(Document::of("unpin", spec))
        })
        .await
    }

    async fn r#move(&self, request: Request<MoveRequest>) -> Result<Response<Changed>, Status> {
        let operator = operator(&request)?;
        let request = request.into_inner();
        let MoveRequest { module, node, check_index, author, .. } = request.clone();
        let state = self.latest_state().await?;
        let (module, declared) = self.shard(&state, &module)?;
        operator.may_change(&module).map_err(AdminError::Forbidden)?;
        if let Some((expected, current)) = check_index.zip(state.assignments.get(&module).map(|it| it.version))
            && expected != current
        {
            return Err(AdminError::ModuleChanged { module, expected, current }.into());
        }
        // A node can have the same name as the external target. The node wins unless an address is given.
        if node == TARGET && (!request.address.is_empty() || self.node(&state, TARGET).is_err()) {
            return self.move_out(&operator, module, request).await;
        }
        let node = self.node(&state, &node)?;
        if state.spec().1.external(&module).is_some() || declared.kind == HostingKind::External {
            return self.move_in(&operator, module, node, request).await;
        }
        let step = self.plan_move(&state, &module, &node, &request);
        match step.map_err(|problem| AdminError::cannot_move(&module, &node, problem))? {
            MoveStep::Stay => Ok(self.unchanged(&state)),
            MoveStep::Follow { move_id } => {
                Ok(Response::new(Changed { index: move_id, placement: state.spec().0, changed: false }))
            }
            MoveStep::Propose(command) => self.execute(&operator, author, *command).await,
            MoveStep::MakeExclusive { expect } => self.move_replicas(&operator, &module, &node, expect, request).await,
        }
    }

    async fn abort_move(&self, request: Request<AbortMoveRequest>) -> Result<Response<Changed>, Status> {
        let operator = operator(&request)?;
        let AbortMoveRequest { module, mut move_id, author, reason } = request.into_inner();
        let mut already_proposed = false;
        loop {
            let state = self.latest_state().await?;
            let (module, _) = self.shard(&state, &module)?;
            operator.may_change(&module).map_err(AdminError::Forbidden)?;
            let assignment = state.assignments.get(&module);
            let expect = match assignment.and_then(Assignment::movement) {
                // An ID of 0 means the current move. Remember its ID so that a retry can't abort a later move.
                Some(moving) if move_id == 0 || move_id == moving.id => {
                    move_id = moving.id;
                    assignment.map_or(0, |assignment| assignment.version)
                }
                _ if already_proposed => {
                    self.wait_for_abort(&module, move_id, 0).await?;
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
                reason: reason.clone(),
            };
            match self.propose(&operator, author.clone(), command).await {
                Ok(index) => {
                    self.wait_for_abort(&module, move_id, index).await?;
                    return Ok(self.changed(index));
                }
                // The assignment changed concurrently. Either the target became ready, in which case the move can still
                // be aborted, or the move has ended.
                Err(AdminError::CommandRejected(Rejection::AssignmentChanged { .. })) => already_proposed = true,
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn drain(&self, request: Request<DrainRequest>) -> Result<Response<Changed>, Status> {
        let operator = unrestricted_operator(&request)?;
        let DrainRequest { node, author, reason, discard_state } = request.into_inner();
        let state = self.latest_state().await?;
        let node = self.node(&state, &node)?;
        let known = &state.nodes[&node];
        // Repeating a drain is a no-op, unless the new request additionally allows state to be discarded.
        if known.draining && (known.may_discard_state || !discard_state) {
            return Ok(self.unchanged(&state));
        }
        let hosted = state.assignments.iter().filter(|(module, assignment)| {
            assignment.hosts().contains(&&node) && state.class(module) == StateClass::Fixed
        });
        let mut modules: Vec<ModuleName> =
            hosted.filter_map(|(name, _)| ModuleName::parse(name.module()).ok()).collect();
        // Shard names were mapped to their module's name above, so a sharded module can appear several times.
        modules.dedup();
        if !modules.is_empty() && !discard_state {
            return Err(AdminError::WouldLoseState { node, modules }.into());
        }
        self.execute(&operator, author, Command::Drain { node, reason, discard_state }).await
    }

    async fn cordon(&self, request: Request<CordonRequest>) -> Result<Response<Changed>, Status> {
        let operator = unrestricted_operator(&request)?;
        let CordonRequest { node, cordoned, author } = request.into_inner();
        let state = self.latest_state().await?;
        let node = self.node(&state, &node)?;
        let known = &state.nodes[&node];
        // Uncordoning also ends a drain, so it is not a no-op for a node that is draining.
        if known.cordoned == cordoned && (cordoned || !known.draining) {
            return Ok(self.unchanged(&state));
        }
        self.execute(&operator, author, Command::Cordon { node, cordoned }).await
    }

    async fn remove_node(&self, request: Request<RemoveNodeRequest>) -> Result<Response<Changed>, Status> {
        let operator = unrestricted_operator(&request)?;
        let RemoveNodeRequest { node, author } = request.into_inner();
        let state = self.latest_state().await?;
        let node = self.node(&state, &node)?;
        let lease_view = self.view.log.lease_view(&state);
        // Gossip can still report a node as alive for a short time after it has exited.
        let gone = state.nodes[&node].left
            || state.incarnation(&node).is_some_and(|incarnation: Incarnation| lease_view.ended.contains(&incarnation));
        let alive = self.view.members.borrow().get(&node).is_some_and(|member| member.alive);
        if alive && !gone {
            return Err(AdminError::StillAlive(node).into());
        }
        self.execute(&operator, author, Command::RemoveNode(node)).await
    }

    async fn adopt(&self, request: Request<AdoptRequest>) -> Result<Response<Changed>, Status> {
        let operator = operator(&request)?;
        let AdoptRequest { module, from, author } = request.into_inner();
        let state = self.latest_state().await?;
        let module = self.module_for(&operator, &state, &module)?;
        if !OwnershipClaim::is_owner(&from) {
            return Err(AdminError::InvalidClusterId(from).into());
        }
        let claim = state.claim(&module);
        if claim.owner == from || claim.replaces.contains(&from) {
            return Ok(self.unchanged(&state));
        }
        self.execute(&operator, author, Command::Adopt { module, from }).await
    }

    async fn adopt_store(&self, request: Request<AdoptStoreRequest>) -> Result<Response<Changed>, Status> {
        let operator = unrestricted_operator(&request)?;
        let AdoptStoreRequest { author } = request.into_inner();
        let state = self.latest_state().await?;
        let lineage = &state.store.lineage;
        if state.store.abandoned.is_none() && lineage.replaced.len() == lineage.ancestors.len() {
            return Ok(self.unchanged(&state));
        }
        // The other copy may have made the same deliveries already.
        self.propose(&operator, author.clone(), Command::pause_all("the database was adopted")).await?;
        self.execute(&operator, author, Command::AdoptStore).await
    }

    async fn change_deliveries(
        &self,
        request: Request<ChangeDeliveriesRequest>,
    ) -> Result<Response<ChangeDeliveriesResponse>, Status> {
        let operator = operator(&request)?;
        let request = request.into_inner();
        let module = self.module_for(&operator, &self.state(), &request.module)?;
        let (kind, what) = match request.action() {
            Action::Retry => ("deliveries-retried", "retry dead letters"),
            Action::RetryPending => ("deliveries-retried", "retry all failed deliveries"),
            Action::Discard => ("deliveries-discarded", "discard dead letters"),
            Action::DiscardPending => ("deliveries-discarded", "discard all pending deliveries"),
        };
        let mut text = format!("operator requested to {what}");
        let DeliveryFilter { kind: of_kind, name, key } = request.filter.clone().unwrap_or_default();
        for (words, value) in [("of kind", of_kind), ("named", name), ("with key", key)] {
            if !value.is_empty() {
                text += &format!(" {words} {value:?}");
            }
        }
        text += &format!(" in {module}");
        let text = with_reason(text, &request.reason);
        // Record the request first, so that deliveries are never changed without an audit log entry.
        self.announce(
            &operator,
            request.author.clone(),
            Notice { module: module.clone(), kind: kind.to_owned(), text },
        )
        .await?;
        let mut changed = reports::change_deliveries(&self.node_info, &self.view, &request).await;
        match self.change_selected_jobs(&module, &request).await {
            Ok(count) => changed.count += count,
            Err(error) => changed.problems.push(error.to_string()),
        }
        Ok(Response::new(changed))
    }

    async fn pause_method(
        &self,
        request: Request<proto::PauseMethodRequest>,
    ) -> Result<Response<proto::PauseMethodResponse>, Status> {
        let operator = operator(&request)?;
        Ok(self.set_paused(&operator, request.into_inner()).await?)
    }

    async fn jobs(&self, request: Request<proto::JobsRequest>) -> Result<Response<proto::JobsResponse>, Status> {
        let operator = operator(&request)?;
        Ok(Response::new(self.list_jobs(&operator, request.get_ref()).await?))
    }

    async fn change_job(&self, request: Request<proto::ChangeJobRequest>) -> Result<Response<proto::Job>, Status> {
        let operator = operator(&request)?;
        Ok(Response::new(self.retry_or_cancel_job(&operator, request.into_inner()).await?))
    }

    async fn run_job(&self, request: Request<RunJobRequest>) -> Result<Response<proto::Job>, Status> {
        let operator = operator(&request)?;
        Ok(Response::new(self.run_cron_job(&operator, request.into_inner()).await?))
    }

    async fn audit(&self, _: Request<AuditRequest>) -> Result<Response<AuditResponse>, Status> {
        let state = self.state();
        Ok(Response::new(AuditResponse {
            previous: state.audit.previous.clone(),
            entries: state.audit.entries().collect(),
        }))
    }
}
