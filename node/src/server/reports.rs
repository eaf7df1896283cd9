//! Collects what only each node knows: its supervision tree, its calls, its busy shards and keys, and its deliveries. The
//! nodes are asked when an operator looks.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{Arc, LazyLock},
    time::Duration,
};

use futures_util::future::join_all;
use outpost_proto::{
    admin::v1::{
        BusyKey, BusyShard, ChangeDeliveriesRequest, ChangeDeliveriesResponse, DeliveriesRequest, DeliveriesResponse,
        MethodTraffic, NodeTraffic, PutEntitiesRequest, SupervisedNode, TopRequest, TopResponse, TrafficResponse,
        TreeResponse, change_deliveries_request::Action,
    },
    cluster::v1::{
        NodeChangeDeliveriesRequest, NodeDeliveriesRequest, NodePutRequest, NodePutResponse, NodeTopRequest,
        ReportRequest,
        supervision_client::SupervisionClient,
        supervision_server::{Supervision, SupervisionServer},
    },
    id::{ModuleName, NodeId},
    shard::{AsKey as _, HashRange},
};
use tokio::{
    sync::{oneshot, watch},
    time::{sleep, timeout},
};
use tonic::{Request, Response, Status, transport::Channel};

use super::view::{Facts, View};
use crate::{
    context::error::CallError,
    host::{
        census::Import,
        deliveries::Selection,
        inbox::{OrderError, OrderResult},
        shard::Shard,
    },
    machine::clock,
    observe::counters::{BOUNDS_US, Durations},
};

/// How long a node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a shard may take to carry an order out.
const ORDER_TIMEOUT: Duration = Duration::from_secs(6);
/// The most keys or deliveries in an answer.
pub(super) const MAX_LISTED: usize = 1000;
/// The age up to which a trace is named as an example.
const RECENT_MS: u64 = 60_000;

/// Returns the service by which other nodes ask for this node's part.
pub(crate) fn server(facts: Arc<Facts>, cluster: watch::Receiver<String>) -> SupervisionServer<impl Supervision> {
    SupervisionServer::new(Reporter { facts, cluster })
}

struct Reporter {
    facts: Arc<Facts>,
    cluster: watch::Receiver<String>,
}

impl Reporter {
    fn facts(&self, cluster: &str) -> Result<&Facts, CallError> {
        if cluster == *self.cluster.borrow() { Ok(&self.facts) } else { Err(CallError::WrongCluster) }
    }
}

#[tonic::async_trait]
impl Supervision for Reporter {
    async fn report(&self, request: Request<ReportRequest>) -> Result<Response<SupervisedNode>, Status> {
        Ok(Response::new(own_tree(self.facts(&request.get_ref().cluster)?)))
    }

    async fn traffic(&self, request: Request<ReportRequest>) -> Result<Response<NodeTraffic>, Status> {
        Ok(Response::new(own_traffic(self.facts(&request.get_ref().cluster)?)))
    }

    async fn top(&self, request: Request<NodeTopRequest>) -> Result<Response<TopResponse>, Status> {
        let NodeTopRequest { cluster, request } = request.into_inner();
        Ok(Response::new(own_top(self.facts(&cluster)?, &request.unwrap_or_default()).await))
    }

    async fn deliveries(
        &self,
        request: Request<NodeDeliveriesRequest>,
    ) -> Result<Response<DeliveriesResponse>, Status> {
        let NodeDeliveriesRequest { cluster, request } = request.into_inner();
        Ok(Response::new(own_deliveries(self.facts(&cluster)?, &request.unwrap_or_default())))
    }

    async fn change_deliveries(
        &self,
        request: Request<NodeChangeDeliveriesRequest>,
    ) -> Result<Response<ChangeDeliveriesResponse>, Status> {
        let NodeChangeDeliveriesRequest { cluster, request } = request.into_inner();
        Ok(Response::new(own_change(self.facts(&cluster)?, &request.unwrap_or_default()).await))
    }

    async fn put_entities(&self, request: Request<NodePutRequest>) -> Result<Response<NodePutResponse>, Status> {
        let NodePutRequest { cluster, request } = request.into_inner();
        Ok(Response::new(own_put(self.facts(&cluster)?, &request.unwrap_or_default()).await))
    }
}

/// The reason why a node's part of a report is missing.
#[derive(Debug, thiserror::Error)]
enum ReportError {
    #[error("the node is dead")]
    Dead,
    #[error("the node does not answer: {}", .0.message())]
    Failed(Status),
    #[error("the node did not answer within {0:?}")]
    Timeout(Duration),
}

/// Asks all other nodes at once, while `own` makes this node's answer. `ask` gets a client and the cluster's id. A node
/// that does not answer within `time_limit` is listed with the reason.
async fn ask_all<T, F: Future<Output = Result<Response<T>, Status>>>(
    view: &View,
    time_limit: Duration,
    own: impl Future<Output = T>,
    ask: impl Fn(SupervisionClient<Channel>, String) -> F,
) -> BTreeMap<NodeId, Result<T, ReportError>> {
    let state = Arc::clone(&view.log.state().borrow());
    let members = Arc::clone(&view.members.borrow());
    let mut asked = Vec::new();
    for (name, member) in members.iter().filter(|(name, _)| **name != view.me && state.incarnation(name).is_some()) {
        let response = if member.alive {
            Some(ask(SupervisionClient::new(view.log.channel(member.address, name)), state.cluster.clone()))
        } else {
            None
        };
        asked.push(async move {
            let Some(response) = response else { return (name.clone(), Err(ReportError::Dead)) };
            let response = match timeout(time_limit, response).await {
                Ok(Ok(response)) => Ok(response.into_inner()),
                Ok(Err(status)) => Err(ReportError::Failed(status)),
                Err(_) => Err(ReportError::Timeout(time_limit)),
            };
            (name.clone(), response)
        });
    }
    let (others, own) = tokio::join!(join_all(asked), own);
    others.into_iter().chain([(view.me.clone(), Ok(own))]).collect()
}

fn problems<T>(responses: &BTreeMap<NodeId, Result<T, ReportError>>) -> Vec<String> {
    responses.iter().filter_map(|(node, response)| Some(format!("{node}: {}", response.as_ref().err()?))).collect()
}

pub(super) async fn tree(facts: &Facts, view: &View) -> TreeResponse {
    let responses = ask_all(view, TIMEOUT, async { own_tree(facts) }, |mut node, cluster| async move {
        node.report(ReportRequest { cluster }).await
    })
    .await;
    let nodes = responses.into_iter().map(|(name, response)| SupervisedNode {
        name: name.to_string(),
        ..response.unwrap_or_else(|error| SupervisedNode { error: error.to_string(), ..SupervisedNode::default() })
    });
    TreeResponse { nodes: nodes.collect() }
}

fn own_tree(facts: &Facts) -> SupervisedNode {
    SupervisedNode { modules: facts.supervised(), ..SupervisedNode::default() }
}

pub(super) async fn traffic(facts: &Facts, view: &View) -> TrafficResponse {
    let responses = ask_all(view, TIMEOUT, async { own_traffic(facts) }, |node, cluster| async move {
        node.max_decoding_message_size(usize::MAX).traffic(ReportRequest { cluster }).await
    })
    .await;
    let problems = problems(&responses);
    let nodes = responses
        .into_iter()
        .filter_map(|(name, response)| Some(NodeTraffic { name: name.to_string(), ..response.ok()? }));
    TrafficResponse { nodes: nodes.collect(), problems }
}

fn own_traffic(facts: &Facts) -> NodeTraffic {
    static CORES: LazyLock<u32> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32));
    let mut calls = Vec::new();
    let mut served = Vec::new();
    let recent = clock::wall().0.saturating_sub(RECENT_MS);
    for module in facts.modules() {
        let durations = &module.observer.metrics.served;
        if module.host.instances.any() && !durations.is_empty() {
            served.push(timed(&module.name, durations));
        }
        for series in module.observer.methods.all() {
            calls.extend(series.tallies().map(|(locality, tally)| {
                let slow = tally.exemplars().into_values().rfind(|exemplar| exemplar.at.0 > recent);
                MethodTraffic {
                    method: series.method.clone(),
                    from: series.from.clone(),
                    route: locality.as_str().to_owned(),
                    codes: tally.codes.counts().into(),
                    trace_id: slow.map(|exemplar| exemplar.trace.to_string()).unwrap_or_default(),
                    ..timed(&module.name, &tally.durations)
                }
            }));
        }
    }
    NodeTraffic {
        name: String::new(),
        started_ms: facts.started_at.0,
        uptime_us: facts.started.elapsed().as_micros() as u64,
        cpu_us: clock::cpu().as_micros() as u64,
        cores: *CORES,
        bounds_us: BOUNDS_US.into(),
        calls,
        served,
        modules: facts.supervised(),
    }
}

/// Returns a traffic entry that has only the module and its call durations.
fn timed(module: &ModuleName, durations: &Durations) -> MethodTraffic {
    let (buckets, sum) = durations.counts();
    MethodTraffic {
        module: module.to_string(),
        durations: buckets.into(),
        sum_ns: sum.as_nanos() as u64,
        ..MethodTraffic::default()
    }
}

pub(super) async fn top(facts: &Facts, view: &View, request: &TopRequest) -> TopResponse {
    let responses = ask_all(view, TIMEOUT + window(request), own_top(facts, request), |mut node, cluster| async move {
        node.top(NodeTopRequest { cluster, request: Some(request.clone()) }).await
    })
    .await;
    let mut top = TopResponse { problems: problems(&responses), ..TopResponse::default() };
    let mut calls = BTreeMap::new();
    for (node, response) in responses {
        let TopResponse { shards, keys, .. } = response.unwrap_or_default();
        top.shards.extend(shards.into_iter().map(|shard| BusyShard { node: node.to_string(), ..shard }));
        for it in keys {
            *calls.entry((it.key, it.shard)).or_default() += it.calls;
        }
    }
    top.keys = calls.into_iter().map(|((key, shard), calls)| BusyKey { key, shard, calls }).collect();
    top.keys.sort_by_key(|key| Reverse(key.calls));
    top.keys.truncate(MAX_LISTED);
    top.shards.sort_by_key(|shard| Reverse((shard.calls, shard.bytes)));
    top
}

fn window(request: &TopRequest) -> Duration {
    Duration::from_millis(request.window_ms.clamp(100, 10_000).into())
}

async fn own_top(facts: &Facts, request: &TopRequest) -> TopResponse {
    let Some(module) = facts.module(&request.module) else { return TopResponse::default() };
    let watch = module.hot_keys.watch();
    let shards = module.whole.leaves();
    let before: Vec<u64> = shards.iter().map(|shard| shard.usage().calls()).collect();
    sleep(window(request)).await;
    let keys = watch.end().into_iter().filter_map(|(key, calls)| {
        let shard = shards.iter().find(|shard| shard.range.contains(&key))?.name.to_string();
        Some(BusyKey { key: key.to_string(), shard, calls })
    });
    let here = shards.iter().zip(before).filter_map(|(shard, before)| {
        let usage = Some(shard.usage()).filter(|usage| usage.is_here())?;
        Some(BusyShard {
            name: shard.name.to_string(),
            node: String::new(),
            calls: usage.calls().saturating_sub(before),
            entities: usage.entities(),
            bytes: usage.bytes,
        })
    });
    TopResponse { shards: here.collect(), keys: keys.collect(), problems: Vec::new() }
}

/// Returns the deliveries that the owners of a module's shards know.
pub(super) async fn deliveries(facts: &Facts, view: &View, request: &DeliveriesRequest) -> DeliveriesResponse {
    let responses = ask_all(view, TIMEOUT, async { own_deliveries(facts, request) }, |mut node, cluster| async move {
        node.deliveries(NodeDeliveriesRequest { cluster, request: Some(request.clone()) }).await
    })
    .await;
    let mut all = DeliveriesResponse { problems: problems(&responses), ..DeliveriesResponse::default() };
    for listed in responses.into_values().flatten() {
        merge(&mut all, listed, request);
    }
    all
}

fn own_deliveries(facts: &Facts, request: &DeliveriesRequest) -> DeliveriesResponse {
    let selection = Selection::new(request.filter.as_ref(), request.only_dead_letters);
    let mut own = DeliveriesResponse::default();
    for shard in facts.module(&request.module).into_iter().flat_map(|module| module.whole.leaves()) {
        let sources = shard.usage().deliveries.all();
        for source in sources.iter().filter(|source| selection.has_kind(source.kind())) {
            let mut listed = source.list(&selection, MAX_LISTED.min(request.limit as usize));
            for delivery in &mut listed.deliveries {
                delivery.shard = shard.name.to_string();
            }
            merge(&mut own, listed, request);
        }
    }
    own
}

/// Adds a list to another, and keeps the deliveries that are due first.
pub(super) fn merge(all: &mut DeliveriesResponse, part: DeliveriesResponse, request: &DeliveriesRequest) {
    all.total += part.total;
    all.deliveries.extend(part.deliveries);
    all.deliveries.sort_by_key(|delivery| delivery.due_ms);
    all.deliveries.truncate(MAX_LISTED.min(request.limit as usize));
}

pub(super) async fn change_deliveries(
    facts: &Facts,
    view: &View,
    request: &ChangeDeliveriesRequest,
) -> ChangeDeliveriesResponse {
    let responses =
        ask_all(view, TIMEOUT + ORDER_TIMEOUT, own_change(facts, request), |mut node, cluster| async move {
            node.change_deliveries(NodeChangeDeliveriesRequest { cluster, request: Some(request.clone()) }).await
        })
        .await;
    let mut all = ChangeDeliveriesResponse { count: 0, problems: problems(&responses) };
    for response in responses.into_values().flatten() {
        all.count += response.count;
        all.problems.extend(response.problems);
    }
    all
}

async fn own_change(facts: &Facts, request: &ChangeDeliveriesRequest) -> ChangeDeliveriesResponse {
    let action = request.action();
    let selection = Selection::new(request.filter.as_ref(), action != Action::DiscardPending);
    let mut orders = Vec::new();
    for shard in facts.module(&request.module).into_iter().flat_map(|module| module.whole.leaves()) {
        let sources = shard.usage().deliveries.all();
        for source in sources.iter().filter(|source| selection.has_kind(source.kind())) {
            // Most shards have nothing to change, and need not ask the store.
            let has_some = source
                .backlogs()
                .iter()
                .any(|it| it.dead_letters > 0 || (it.waiting > 0 && !selection.only_dead_letters));
            if has_some {
                orders.push(result_of(shard, source.orders().add((selection.clone(), action))));
            }
        }
    }
    let mut own = ChangeDeliveriesResponse::default();
    for result in join_all(orders).await {
        match result {
            Ok(count) => own.count += count,
            Err(problem) => own.problems.push(problem.to_string()),
        }
    }
    own
}

/// Waits until a shard has carried out an order.
async fn result_of(shard: &Shard, result: oneshot::Receiver<OrderResult>) -> OrderResult {
    let name = &shard.name;
    match timeout(ORDER_TIMEOUT, result).await.ok().and_then(Result::ok) {
        None => Err(OrderError::Failed(format!("{name}: it is not done yet, or moves"))),
        Some(Err(OrderError::Failed(error))) => Err(OrderError::Failed(format!("{name}: {error}"))),
        Some(result) => result,
    }
}

/// Sends entities to all nodes, each of which writes those that it owns. A node that owns none need not answer.
pub(super) async fn put(facts: &Facts, view: &View, request: &PutEntitiesRequest) -> NodePutResponse {
    let responses = ask_all(view, TIMEOUT + ORDER_TIMEOUT, own_put(facts, request), |mut node, cluster| async move {
        node.put_entities(NodePutRequest { cluster, request: Some(request.clone()) }).await
    })
    .await;
    let no_response = problems(&responses);
    let mut all = NodePutResponse::default();
    for response in responses.into_values().flatten() {
        all.handled += response.handled;
        all.written += response.written;
        all.problems.extend(response.problems);
        all.refusals.extend(response.refusals);
    }
    all.problems.extend(no_response);
    all
}

async fn own_put(facts: &Facts, request: &PutEntitiesRequest) -> NodePutResponse {
    let hashes: Vec<HashRange> = request.entities.iter().map(|entity| HashRange::of(entity.key.key_hash())).collect();
    let module = facts.module(&request.module);
    let mut orders = Vec::new();
    for shard in module.into_iter().flat_map(|module| module.whole.leaves()) {
        let own = request.entities.iter().zip(&hashes).filter(|(_, hash)| shard.range.overlaps(**hash));
        let entities: Vec<_> = own.map(|(entity, _)| entity.clone()).collect();
        let count = entities.len() as u64;
        let Some(census) = shard.usage().census.clone() else { continue };
        if count == 0 || facts.catalog(&request.module).is_none() {
            continue;
        }
        let overwrite = request.overwrite;
        let import = if request.check_only { Import::Check(entities) } else { Import::Put { entities, overwrite } };
        let written = result_of(shard, census.imports().add(import));
        orders.push(async move { (count, written.await) });
    }
    let mut own = NodePutResponse::default();
    for (count, written) in join_all(orders).await {
        match written {
            Ok(written) => {
                own.handled += count;
                own.written += written;
            }
            Err(OrderError::Unreadable(refusal)) => own.refusals.push(refusal),
            Err(OrderError::Failed(problem)) => own.problems.push(problem),
        }
    }
    own
}
