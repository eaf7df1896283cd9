//! Tells a command or a Deployment how many hosts a pool wants.

use std::{
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use outpost_proto::id::ModuleName;
use tokio::{process::Command, sync::watch, task::JoinSet, time::timeout};

use crate::config::PoolSettings;

const LIMIT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(5);
/// A hook hears the same number again after this time, since somebody else may have changed the machines.
const REPEAT: Duration = Duration::from_secs(60);

/// The reasons why a hook fails.
#[derive(Debug, thiserror::Error)]
enum HookError {
    #[error("it took more than {LIMIT:?}")]
    Timeout,
    #[error("can't run `{program}`: {error}")]
    Spawn { program: String, error: io::Error },
    #[error("`{program}` ended with {status}")]
    Exit { program: String, status: ExitStatus },
    #[cfg(feature = "kubernetes-client")]
    #[error(transparent)]
    Connect(crate::membership::KubernetesError),
    #[cfg(feature = "kubernetes-client")]
    #[error("Deployment {name}: {error}")]
    Scale { name: String, error: Box<kube::Error> },
}

/// The outcome of a call of the hooks.
#[derive(Clone, PartialEq, Eq)]
enum Outcome {
    Delivered { hosts: u16 },
    Failed { problem: String },
}

/// The hooks of one pool. One call runs at a time, with the newest number.
pub(super) struct Hook {
    /// The number of hosts, and whether this node leads.
    wanted: watch::Sender<(u16, bool)>,
    /// The number that the hooks have heard last, or the reason why the last call has failed.
    heard: watch::Receiver<Outcome>,
    _task: JoinSet<()>,
}

impl Hook {
    pub(super) fn start(module: ModuleName, settings: PoolSettings) -> Self {
        let (wanted, mut asked) = watch::channel((0, false));
        let (tell, heard) = watch::channel(Outcome::Delivered { hosts: 0 });
        let mut task = JoinSet::new();
        task.spawn(async move {
            loop {
                let (hosts, leads) = *asked.borrow_and_update();
                let called = if leads { timeout(LIMIT, call(&settings, hosts)).await } else { Ok(Ok(())) };
                let heard = match called.unwrap_or(Err(HookError::Timeout)) {
                    Ok(()) => Outcome::Delivered { hosts },
                    // The precision truncates a string, but this error's `Display` would ignore it.
                    Err(error) => Outcome::Failed {
                        problem: format!("the hook of [pools.{module}] failed: {:.300}", error.to_string()),
                    },
                };
                if tell.send_replace(heard.clone()) != heard
                    && let Outcome::Failed { problem } = &heard
                {
                    tracing::warn!(%module, hosts, "{problem}");
                }
                let delay = if matches!(heard, Outcome::Failed { .. }) { RETRY } else { REPEAT };
                if let Ok(Err(_)) = timeout(delay, asked.changed()).await {
                    return;
                }
            }
        });
        Self { wanted, heard, _task: task }
    }

    pub(super) fn ask(&self, hosts: u16, leads: bool) {
        self.wanted.send_if_modified(|wanted| std::mem::replace(wanted, (hosts, leads)) != *wanted);
    }

    pub(super) fn asked(&self) -> u16 {
        self.wanted.borrow().0
    }

    pub(super) fn has_heard(&self, hosts: u16) -> bool {
        *self.heard.borrow() == Outcome::Delivered { hosts }
    }

    /// Returns why the last call has failed.
    pub(super) fn problem(&self) -> Option<String> {
        match &*self.heard.borrow() {
            Outcome::Delivered { .. } => None,
            Outcome::Failed { problem } => Some(problem.clone()),
        }
    }
}

async fn call(settings: &PoolSettings, hosts: u16) -> Result<(), HookError> {
    #[cfg(feature = "kubernetes-client")]
    if let Some(name) = &settings.deployment {
        use kube::api::{Api, Patch, PatchParams};
        let api = Api::<k8s_openapi::api::apps::v1::Deployment>::default_namespaced(
            crate::membership::kubernetes_client().await.map_err(HookError::Connect)?,
        );
        let patch = Patch::Merge(serde_json::json!({"spec": {"replicas": hosts}}));
        api.patch_scale(name, &PatchParams::default(), &patch)
            .await
            .map_err(|error| HookError::Scale { name: name.clone(), error: Box::new(error) })?;
    }
    let Some((program, arguments)) = settings.command.split_first() else { return Ok(()) };
    let arguments = arguments.iter().map(|argument| argument.replace("{hosts}", &hosts.to_string()));
    // The command writes to the node's log. A pipe would stay open in each process that the command starts.
    match Command::new(program).args(arguments).stdin(Stdio::null()).kill_on_drop(true).status().await {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(HookError::Exit { program: program.clone(), status }),
        Err(error) => Err(HookError::Spawn { program: program.clone(), error }),
    }
}
