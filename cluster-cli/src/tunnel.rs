//! Connects to nodes in Kubernetes through `kubectl port-forward`.
//!
//! Running `kubectl` reuses the user's kubeconfig, including its credentials and permissions. Each tunnel is bound to a
//! single pod and closes when that pod terminates.

use std::{
    io,
    process::{ExitStatus, Stdio},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader},
    process::{Child, ChildStderr, Command},
    task::JoinSet,
    time::timeout,
};

use crate::address::Address;

/// How long to wait for `kubectl`. This is generous because a credential plugin may have to log in first.
const KUBECTL_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of bytes of `kubectl` output to buffer.
const MAX_OUTPUT: u64 = 4 << 10;

/// The Kubernetes resource that runs the nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct KubernetesTarget {
    /// Resource to pass to `kubectl port-forward`, such as `deployment/shop` or `service/shop`.
    pub(crate) target: String,
    /// Namespace of the resource. Defaults to the namespace of the kubeconfig context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
    /// Kubeconfig context to use. Defaults to the current context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) context: Option<String>,
}

/// Error returned by [`Tunnel::open`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum TunnelError {
    #[error(
        "failed to run kubectl to connect to {location}: {error}; install kubectl, or specify an address with --node"
    )]
    Spawn { location: String, error: io::Error },
    #[error("kubectl port-forward to {location} failed ({status}): {output}")]
    Exited { location: String, status: ExitStatus, output: String },
    #[error(
        "kubectl port-forward to {location} did not start within {}; check that `kubectl get pods` works and shows a running pod",
        humantime::format_duration(KUBECTL_TIMEOUT)
    )]
    TimedOut { location: String },
    #[error("unexpected output from kubectl port-forward to {location}: expected a local address, got `{output}`")]
    UnexpectedOutput { location: String, output: String },
}

impl std::fmt::Display for KubernetesTarget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.target)?;
        if let Some(namespace) = &self.namespace {
            write!(f, " in namespace {namespace}")?;
        }
        Ok(())
    }
}

/// A running `kubectl port-forward` process, which is killed when the last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Tunnel {
    /// Local address of the tunnel.
    pub(crate) address: Address,
    _open: Arc<Forwarder>,
}

/// Owns the `kubectl` process and the tasks that drain its output, and stops them when dropped.
#[derive(Debug)]
struct Forwarder {
    _child: Child,
    _drain: JoinSet<()>,
}

impl Tunnel {
    /// Forwards a free local port to `port` on one of the target's pods.
    ///
    /// # Errors
    /// Returns an error if `kubectl` cannot be run, exits early or does not start forwarding in time.
    ///
    /// # Cancel safety
    /// This method is cancel safe. Dropping the future kills the `kubectl` process.
    pub(crate) async fn open(location: &KubernetesTarget, port: u16) -> Result<Self, TunnelError> {
        let mut command = Command::new("kubectl");
        let named = |flag: &str, value: &Option<String>| value.as_ref().map(|value| format!("{flag}={value}"));
        command.args(named("--context", &location.context)).args(named("--namespace", &location.namespace));
        command.args(["port-forward", "--address", "127.0.0.1", &location.target, &format!(":{port}")]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let label = location.to_string();
        let mut child = command.spawn().map_err(|error| TunnelError::Spawn { location: label.clone(), error })?;
        let stdout = child.stdout.take();
        let stderr = child.stderr.take();
        let mut lines = BufReader::new(stdout.expect("stdout is piped").take(MAX_OUTPUT)).lines();
        let Ok(line) = timeout(KUBECTL_TIMEOUT, lines.next_line()).await else {
            return Err(TunnelError::TimedOut { location: label });
        };
        let Ok(Some(line)) = line else { return Err(exit_error(label, child, stderr.expect("stderr is piped")).await) };
        // The line looks like "Forwarding from 127.0.0.1:40123 -> 7001".
        let address = line.strip_prefix("Forwarding from ").and_then(|rest| rest.split(' ').next()?.parse().ok());
        let address = address.ok_or(TunnelError::UnexpectedOutput { location: label, output: line })?;
        // `kubectl` logs a line for every connection, so keep draining its output or it would block on a full pipe.
        let mut rest = lines.into_inner().into_inner().into_inner();
        let mut errors = stderr.expect("stderr is piped");
        let mut drain = JoinSet::new();
        drain.spawn(async move { drop(tokio::io::copy(&mut rest, &mut tokio::io::sink()).await) });
        drain.spawn(async move { drop(tokio::io::copy(&mut errors, &mut tokio::io::sink()).await) });
        Ok(Self { address, _open: Arc::new(Forwarder { _child: child, _drain: drain }) })
    }
}

/// Builds an error from the exit status and stderr of a `kubectl` process that exited early.
async fn exit_error(location: String, mut child: Child, stderr: ChildStderr) -> TunnelError {
    let mut output = String::new();
    let _ = timeout(KUBECTL_TIMEOUT, stderr.take(MAX_OUTPUT).read_to_string(&mut output)).await;
    match child.wait().await {
        Ok(status) => TunnelError::Exited { location, status, output: output.trim().to_owned() },
        Err(error) => TunnelError::Spawn { location, error },
    }
}
