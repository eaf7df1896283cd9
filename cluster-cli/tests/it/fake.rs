//! A fake admin API backed by cluster state that tests can modify, with helpers to run the CLI against it.

use std::sync::{Arc, Mutex};

use futures_util::{StreamExt as _, stream};
use outpost_proto::{
    admin::v1::{
        self, AbortMoveRequest, ApplyRequest, AuditEntry, AuditRequest, AuditResponse, Changed, Cluster, ClusterModule,
        ClusterNode, CordonRequest, DescribeRequest, DescribeResponse, DrainRequest, Event, EventsRequest,
        ExplainRequest, ExplainResponse, HistoryRequest, HistoryResponse, ModuleHost, ModulePin, MoveRequest,
        MoveStatus, NodeVerdict, PinRequest, PlacementVersion, PlanRequest, PlanResponse, PlannedChange,
        RemoveNodeRequest, RollbackRequest, ScaleRequest, TreeRequest, TreeResponse, UnpinRequest, WatchRequest,
        admin_server::{Admin, AdminServer},
    },
    audit,
};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader, Lines},
    net::TcpListener,
    process::{Child, ChildStderr, Command},
    sync::{Notify, watch},
    task::JoinSet,
};
use tokio_stream::wrappers::{TcpListenerStream, WatchStream};
use tonic::{Request, Response, Status, codegen::BoxStream};

use crate::tool::{CliOutput, outpost, output};

#[derive(Clone)]
pub(crate) struct FakeCluster {
    pub(crate) address: String,
    cluster: Arc<watch::Sender<Cluster>>,
    events: Arc<watch::Sender<Vec<Event>>>,
    /// Log of the requests that the server received.
    requests: Arc<Mutex<Vec<String>>>,
    hang_up: Arc<Notify>,
    // The server is aborted when the last clone is dropped.
    _server: Arc<Mutex<JoinSet<()>>>,
}

impl FakeCluster {
    /// Starts a three-node cluster with `node-1` as the leader and the host of `cart`, `catalog` and `checkout`.
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let fake = Self {
            address: listener.local_addr().unwrap().to_string(),
            cluster: Arc::new(watch::Sender::new(cluster())),
            events: Arc::new(watch::Sender::new(vec![event(1, "placed", "cart", "cart is on node-1")])),
            requests: Arc::default(),
            hang_up: Arc::default(),
            _server: Arc::default(),
        };
        let service = FakeAdmin {
            cluster: fake.cluster.clone(),
            events: fake.events.clone(),
            requests: fake.requests.clone(),
            hang_up: fake.hang_up.clone(),
        };
        let server = tonic::transport::Server::builder();
        fake._server.lock().unwrap().spawn(async move {
            server.serve_with_incoming(AdminServer::new(service), TcpListenerStream::new(listener)).await.unwrap();
        });
        fake
    }

    /// Simulates a placement log entry that modifies a module.
    pub(crate) fn change_module(&self, name: &str, change: impl FnOnce(&mut ClusterModule)) {
        self.change(|cluster| change(cluster.modules.iter_mut().find(|module| module.name == name).unwrap()));
    }

    /// Simulates a placement log entry that modifies the cluster.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Cluster)) {
        self.cluster.send_modify(|cluster| {
            cluster.index += 1;
            change(cluster);
        });
    }

    /// Closes all open watch streams, as a node does when it shuts down.
    pub(crate) fn hang_up(&self) {
        self.hang_up.notify_waiters();
    }

    /// Advances a module's move to `phase`, with `bytes` of state copied.
    pub(crate) fn phase(&self, name: &str, phase: &str, bytes: u64) {
        self.change_module(name, |module| {
            let movement = module.active_move.as_mut().unwrap();
            phase.clone_into(&mut movement.phase);
            movement.bytes = bytes;
        });
    }

    pub(crate) fn push_event(&self, event: Event) {
        self.events.send_modify(|events| events.push(event));
    }

    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }

    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = outpost(args);
        command.env("OUTPOST_NODE", &self.address);
        command
    }

    pub(crate) async fn run(&self, args: &[&str]) -> CliOutput {
        output(self.command(args).spawn().unwrap()).await
    }

    /// Spawns the CLI and returns its stderr, so that a test can follow the progress output.
    pub(crate) fn begin(&self, args: &[&str]) -> (Child, Lines<BufReader<ChildStderr>>) {
        let mut child = self.command(args).spawn().unwrap();
        let stderr = BufReader::new(child.stderr.take().unwrap()).lines();
        (child, stderr)
    }
}

pub(crate) fn event(index: u64, kind: &str, module: &str, text: &str) -> Event {
    Event {
        index,
        at_ms: 1_700_000_000_000 + index,
        kind: kind.to_owned(),
        module: module.to_owned(),
        text: text.to_owned(),
        ..Event::default()
    }
}

pub(crate) fn host(node: &str, state: &str) -> ModuleHost {
    ModuleHost { node: node.to_owned(), state: state.to_owned(), error: String::new() }
}

fn cluster() -> Cluster {
    let node = |number: u16| ClusterNode {
        name: format!("node-{number}"),
        state: "ready".to_owned(),
        version: "1.2.3".to_owned(),
        ingress: format!("127.0.0.1:70{}0", number - 1),
        labels: [("zone".to_owned(), "a".to_owned())].into(),
        modules: if number == 1 { vec!["cart".to_owned(), "checkout".to_owned()] } else { Vec::new() },
        ..ClusterNode::default()
    };
    let module = |name: &str, kind: &str, replicas| ClusterModule {
        name: name.to_owned(),
        kind: kind.to_owned(),
        replicas,
        state: "serving".to_owned(),
        epoch: 2,
        index: 17,
        services: vec![format!("shop.v1.{name}")],
        hosts: vec![host("node-1", "serving")],
        ..ClusterModule::default()
    };
    Cluster {
        id: "c1".to_owned(),
        application: "shop".to_owned(),
        seen_by: "node-1".to_owned(),
        leader: "node-1".to_owned(),
        index: 100,
        placement: 4,
        nodes: vec![node(1), node(2), node(3)],
        modules: vec![
            module("cart", "exclusive", 0),
            module("catalog", "replicated", 1),
            module("checkout", "exclusive", 0),
        ],
        ..Cluster::default()
    }
}

struct FakeAdmin {
    cluster: Arc<watch::Sender<Cluster>>,
    events: Arc<watch::Sender<Vec<Event>>>,
    requests: Arc<Mutex<Vec<String>>>,
    hang_up: Arc<Notify>,
}

impl FakeAdmin {
    fn log(&self, what: String) {
        self.requests.lock().unwrap().push(what);
    }

    /// Commits a placement log entry on behalf of a request.
    fn commit(&self, change: impl FnOnce(&mut Cluster)) -> Result<Response<Changed>, Status> {
        let mut changed = Changed { changed: true, ..Changed::default() };
        self.cluster.send_modify(|cluster| {
            cluster.index += 1;
            change(cluster);
            changed.index = cluster.index;
            changed.placement = cluster.placement;
        });
        Ok(Response::new(changed))
    }

    fn unchanged(&self) -> Result<Response<Changed>, Status> {
        let cluster = self.cluster.borrow();
        Ok(Response::new(Changed { index: cluster.index, placement: cluster.placement, changed: false }))
    }

    fn check(&self, index: Option<u64>) -> Result<(), Status> {
        let placement = self.cluster.borrow().placement;
        match index {
            Some(index) if index != placement => {
                Err(Status::aborted(format!("expected version {index}, found {placement}")))
            }
            _ => Ok(()),
        }
    }

    fn module(&self, name: &str) -> ClusterModule {
        self.cluster.borrow().modules.iter().find(|module| module.name == name).cloned().unwrap()
    }
}

fn module<'a>(cluster: &'a mut Cluster, name: &str) -> &'a mut ClusterModule {
    cluster.modules.iter_mut().find(|module| module.name == name).unwrap()
}

/// Starts a move whose ID is the current log index.
pub(crate) fn start_move(cluster: &mut Cluster, name: &str, to: &str, by: &str) {
    let id = cluster.index;
    let module = module(cluster, name);
    module.state = "moving".to_owned();
    module.moving_to = to.to_owned();
    module.active_move = Some(MoveStatus {
        id,
        from: module.hosts[0].node.clone(),
        to: to.to_owned(),
        phase: "starting".to_owned(),
        started_ms: 1_700_000_000_000,
        author: by.to_owned(),
        ..MoveStatus::default()
    });
}

/// Ends a module's move without changing its host.
pub(crate) fn end_move(module: &mut ClusterModule) {
    module.state = "serving".to_owned();
    module.moving_to = String::new();
    module.active_move = None;
}

#[tonic::async_trait]
impl Admin for FakeAdmin {
    /// Reports a backlog of 20 calls from `cart` to `checkout`.
    async fn tree(&self, _: Request<TreeRequest>) -> Result<Response<TreeResponse>, Status> {
        let backlog =
            v1::Backlog { kind: "call".to_owned(), target: "checkout".to_owned(), waiting: 20, ..Default::default() };
        let cart = v1::SupervisedModule { name: "cart".to_owned(), backlogs: vec![backlog], ..Default::default() };
        let node = v1::SupervisedNode { name: "node-1".to_owned(), modules: vec![cart], ..Default::default() };
        Ok(Response::new(TreeResponse { nodes: vec![node] }))
    }

    async fn traffic(&self, _: Request<v1::TrafficRequest>) -> Result<Response<v1::TrafficResponse>, Status> {
        Err(Status::unimplemented("only tested against a real node"))
    }

    async fn top(&self, _: Request<v1::TopRequest>) -> Result<Response<v1::TopResponse>, Status> {
        Err(Status::unimplemented("only tested against a real node"))
    }

    async fn change_deliveries(
        &self,
        _: Request<v1::ChangeDeliveriesRequest>,
    ) -> Result<Response<v1::ChangeDeliveriesResponse>, Status> {
        let problems = vec!["node-3: node is down".to_owned()];
        Ok(Response::new(v1::ChangeDeliveriesResponse { count: 2, problems }))
    }

    async fn pause_method(
        &self,
        _: Request<v1::PauseMethodRequest>,
    ) -> Result<Response<v1::PauseMethodResponse>, Status> {
        Err(Status::unimplemented("only tested against a real node"))
    }

    async fn run_job(&self, _: Request<v1::RunJobRequest>) -> Result<Response<v1::Job>, Status> {
        Err(Status::unimplemented("only tested against a real node"))
    }

    /// Responds like a node that doesn't know the request's filters.
    async fn jobs(&self, _: Request<v1::JobsRequest>) -> Result<Response<v1::JobsResponse>, Status> {
        let job = v1::Job { id: "unfiltered".to_owned(), ..v1::Job::default() };
        Ok(Response::new(v1::JobsResponse { jobs: vec![job], ..v1::JobsResponse::default() }))
    }

    async fn change_job(&self, _: Request<v1::ChangeJobRequest>) -> Result<Response<v1::Job>, Status> {
        Err(Status::unimplemented("only tested against a real node"))
    }

    async fn adopt_store(&self, request: Request<v1::AdoptStoreRequest>) -> Result<Response<v1::Changed>, Status> {
        self.log(format!("adopt store by {}", request.get_ref().author));
        self.commit(|_| {})
    }

    /// Returns no entities, and a pending call count that grows by one with each request.
    async fn entities(&self, _: Request<v1::EntitiesRequest>) -> Result<Response<v1::EntitiesResponse>, Status> {
        let pending_calls = self.requests.lock().unwrap().len() as u64;
        self.log("entities".to_owned());
        Ok(Response::new(v1::EntitiesResponse { pending_calls, ..Default::default() }))
    }

    async fn schema(&self, _: Request<v1::SchemaRequest>) -> Result<Response<v1::SchemaResponse>, Status> {
        Ok(Response::new(v1::SchemaResponse::default()))
    }

    async fn query_entities(
        &self,
        _: Request<v1::QueryEntitiesRequest>,
    ) -> Result<Response<v1::QueryEntitiesResponse>, Status> {
        Err(Status::unimplemented("only tested against a real node"))
    }

    async fn rows(&self, _: Request<v1::RowsRequest>) -> Result<Response<v1::RowsResponse>, Status> {
        Err(Status::unimplemented("only tested against a real node"))
    }

    async fn measure(&self, _: Request<v1::MeasureRequest>) -> Result<Response<v1::MeasureResponse>, Status> {
        Err(Status::unimplemented("only tested against a real node"))
    }

    async fn deletions(&self, _: Request<v1::DeletionsRequest>) -> Result<Response<v1::DeletionsResponse>, Status> {
        Err(Status::unimplemented("only tested against a real node"))
    }

    async fn delete_prefix(&self, _: Request<v1::PrefixRequest>) -> Result<Response<v1::PrefixResponse>, Status> {
        Err(Status::unimplemented("only tested against a real node"))
    }

    async fn release_prefix(&self, _: Request<v1::PrefixRequest>) -> Result<Response<v1::PrefixResponse>, Status> {
        Err(Status::unimplemented("only tested against a real node"))
    }

    async fn put_entities(
        &self,
        _: Request<v1::PutEntitiesRequest>,
    ) -> Result<Response<v1::PutEntitiesResponse>, Status> {
        Err(Status::unimplemented("only tested against a real node"))
    }

    async fn adopt(&self, request: Request<v1::AdoptRequest>) -> Result<Response<v1::Changed>, Status> {
        let v1::AdoptRequest { module, from, .. } = request.into_inner();
        self.log(format!("adopt {module} from {from}"));
        self.commit(|_| {})
    }

    async fn deliveries(&self, _: Request<v1::DeliveriesRequest>) -> Result<Response<v1::DeliveriesResponse>, Status> {
        Err(Status::unimplemented("only tested against a real node"))
    }

    async fn split(&self, _: Request<v1::SplitRequest>) -> Result<Response<v1::SplitResponse>, Status> {
        Err(Status::unimplemented("only tested against a real node"))
    }

    /// Returns an audit log with a single entry.
    async fn audit(&self, _: Request<AuditRequest>) -> Result<Response<AuditResponse>, Status> {
        let entry = AuditEntry {
            index: 7,
            at_ms: 1_700_000_000_000,
            author: "ada".to_owned(),
            from: "127.0.0.1:5 at node-1".to_owned(),
            kind: "node-cordoned".to_owned(),
            text: "marked node-2 as unschedulable".to_owned(),
            hash: String::new(),
        };
        let entry = AuditEntry { hash: audit::hash(audit::GENESIS_HASH, &entry), ..entry };
        Ok(Response::new(AuditResponse { previous: audit::GENESIS_HASH.to_owned(), entries: vec![entry] }))
    }

    async fn describe(&self, _: Request<DescribeRequest>) -> Result<Response<DescribeResponse>, Status> {
        Ok(Response::new(DescribeResponse::default()))
    }

    type WatchStream = BoxStream<Cluster>;

    async fn watch(&self, _: Request<WatchRequest>) -> Result<Response<BoxStream<Cluster>>, Status> {
        let hang_up = self.hang_up.clone().notified_owned();
        Ok(Response::new(WatchStream::new(self.cluster.subscribe()).map(Ok).take_until(hang_up).boxed()))
    }

    async fn explain(&self, request: Request<ExplainRequest>) -> Result<Response<ExplainResponse>, Status> {
        let name = request.into_inner().module;
        let verdict = |node: &str, host, reason: &str| NodeVerdict {
            node: node.to_owned(),
            host,
            eligible: true,
            reason: reason.to_owned(),
        };
        Ok(Response::new(ExplainResponse {
            module: Some(self.module(&name)),
            rules: vec!["kind = exclusive (registration)".to_owned()],
            nodes: vec![verdict("node-1", true, "current host"), verdict("node-2", false, "hosted elsewhere")],
            events: self.events.borrow().clone(),
        }))
    }

    type EventsStream = BoxStream<Event>;

    async fn events(&self, request: Request<EventsRequest>) -> Result<Response<BoxStream<Event>>, Status> {
        let EventsRequest { after, follow } = request.into_inner();
        let later = move |events: Vec<Event>| events.into_iter().filter(move |event| event.index > after);
        if !follow {
            return Ok(Response::new(stream::iter(later(self.events.borrow().clone()).map(Ok)).boxed()));
        }
        let mut sent = 0;
        let news = WatchStream::new(self.events.subscribe()).flat_map(move |events| {
            let new: Vec<Event> = later(events).skip(sent).collect();
            sent += new.len();
            stream::iter(new.into_iter().map(Ok))
        });
        Ok(Response::new(news.boxed()))
    }

    async fn plan(&self, request: Request<PlanRequest>) -> Result<Response<PlanResponse>, Status> {
        let document = request.into_inner().document.unwrap();
        if document.text.contains("wrong") {
            return Err(Status::invalid_argument(format!("{}:1: unknown rule `wrong`", document.name)));
        }
        let index = self.cluster.borrow().placement;
        if document.text.trim().is_empty() {
            return Ok(Response::new(PlanResponse { index, ..PlanResponse::default() }));
        }
        let change = PlannedChange {
            module: "cart".to_owned(),
            from: vec!["node-1".to_owned()],
            to: vec!["node-2".to_owned()],
            reason: "pinned".to_owned(),
        };
        Ok(Response::new(PlanResponse {
            index,
            rules: vec!["+ module.cart.pin = \"node-2\"".to_owned()],
            changes: vec![change],
            unplaced: Vec::new(),
        }))
    }

    async fn apply(&self, request: Request<ApplyRequest>) -> Result<Response<Changed>, Status> {
        let ApplyRequest { document, check_index, author, reason } = request.into_inner();
        self.check(check_index)?;
        self.log(format!("apply by {author}: {reason}"));
        if document.unwrap().text.trim().is_empty() {
            return self.unchanged();
        }
        self.commit(|cluster| cluster.placement += 1)
    }

    async fn history(&self, _: Request<HistoryRequest>) -> Result<Response<HistoryResponse>, Status> {
        let version = |version| PlacementVersion {
            version,
            at_ms: 1_700_000_000_000,
            author: "ada@desk".to_owned(),
            reason: format!("reason {version}"),
            document: format!("# version {version}\n"),
        };
        Ok(Response::new(HistoryResponse { versions: vec![version(4), version(3)] }))
    }

    async fn rollback(&self, request: Request<RollbackRequest>) -> Result<Response<Changed>, Status> {
        let RollbackRequest { version, check_index, author, reason } = request.into_inner();
        self.check(check_index)?;
        self.log(format!("rollback to {version} by {author}: {reason}"));
        self.commit(|cluster| cluster.placement += 1)
    }

    async fn scale(&self, request: Request<ScaleRequest>) -> Result<Response<Changed>, Status> {
        let ScaleRequest { module: name, replicas, check_index, .. } = request.into_inner();
        self.check(check_index)?;
        if self.module(&name).kind != "replicated" {
            return Err(Status::failed_precondition(format!("cannot scale exclusive module `{name}`")));
        }
        self.log(format!("scale {name} to {replicas}"));
        self.commit(|cluster| {
            let module = module(cluster, &name);
            module.replicas = replicas;
            module.state = "degraded".to_owned();
        })
    }

    async fn pin(&self, request: Request<PinRequest>) -> Result<Response<Changed>, Status> {
        let PinRequest { module: name, node, reason, ttl_seconds, .. } = request.into_inner();
        self.log(format!("pin {name} to {node} for {ttl_seconds} s: {reason}"));
        self.commit(|cluster| {
            let module = module(cluster, &name);
            module.hosts = vec![host(&node, "serving")];
            module.pin = Some(ModulePin { node, reason, expires_ms: 0 });
        })
    }

    async fn unpin(&self, _: Request<UnpinRequest>) -> Result<Response<Changed>, Status> {
        self.unchanged()
    }

    async fn r#move(&self, request: Request<MoveRequest>) -> Result<Response<Changed>, Status> {
        let MoveRequest { module: name, node, check_index, discard_state, author, .. } = request.into_inner();
        let now = self.module(&name);
        if check_index.is_some_and(|index| index != now.index) {
            return Err(Status::aborted(format!("{name} is at index {}", now.index)));
        }
        if let Some(movement) = now.active_move {
            // Repeating a request returns the move that is already in progress.
            if movement.to == node {
                let placement = self.cluster.borrow().placement;
                return Ok(Response::new(Changed { index: movement.id, placement, changed: false }));
            }
            return Err(Status::failed_precondition(format!("the module is already moving to {}", movement.to)));
        }
        if now.hosts.iter().any(|host| host.node == node) {
            return self.unchanged();
        }
        self.log(format!("move {name} to {node} by {author}, discard_state {discard_state}"));
        self.commit(|cluster| start_move(cluster, &name, &node, &author))
    }

    async fn abort_move(&self, request: Request<AbortMoveRequest>) -> Result<Response<Changed>, Status> {
        let AbortMoveRequest { module: name, move_id, author, reason } = request.into_inner();
        let Some(movement) = self.module(&name).active_move else {
            return Err(Status::failed_precondition("no move is in progress"));
        };
        if move_id != 0 && move_id != movement.id {
            return Err(Status::failed_precondition(format!("a different move is in progress (move {})", movement.id)));
        }
        self.log(format!("abort {name} by {author}: {reason}"));
        self.commit(|cluster| end_move(module(cluster, &name)))
    }

    async fn drain(&self, request: Request<DrainRequest>) -> Result<Response<Changed>, Status> {
        let DrainRequest { node, author, reason, discard_state } = request.into_inner();
        if self.cluster.borrow().nodes.iter().any(|it| it.name == node && it.drained) {
            return self.unchanged();
        }
        self.log(format!("drain {node} by {author}: {reason}, discard_state {discard_state}"));
        self.commit(|cluster| {
            let node = cluster.nodes.iter_mut().find(|it| it.name == node).unwrap();
            node.cordoned = true;
            node.drained = true;
        })
    }

    async fn cordon(&self, request: Request<CordonRequest>) -> Result<Response<Changed>, Status> {
        let CordonRequest { node, cordoned, .. } = request.into_inner();
        self.commit(|cluster| {
            let node = cluster.nodes.iter_mut().find(|it| it.name == node).unwrap();
            node.cordoned = cordoned;
            node.drained &= cordoned;
        })
    }

    async fn remove_node(&self, request: Request<RemoveNodeRequest>) -> Result<Response<Changed>, Status> {
        let RemoveNodeRequest { node, .. } = request.into_inner();
        self.commit(|cluster| cluster.nodes.retain(|it| it.name != node))
    }
}
