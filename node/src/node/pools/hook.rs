//! Scaling hooks, which pass a pool's desired host count to a command or a Kubernetes Deployment.

use std::{
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use outpost_core::config::PoolSettings;
use outpost_proto::id::ModuleName;
use tokio::{process::Command, sync::watch, task::JoinSet, time::timeout};

const HOOK_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Interval at which a hook is rerun even if the host count has not changed, in case the machines were scaled
/// externally.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);

/// Error returned when a scaling hook fails.
#[derive(Debug, thiserror::Error)]
enum HookError {
    #[error("timed out after {HOOK_TIMEOUT:?}")]
    Timeout,
    #[error("failed to run `{program}`: {error}")]
    Spawn { program: String, error: io::Error },
    #[error("`{program}` did not exit successfully ({status})")]
    Exit { program: String, status: ExitStatus },
    #[cfg(feature = "kubernetes-client")]
    #[error(
        "failed to create a Kubernetes client: {0}; check that `KUBECONFIG` is set or that the pod has \
         `automountServiceAccountToken: true`"
    )]
    Connect(Box<kube::Error>),
    #[cfg(feature = "kubernetes-client")]
    #[error("failed to scale Deployment `{name}`: {error}")]
    Scale { name: String, error: Box<kube::Error> },
}

/// The result of running a pool's hooks.
#[derive(Clone, PartialEq, Eq)]
enum HookOutcome {
    Delivered { hosts: u16 },
    Failed { problem: String },
}

/// Runs the scaling hooks for one pool. Runs never overlap, and each one uses the latest desired count.
pub(super) struct ScalingHook {
    /// The desired number of hosts, and whether this node is the leader.
    wanted: watch::Sender<(u16, bool)>,
    /// Result of the most recent run.
    outcome: watch::Receiver<HookOutcome>,
    _task: JoinSet<()>,
}

impl ScalingHook {
    pub(super) fn start(module: ModuleName, settings: PoolSettings) -> Self {
        let (wanted, mut requested) = watch::channel((0, false));
        let (outcome_tx, outcome) = watch::channel(HookOutcome::Delivered { hosts: 0 });
        let mut task = JoinSet::new();
        task.spawn(async move {
            loop {
                let (hosts, is_leader) = *requested.borrow_and_update();
                // Only the leader runs the hooks. Other nodes record the count as if it had been delivered.
                let called = if is_leader { timeout(HOOK_TIMEOUT, call(&settings, hosts)).await } else { Ok(Ok(())) };
                let outcome = match called.unwrap_or(Err(HookError::Timeout)) {
                    Ok(()) => HookOutcome::Delivered { hosts },
                    // Convert to a string first, because the error's `Display` impl ignores the precision that we
                    // truncate with.
                    Err(error) => HookOutcome::Failed {
                        problem: format!("scaling hook `[pools.{module}]` failed: {:.300}", error.to_string()),
                    },
                };
                // Log only when the outcome changes, to avoid repeating the same warning on every retry.
                if outcome_tx.send_replace(outcome.clone()) != outcome
                    && let HookOutcome::Failed { problem } = &outcome
                {
                    tracing::warn!(%module, hosts, "{problem}");
                }
                let delay = if matches!(outcome, HookOutcome::Failed { .. }) { RETRY_DELAY } else { RESYNC_INTERVAL };
                // A new count ends the delay early. The channel closes when the hook is dropped.
                if let Ok(Err(_)) = timeout(delay, requested.changed()).await {
                    return;
                }
            }
        });
        Self { wanted, outcome, _task: task }
    }

    pub(super) fn set_desired(&self, hosts: u16, is_leader: bool) {
        self.wanted.send_if_modified(|wanted| std::mem::replace(wanted, (hosts, is_leader)) != *wanted);
    }

    pub(super) fn requested(&self) -> u16 {
        self.wanted.borrow().0
    }

    pub(super) fn has_delivered(&self, hosts: u16) -> bool {
        *self.outcome.borrow() == HookOutcome::Delivered { hosts }
    }

    /// Returns the error from the most recent run, if it failed.
    pub(super) fn problem(&self) -> Option<String> {
        match &*self.outcome.borrow() {
            HookOutcome::Delivered { .. } => None,
            HookOutcome::Failed { problem } => Some(problem.clone()),
        }
    }
}

async fn call(settings: &PoolSettings, hosts: u16) -> Result<(), HookError> {
    #[cfg(feature = "kubernetes-client")]
    if let Some(name) = &settings.deployment {
        use kube::api::{Api, Patch, PatchParams};
        // kube only uses the process-wide default provider.
        outpost_credentials::crypto::install_default();
        let client = kube::Client::try_default().await.map_err(|error| HookError::Connect(Box::new(error)))?;
        let api = Api::<k8s_openapi::api::apps::v1::Deployment>::default_namespaced(client);
        let patch = Patch::Merge(serde_json::json!({"spec": {"replicas": hosts}}));
        api.patch_scale(name, &PatchParams::default(), &patch)
            .await
            .map_err(|error| HookError::Scale { name: name.clone(), error: Box::new(error) })?;
    }
    let Some((program, arguments)) = settings.command.split_first() else { return Ok(()) };
    let arguments = arguments.iter().map(|argument| argument.replace("{hosts}", &hosts.to_string()));
    // The command inherits the node's stdout and stderr. A pipe would be held open by any process that it spawns.
    match Command::new(program).args(arguments).stdin(Stdio::null()).kill_on_drop(true).status().await {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(HookError::Exit { program: program.clone(), status }),
        Err(error) => Err(HookError::Spawn { program: program.clone(), error }),
    }
}
