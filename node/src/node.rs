//! The [`Node`] handle and graceful shutdown.
//!
//! The startup sequence is in the `start` module.

pub(crate) mod app;
mod attempts;
mod broadcast;
pub(crate) mod cluster;
mod conversion;
mod credentials;
mod entities;
pub(crate) mod functions;
mod listeners;
mod load;
pub(crate) mod modules;
mod monitor;
mod pools;
mod readiness;
#[cfg(feature = "sqlx")]
pub(crate) mod sql;
mod start;
mod store;
mod store_url;
mod stuck;
pub(crate) mod subscribers;
pub mod testing;
pub(crate) mod trace_export;

use std::{future::pending, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::LocalBoxFuture;
use outpost_call::routing::{channel::Channel, handle::Handle, route::Route, table::ServiceTable};
use outpost_core::{
    config::{Configuration, Settings},
    machine::{Runtimes, Threads},
    util::first_value,
};
use outpost_jobs::{delivery::running::RunningDeliveries, runner::JobRunner};
use outpost_module::{Broadcast, StartError, broadcast::hub::BroadcastHub};
use outpost_proto::{admin::v1::DescribeResponse, id::ModuleName, shard::abbreviate};
use outpost_server::{IngressServer, NodeInfo, NodePhase, SocketTracker, moves::DriverCommand};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout_at},
};
use tokio_util::sync::DropGuard;
use tonic_health::server::HealthReporter;

use crate::{module::program::Program, node::trace_export::Exporter};
use cluster::Cluster;

pub use app::App;
pub use cluster::NodeFailure;

/// A handle to a running node.
///
/// A node hosts the modules that the cluster places on it, and listens for clients, other nodes and operators. Nodes
/// are created by [`App::start`].
///
/// Dropping the handle aborts the node immediately. Use [`Node::stop`] to hand its modules over and let in-flight calls
/// finish first.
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
    phase: watch::Sender<NodePhase>,
    health_address: Option<SocketAddr>,
    metrics_address: Option<SocketAddr>,
    info: Arc<NodeInfo>,
    ingress: IngressServer,
    admin: Option<IngressServer>,
    health: HealthReporter,
    /// Routing table for the gRPC services exposed at the ingress.
    served: Arc<ServiceTable>,
    settings: Settings,
    /// Whether `node.stop_timeout` has been set. The default doesn't apply to jobs, which have timeouts of their own.
    has_stop_timeout: bool,
    table: Arc<ServiceTable>,
    driver_commands: mpsc::Sender<DriverCommand>,
    cluster: Cluster,
    #[cfg(outpost_simulation)]
    store: Option<Arc<outpost_store::node_store::NodeStore>>,
    topics: Arc<BroadcastHub>,
    sockets: Arc<SocketTracker>,
    #[cfg(feature = "axum")]
    live: Arc<outpost_live::LiveNode>,
    #[cfg(feature = "sqlx")]
    follower: Option<outpost_postgres::PrimaryFollower>,
    jobs: Arc<JobRunner>,
    deliveries: RunningDeliveries,
    _abort_deliveries: DropGuard,
    /// The module driver and other background tasks, which are aborted when the node is dropped.
    _tasks: JoinSet<()>,
    /// If a module gets stuck, this receives its name after all modules have been moved off this node.
    stuck: watch::Receiver<Option<ModuleName>>,
    traces: Option<Exporter>,
    _control: Threads,
    /// The lock on the node's name, which is released last.
    _name_lock: Option<std::fs::File>,
}

/// Minimum time that module tasks are given to exit, even if draining calls used up the entire stop timeout.
const MIN_TASK_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// Maximum time over which WebSockets are closed.
const MAX_SOCKET_CLOSING_TIME: Duration = Duration::from_secs(5);

/// A summary of the work that was cancelled during [`Node::stop`].
///
/// After a clean shutdown, all counts are zero, which is also the default value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StopReport {
    /// Number of calls that were still in flight at the deadline.
    pub calls_cancelled: usize,
    /// Number of jobs, events and one-way calls that the node was still delivering at the deadline.
    pub deliveries_interrupted: usize,
    /// Number of module tasks that were still running at the deadline.
    pub tasks_aborted: usize,
}

/// Error returned by [`Node::handle`] when no module provides the requested service.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("service `{0}` is not provided by any module in this program")]
pub struct UnknownServiceError(&'static str);

impl Node {
    /// Starts a node.
    ///
    /// The future is boxed so that the startup code is compiled once in this crate instead of in every application.
    #[inline(never)]
    pub(crate) fn start(
        app: App,
        program: Program,
        configuration: Configuration,
    ) -> LocalBoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let control = Threads::for_control()
                .map_err(|error| StartError::Cluster(format!("failed to spawn the control threads: {error}")))?;
            let runtimes = Runtimes { control: control.clone(), workers: Threads::current() };
            control.around(Box::pin(start::wire(app, program, configuration, runtimes))).await
        })
    }

    /// Returns the address that the ingress is listening on.
    ///
    /// This is useful for finding out which port was assigned when `ingress.listen` specifies port 0.
    #[must_use]
    pub fn ingress_address(&self) -> SocketAddr {
        self.ingress.address
    }

    /// Returns the address of the admin API, or `None` if it is disabled.
    #[must_use]
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(|server| server.address)
    }

    /// Returns the address that serves health probes, or `None` if `health.listen` is not set.
    #[must_use]
    pub fn health_address(&self) -> Option<SocketAddr> {
        self.health_address
    }

    /// Returns the address of the Prometheus endpoint, or `None` if `metrics.listen` is not set.
    #[must_use]
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics_address
    }

    /// Returns the address that other nodes use to connect to this node.
    #[must_use]
    pub fn cluster_address(&self) -> SocketAddr {
        self.cluster.address
    }

    /// Returns a channel for use with generated tonic clients.
    ///
    /// Calls on the channel are routed to whichever node currently hosts the module.
    #[must_use]
    pub fn channel(&self) -> Channel {
        Channel::new(Arc::clone(&self.table))
    }

    /// Waits for a failure that prevents the node from remaining in the cluster.
    ///
    /// This happens if another process takes over the node's name, if a module is stuck, or if gossip or the module driver
    /// terminates. Losing other nodes or the store is not a failure. When this method
    /// returns, the caller should stop the node and exit the process.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn failed(&self) -> NodeFailure {
        tokio::select! {
            failure = self.cluster.failed() => failure,
            () = self.driver_commands.closed() => NodeFailure::Modules,
            module = first_value(self.stuck.clone()) => NodeFailure::Stuck(module),
        }
    }

    /// Returns an observer that lets the simulation inspect this node.
    #[cfg(outpost_simulation)]
    #[doc(hidden)]
    #[must_use]
    pub fn observer(&self) -> crate::observer::NodeInspector {
        crate::observer::NodeInspector::new(&self.cluster, Arc::clone(&self.table), self.store.clone())
    }

    /// Returns a handle for calling a service from outside of a module, such as from a test.
    ///
    /// # Errors
    /// Returns [`UnknownServiceError`] if no module provides the handle's service.
    pub fn handle<H: Handle>(&self) -> Result<H, UnknownServiceError> {
        let slot = self.table.service(H::SERVICE).map_err(|_| UnknownServiceError(H::SERVICE))?;
        Ok(H::from_route(Route::new(Arc::clone(slot))))
    }

    /// Returns the broadcast topic for messages of type `M`, for use outside of a module.
    #[must_use]
    pub fn broadcast<M: crate::Event>(&self) -> Broadcast<M> {
        Broadcast::of(&self.topics)
    }

    /// Returns the routing table for all modules, both local and remote.
    #[cfg(feature = "measure")]
    pub(crate) fn table(&self) -> Arc<ServiceTable> {
        Arc::clone(&self.table)
    }

    /// Returns the node's shared status, which remains usable after [`Node::stop`] consumes the node.
    pub(crate) fn info(&self) -> Arc<NodeInfo> {
        Arc::clone(&self.info)
    }

    /// Returns a description of the node and its modules, identical to the one served by the admin API.
    #[must_use]
    pub fn describe(&self) -> DescribeResponse {
        self.info.describe()
    }

    /// Shuts the node down gracefully.
    ///
    /// The node starts failing its readiness checks and hands its modules over to other nodes, if there are any. Once
    /// `ingress.stop_delay` has elapsed, it stops accepting connections, waits for in-flight calls and running jobs to
    /// finish, and stops its modules.
    ///
    /// Calls that are still running after `node.stop_timeout` are cancelled. So are jobs if that setting has been set,
    /// and otherwise each of them can use its whole timeout. Module tasks are always given at least 5 seconds to exit
    /// before they are aborted.
    ///
    /// # Cancel safety
    /// Dropping the future aborts the node immediately, just like dropping the `Node`.
    pub async fn stop(mut self) -> StopReport {
        let deadline = Instant::now() + self.settings.node.stop_timeout.get();
        // The counter covers the node's whole lifetime, but the report should only include losses during shutdown.
        self.info.stopping.set(()).ok();
        self.jobs.stop_claiming();
        self.phase.send_replace(NodePhase::Stopping);
        // The empty service name stands for the server as a whole in the gRPC health protocol.
        for service in self.served.slots().map(|slot| slot.service()).chain([""]) {
            self.health.set_service_status(service, tonic_health::ServingStatus::NotServing).await;
        }
        let port_closes = Instant::now() + self.settings.ingress.stop_delay.get();
        if self.sockets.count() > 0 {
            // Wait for load balancers to take this node out of rotation, so that clients reconnect elsewhere. The
            // modules have not moved yet, so each socket keeps working until it is closed.
            sleep_until(port_closes).await;
        }
        #[cfg(feature = "axum")]
        self.live.begin_shutdown();
        self.sockets.close_gradually(MAX_SOCKET_CLOSING_TIME.min(self.settings.node.stop_timeout.get() / 4)).await;
        self.cluster.begin_shutdown();
        // Limit the handover to half of the timeout, so that a module that cannot move still leaves time for in-flight
        // calls to finish.
        let handed_over = Instant::now() + self.settings.node.stop_timeout.get() / 2;
        if timeout_at(handed_over, self.cluster.handed_over()).await.is_err() {
            let modules = abbreviate(self.cluster.not_handed_over().iter().map(ModuleName::as_str));
            tracing::warn!(
                modules,
                "timed out handing over modules after half of `node.stop_timeout`; they will fail over as if this \
                 node had crashed"
            );
        }
        // Keep accepting connections for the rest of `ingress.stop_delay`, even if the handover finished early.
        if Instant::now() < port_closes {
            sleep_until(port_closes).await;
        }
        // Sending only fails if the driver has already exited, in which case there is nothing to drain.
        let _ = self.driver_commands.send(DriverCommand::Drain).await;
        // Peers will route rejected calls to the module's new host, or queue them until it has one.
        self.cluster.reject_calls();
        let proxied = [self.ingress.proxied_streams(), self.cluster.proxied_streams()];
        // Forwarded streams may never finish on their own, so close them after the grace period.
        let end_streams = async {
            sleep(self.settings.cluster.stream_grace_period.get()).await;
            for streams in proxied {
                streams.cancel();
            }
            pending().await
        };
        // Running jobs need broadcasts to stream their output, and to learn that they have been cancelled.
        let close_topics = async {
            self.deliveries.until_idle().await;
            self.topics.closed.cancel();
            pending().await
        };
        let mut attempts_deadline = deadline;
        if !self.has_stop_timeout {
            attempts_deadline = deadline.max(attempts::deadline(&self.deliveries, &self.jobs));
        }
        let finish = async {
            let mut deadline = deadline;
            let mut from_clients = self.ingress.finish(deadline).await;
            if let Some(results_due) = attempts::finish(&self.deliveries, &self.info, attempts_deadline).await {
                deadline = deadline.max(results_due);
                if from_clients > 0 {
                    from_clients = self.ingress.finish(deadline).await;
                }
            }
            let from_nodes = self.cluster.finish_calls(deadline).await;
            (from_clients + from_nodes, self.deliveries.finish(deadline).await, deadline)
        };
        let (calls_cancelled, deliveries_interrupted, deadline) = tokio::select! {
            biased;
            remaining = finish => remaining,
            never = close_topics => never,
            never = end_streams => never,
            never = log_wait(&self.deliveries, deadline, attempts_deadline) => never,
        };
        self.topics.closed.cancel();
        if calls_cancelled > 0 {
            self.info.log_cancelled_calls();
        }
        self.ingress.end().await;
        let grace = deadline.saturating_duration_since(Instant::now()).max(MIN_TASK_GRACE_PERIOD);
        let (done, response) = oneshot::channel();
        let _ = self.driver_commands.send(DriverCommand::Stop { grace, done }).await;
        let tasks_aborted = response.await.unwrap_or_default();
        #[cfg(feature = "sqlx")]
        if let Some(follower) = &self.follower {
            follower.finish_cancelling().await;
        }
        self.cluster.leave(deadline).await;
        // Stop the admin API after leaving, so that operators can inspect the node throughout its shutdown.
        if let Some(admin) = self.admin {
            admin.stop(Instant::now()).await;
        }
        if let Some(traces) = self.traces {
            traces.finish().await;
        }
        StopReport { calls_cancelled, deliveries_interrupted, tasks_aborted }
    }
}

/// Explains why a node is slow to stop. Never returns.
async fn log_wait<T>(deliveries: &RunningDeliveries, deadline: Instant, attempts_deadline: Instant) -> T {
    sleep(Duration::from_secs(1)).await;
    let deadline = if deliveries.has_attempts() { attempts_deadline } else { deadline };
    let seconds = deadline.saturating_duration_since(Instant::now()).as_secs();
    tracing::info!(
        deliveries = deliveries.count(),
        "waiting up to {seconds}s for running calls and jobs to finish (`node.stop_timeout`)"
    );
    pending().await
}
