//! Runs a node: its handle for the application, and its stop. `start` wires the parts.

pub(crate) mod app;
mod broadcast;
pub(crate) mod cluster;
mod credentials;
pub(crate) mod functions;
mod listeners;
mod load;
pub(crate) mod modules;
mod monitor;
mod pools;
mod readiness;
mod start;
mod store;
mod stuck;
pub(crate) mod subscribers;
pub mod testing;

use std::{future::pending, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::LocalBoxFuture;
use outpost_proto::{admin::v1::DescribeResponse, id::ModuleName, shard::abbreviate};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout_at},
};
use tonic_health::server::HealthReporter;

use crate::{
    broadcast::hub::Hub,
    call::{channel::Channel, handle::Handle, route::Route, table::Table},
    config::{Configuration, Settings},
    machine::{Runtimes, Threads},
    migration::Order,
    module::{Broadcast, Program, StartError},
    observe::export::Exporter,
    server::{Facts, Phase, Server, Sockets},
    store::node_store::NodeStore,
    util::first_value,
};

pub use app::App;
use cluster::Cluster;
pub use cluster::NodeFailure;

/// A running node: the modules of a program that are placed on it, and the listeners for clients, nodes and operators.
///
/// Dropping a node ends everything at once. [`Node::stop`] hands its modules over and lets calls finish.
///
/// ```no_run
/// # use outpost_docs::{app, v1::{CounterHandle, Name}};
/// # #[tokio::main] async fn main() -> Result<(), outpost::BoxError> {
/// let node = app().start(&outpost::ConfigSources::on_free_ports()).await?;
/// let counter: CounterHandle = node.handle()?;
/// counter.add(Name { name: "ada".into() }).await?;
/// node.stop().await;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Node {
    phase: watch::Sender<Phase>,
    health_address: Option<SocketAddr>,
    metrics_address: Option<SocketAddr>,
    facts: Arc<Facts>,
    ingress: Server,
    admin: Option<Server>,
    health: HealthReporter,
    /// The table of the ingress.
    served: Arc<Table>,
    settings: Settings,
    table: Arc<Table>,
    orders: mpsc::Sender<Order>,
    cluster: Cluster,
    store: Option<Arc<NodeStore>>,
    topics: Arc<Hub>,
    sockets: Arc<Sockets>,
    /// The driver and the node's other background tasks. Dropping the set ends them.
    _tasks: JoinSet<()>,
    /// The module that is stuck, once the node has given all modules away.
    stuck: watch::Receiver<Option<ModuleName>>,
    traces: Option<Exporter>,
    _control: Threads,
}

/// Modules' tasks get this long to end, even if calls have used up the time to stop.
const LAST_GRACE: Duration = Duration::from_secs(5);

/// The work that the stop of a node has cut off, and the state that it has lost. The default is a clean stop.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StopReport {
    /// Calls in flight at the deadline.
    pub calls_cancelled: usize,
    /// Modules' tasks that still ran at the deadline.
    pub tasks_aborted: usize,
    /// Modules and shards whose state should have been saved, and was not. The log names each.
    pub states_lost: usize,
}

/// The error for a service that no module of this program serves.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no module of this program serves `{0}`")]
pub struct UnknownServiceError(&'static str);

impl Node {
    /// The future is boxed, so that this crate compiles the start, and no application compiles it again.
    #[inline(never)]
    pub(crate) fn start(
        app: App,
        program: Program,
        configuration: Configuration,
    ) -> LocalBoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let control = Threads::for_control()
                .map_err(|error| StartError::Cluster(format!("can't start the control threads: {error}")))?;
            let runtimes = Runtimes { control: control.clone(), workers: Threads::current() };
            control.around(Box::pin(start::wire(app, program, configuration, runtimes))).await
        })
    }

    /// Returns the address for clients, with the port that was chosen if the setting said 0.
    #[must_use]
    pub fn ingress_address(&self) -> SocketAddr {
        self.ingress.address
    }

    /// Returns the address for operators.
    #[must_use]
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(|server| server.address)
    }

    /// Returns the address for an orchestrator's probes, if it was set.
    #[must_use]
    pub fn health_address(&self) -> Option<SocketAddr> {
        self.health_address
    }

    /// Returns the address for Prometheus, if it was set.
    #[must_use]
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics_address
    }

    /// Returns the address for other nodes.
    #[must_use]
    pub fn cluster_address(&self) -> SocketAddr {
        self.cluster.address
    }

    /// Returns a transport for stock tonic clients. It reaches every module, wherever the module is.
    #[must_use]
    pub fn channel(&self) -> Channel {
        Channel::new(Arc::clone(&self.table))
    }

    /// Waits until the node can't be part of its cluster any more, and returns the reason: another process has its
    /// name, a module is stuck, or its gossip, its placement log or the driver of its modules has ended. Then the node
    /// should be stopped, and the process should end.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn failed(&self) -> NodeFailure {
        tokio::select! {
            failure = self.cluster.failed() => failure,
            () = self.orders.closed() => NodeFailure::Modules,
            module = first_value(self.stuck.clone()) => NodeFailure::Stuck(module),
        }
    }

    /// Returns a view into this node, for the simulation.
    #[cfg(outpost_simulation)]
    #[doc(hidden)]
    #[must_use]
    pub fn observer(&self) -> crate::observer::Observer {
        crate::observer::Observer::new(&self.cluster, Arc::clone(&self.table))
    }

    /// Returns a handle for code that is not a module.
    ///
    /// # Errors
    /// [`UnknownServiceError`] if no module serves the handle's service.
    pub fn handle<H: Handle>(&self) -> Result<H, UnknownServiceError> {
        let slot = self.table.service(H::SERVICE).map_err(|_| UnknownServiceError(H::SERVICE))?;
        Ok(H::from_route(Route::new(Arc::clone(slot))))
    }

    /// Returns a live topic for code that is not a module.
    #[must_use]
    pub fn broadcast<M: prost::Name + Default + 'static>(&self) -> Broadcast<M> {
        Broadcast::of(&self.topics)
    }

    /// Returns the table of all modules, on this node and on others.
    #[cfg(feature = "measure")]
    pub(crate) fn table(&self) -> Arc<Table> {
        Arc::clone(&self.table)
    }

    /// Returns the facts about the node. They remain available while it stops.
    pub(crate) fn facts(&self) -> Arc<Facts> {
        Arc::clone(&self.facts)
    }

    /// Describes the node and its modules, as the admin API does.
    #[must_use]
    pub fn describe(&self) -> DescribeResponse {
        self.facts.describe()
    }

    /// Stops the node. It reports itself as not ready, and hands its modules over to other nodes, if there are any.
    /// After `ingress.stop_delay` it admits no more connections, lets calls in flight finish, and ends its modules. After `node.stop_timeout`
    /// it cuts off what is left. Modules' tasks get at least 5 seconds to end.
    ///
    /// # Cancel safety
    /// Dropping the future ends everything at once, as dropping the node does.
    pub async fn stop(mut self) -> StopReport {
        let deadline = Instant::now() + self.settings.node.stop_timeout.get();
        let lost_before = self.facts.losses();
        self.facts.stopping.set(()).ok();
        self.phase.send_replace(Phase::Stopping);
        for service in self.served.slots().map(|slot| slot.service()).chain([""]) {
            self.health.set_service_status(service, tonic_health::ServingStatus::NotServing).await;
        }
        let port_closes = Instant::now() + self.settings.ingress.stop_delay.get();
        if self.sockets.count() > 0 {
            // By then balancers send the clients elsewhere. The modules are still here, so each socket works until its turn.
            sleep_until(port_closes).await;
        }
        self.sockets.end_in_turn(self.settings.node.stop_timeout.get() / 4).await;
        let departure = self.cluster.go();
        // Half of the time: modules that can't be handed over must not use up the time that calls in flight need.
        let handed_over = Instant::now() + self.settings.node.stop_timeout.get() / 2;
        if timeout_at(handed_over, self.cluster.handed_over()).await.is_err() {
            let modules = abbreviate(self.cluster.not_handed_over().iter().map(ModuleName::as_str));
            tracing::warn!(
                modules,
                "some modules were not moved within half of node.stop_timeout: other nodes will recover them as after \
                 a crash"
            );
        }
        if Instant::now() < port_closes {
            sleep_until(port_closes).await;
        }
        let _ = self.orders.send(Order::Drain).await;
        // Other nodes then call the modules elsewhere, or wait until they are placed.
        self.cluster.refuse_calls();
        self.topics.closed.cancel();
        let passing = [self.ingress.passing_streams(), self.cluster.passing_streams()];
        let end_streams = async {
            sleep(self.settings.cluster.stream_grace_period.get()).await;
            for streams in passing {
                streams.cancel();
            }
            pending().await
        };
        let calls_cancelled = tokio::select! {
            biased;
            cut = async { self.ingress.finish(deadline).await + self.cluster.finish_calls(deadline).await } => cut,
            never = end_streams => never,
        };
        if calls_cancelled > 0 {
            self.facts.tell_cut();
        }
        self.ingress.end().await;
        let grace = deadline.saturating_duration_since(Instant::now()).max(LAST_GRACE);
        let (done, response) = oneshot::channel();
        let _ = self.orders.send(Order::Stop { grace, done }).await;
        let tasks_aborted = response.await.unwrap_or_default();
        if let Some(store) = &self.store {
            store.write_mark().await;
        }
        self.cluster.leave(departure, deadline).await;
        if let Some(admin) = self.admin {
            admin.stop(Instant::now()).await;
        }
        if let Some(traces) = self.traces {
            traces.finish().await;
        }
        StopReport { calls_cancelled, tasks_aborted, states_lost: self.facts.losses() - lost_before }
    }
}
