//! Runs a node as the main work of its process.

use std::{io, time::Duration};

use outpost_core::config::{Configuration, Settings};
use outpost_module::StartError;
use outpost_proto::text::{chain, names};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::{
    module::program::Program,
    node::{Node, app::App, cluster::NodeFailure},
};

/// The reason why [`App::serve`] has not ended in a graceful shutdown.
///
/// # Examples
///
/// ```no_run
/// # async fn run(app: outpost::App) {
/// if let Err(outpost::ServeError::Start(error)) = app.serve().await {
///     eprintln!("failed to start: {error}");
/// }
/// # }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The node did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The node could not remain in its cluster.
    #[error(transparent)]
    Failed(NodeFailure),
    /// A signal arrived while the node was starting or stopping.
    #[error("interrupted by signal {signal}")]
    Interrupted {
        /// The number of the signal.
        signal: i32,
    },
    /// The signal handlers could not be installed.
    #[error("failed to install signal handlers: {0}")]
    Signals(io::Error),
}

/// Runs a node until it fails or the process receives a signal.
pub(super) async fn run(app: App, program: Program, loaded: Configuration) -> Result<(), ServeError> {
    // Cycles are allowed at runtime. `APP modules` and `APP check` are the places that report them.
    for cycle in program.cycles() {
        tracing::debug!(modules = chain(&cycle), "modules form a dependency cycle");
    }
    // Install the handlers before starting the node, so that a signal can interrupt a slow startup.
    let mut signals = ShutdownSignals::listen().map_err(ServeError::Signals)?;
    let name = app.name.clone();
    let settings = loaded.settings.clone();
    let is_behind_proxy = loaded.origin("ingress.allow_plaintext").ends_with(" PORT");
    let node = tokio::select! {
        node = Node::start(app, program, loaded) => node?,
        signal = signals.recv() => return Err(signal),
    };
    let admin = node.admin_address().map(tracing::field::display);
    // Tests and benchmarks wait for this line and parse the addresses from its fields.
    tracing::info!(application = name, node = %settings.node.name, ingress = %node.ingress_address(), admin, "serving");
    tokio::select! {
        _ = signals.recv() => {}
        failure = node.failed() => {
            return Err(tokio::select! {
                () = handle_failure(node, &failure) => ServeError::Failed(failure),
                signal = signals.recv() => signal,
            });
        }
        () = warn_about_plaintext(&settings, is_behind_proxy) => {}
    }
    tracing::info!("stopping gracefully; send the signal again to exit immediately");
    let info = node.info();
    // Pin the future outside of `select!` so that it outlives the signal branch. Dropping it cancels the in-flight
    // calls, and we want to log them first.
    let mut stopping = std::pin::pin!(node.stop());
    let stopped = tokio::select! {
        stopped = &mut stopping => stopped,
        signal = signals.recv() => {
            info.log_cancelled_calls();
            let modules = names(info.hosting().keys());
            tracing::warn!(modules, "received a second signal; exiting immediately and leaving these modules to fail over");
            return Err(signal);
        }
    };
    if stopped != crate::StopReport::default() {
        tracing::warn!(
            stopped.calls_cancelled,
            stopped.deliveries_interrupted,
            stopped.tasks_aborted,
            "stopped forcibly because `node.stop_timeout` elapsed"
        );
    } else {
        tracing::info!("stopped");
    }
    Ok(())
}

/// Listens for SIGINT and SIGTERM.
struct ShutdownSignals {
    interrupt: Signal,
    terminate: Signal,
}

impl ShutdownSignals {
    fn listen() -> io::Result<Self> {
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    /// Waits for a signal, and returns the error for the case that it cuts a start or a stop short.
    async fn recv(&mut self) -> ServeError {
        let kind = tokio::select! {
            _ = self.interrupt.recv() => SignalKind::interrupt(),
            _ = self.terminate.recv() => SignalKind::terminate(),
        };
        ServeError::Interrupted { signal: kind.as_raw_value() }
    }
}

/// Stops a node that cannot remain in its cluster.
async fn handle_failure(node: Node, failure: &NodeFailure) {
    tracing::error!(%failure, "node failed; shutting down");
    // Only some failures allow a graceful shutdown. After the others, the modules may already belong to other nodes, so we
    // must not hand them over or keep responding to calls.
    if matches!(failure, NodeFailure::AddressChanged { .. } | NodeFailure::Stuck(_)) {
        node.stop().await;
    }
}

/// Logs a warning every minute for each non-loopback listener that is not encrypted. Never returns.
async fn warn_about_plaintext(settings: &Settings, is_behind_proxy: bool) {
    let Settings { ingress, cluster, .. } = settings;
    let ingress_open = ingress.tls.is_none() && !ingress.listen.is_loopback() && !is_behind_proxy;
    let cluster_open = !cluster.listen.is_loopback() && !settings.has_mutual_tls();
    let mut minutes = tokio::time::interval(Duration::from_secs(60));
    loop {
        minutes.tick().await;
        if ingress_open {
            tracing::warn!(
                listen = %ingress.listen,
                "ingress is exposed without TLS, so anyone on the network can read and modify requests; configure \
                 `ingress.tls`"
            );
        }
        if cluster_open {
            tracing::warn!(
                listen = %cluster.listen,
                "cluster listener is exposed without TLS, so anyone on the network can read and modify calls and \
                 placement; set `cluster.secret`"
            );
        }
    }
}
