//! Connects to nodes in a Kubernetes cluster with `kubectl port-forward`, which uses the user's rights and the login of
//! the kubeconfig. A tunnel leads to one pod, and ends with that pod.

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

/// The time limit for `kubectl`. A plugin of the kubeconfig may have to log in.
const LIMIT: Duration = Duration::from_secs(30);
/// The most bytes that are read of `kubectl`'s output.
const MAX_OUTPUT: u64 = 4 << 10;

/// The place of the nodes in Kubernetes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Place {
    /// The target of `kubectl port-forward`: `statefulset/shop`, `pod/shop-0`.
    pub(crate) target: String,
    /// The namespace. `None` is the namespace of the kubeconfig's context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
    /// The context of the kubeconfig. `None` is the current context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) context: Option<String>,
}

/// The reason why no tunnel could be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoTunnel {
    #[error("can't run kubectl, which leads to {place}: {error}; install it, or set an address with --node")]
    NotThere { place: String, error: io::Error },
    #[error("kubectl port-forward {place} {status}: {said}")]
    Ended { place: String, status: ExitStatus, said: String },
    #[error(
        "kubectl port-forward {place} did not begin within {}; does `kubectl get pods` work?",
        humantime::format_duration(LIMIT)
    )]
    TooSlow { place: String },
    #[error("kubectl port-forward {place} said `{said}`, which is no address")]
    Unknown { place: String, said: String },
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.target)?;
        if let Some(namespace) = &self.namespace {
            write!(f, " of namespace {namespace}")?;
        }
        Ok(())
    }
}

/// A process that forwards a port of this machine. The process ends when the tunnel is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Tunnel {
    /// The local end of the tunnel.
    pub(crate) address: Address,
    _open: Arc<Forwarder>,
}

/// The process and the task that reads its output. Dropping this value ends both.
#[derive(Debug)]
struct Forwarder {
    _child: Child,
    _drain: JoinSet<()>,
}

impl Tunnel {
    /// Opens a tunnel to a port of the pods at this place.
    ///
    /// # Errors
    /// The error output of `kubectl`.
    /// # Cancel safety
    /// Dropping the future ends the process.
    pub(crate) async fn open(place: &Place, port: u16) -> Result<Self, NoTunnel> {
        let mut command = Command::new("kubectl");
        let named = |flag: &str, value: &Option<String>| value.as_ref().map(|value| format!("{flag}={value}"));
        command.args(named("--context", &place.context)).args(named("--namespace", &place.namespace));
        command.args(["port-forward", "--address", "127.0.0.1", &place.target, &format!(":{port}")]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let told = place.to_string();
        let mut child = command.spawn().map_err(|error| NoTunnel::NotThere { place: told.clone(), error })?;
        let stdout = child.stdout.take();
        let stderr = child.stderr.take();
        let mut lines = BufReader::new(stdout.expect("it is piped").take(MAX_OUTPUT)).lines();
        let Ok(line) = timeout(LIMIT, lines.next_line()).await else {
            return Err(NoTunnel::TooSlow { place: told });
        };
        let Ok(Some(line)) = line else { return Err(ended(told, child, stderr.expect("it is piped")).await) };
        // The line is "Forwarding from 127.0.0.1:40123 -> 7001".
        let address = line.strip_prefix("Forwarding from ").and_then(|rest| rest.split(' ').next()?.parse().ok());
        let address = address.ok_or(NoTunnel::Unknown { place: told, said: line })?;
        // `kubectl` writes a line for each connection. If nobody read these lines, the pipe would fill up and block it.
        let mut rest = lines.into_inner().into_inner().into_inner();
        let mut errors = stderr.expect("it is piped");
        let mut drain = JoinSet::new();
        drain.spawn(async move { drop(tokio::io::copy(&mut rest, &mut tokio::io::sink()).await) });
        drain.spawn(async move { drop(tokio::io::copy(&mut errors, &mut tokio::io::sink()).await) });
        Ok(Self { address, _open: Arc::new(Forwarder { _child: child, _drain: drain }) })
    }
}

async fn ended(place: String, mut child: Child, stderr: ChildStderr) -> NoTunnel {
    let mut said = String::new();
    let _ = timeout(LIMIT, stderr.take(MAX_OUTPUT).read_to_string(&mut said)).await;
    match child.wait().await {
        Ok(status) => NoTunnel::Ended { place, status, said: said.trim().to_owned() },
        Err(error) => NoTunnel::NotThere { place, error },
    }
}
