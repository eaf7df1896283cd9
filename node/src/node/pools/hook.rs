//! Tells a command or a Deployment how many hosts a pool wants.

use std::{process::Stdio, time::Duration};

use outpost_proto::id::ModuleName;
use tokio::{process::Command, sync::watch, task::JoinSet, time::timeout};

use crate::config::PoolSettings;

const LIMIT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(5);
/// A hook hears the same number again after this time, since somebody else may have changed the machines.
const REPEAT: Duration = Duration::from_secs(60);

/// The hooks of one pool. One call runs at a time, with the newest number.
pub(super) struct Hook {
    /// The number of hosts, and whether this node leads.
    wanted: watch::Sender<(u16, bool)>,
    /// The number that the hooks have heard last, or the reason why the last call has failed.
    heard: watch::Receiver<Result<u16, String>>,
    _task: JoinSet<()>,
}

impl Hook {
    pub(super) fn start(module: ModuleName, settings: PoolSettings) -> Self {
        let (wanted, mut asked) = watch::channel((0, false));
        let (tell, heard) = watch::channel(Ok(0));
        let mut task = JoinSet::new();
        task.spawn(async move {
            loop {
                let (hosts, leads) = *asked.borrow_and_update();
                let called = if leads { timeout(LIMIT, call(&settings, hosts)).await } else { Ok(Ok(())) };
                let called = called.unwrap_or_else(|_| Err(format!("it took more than {LIMIT:?}")));
                let heard = called
                    .map(|()| hosts)
                    .map_err(|error| format!("the hook of [pools.{module}] failed: {error:.300}"));
                if tell.send_replace(heard.clone()) != heard
                    && let Err(problem) = &heard
                {
                    tracing::warn!(%module, hosts, "{problem}");
                }
                if let Ok(Err(_)) = timeout(if heard.is_err() { RETRY } else { REPEAT }, asked.changed()).await {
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
        *self.heard.borrow() == Ok(hosts)
    }

    /// Returns why the last call has failed.
    pub(super) fn problem(&self) -> Option<String> {
        self.heard.borrow().clone().err()
    }
}

async fn call(settings: &PoolSettings, hosts: u16) -> Result<(), String> {
    #[cfg(feature = "kubernetes-client")]
    if let Some(name) = &settings.deployment {
        use kube::api::{Api, Patch, PatchParams};
        let api = Api::<k8s_openapi::api::apps::v1::Deployment>::default_namespaced(
            crate::membership::kubernetes_client().await?,
        );
        let patch = Patch::Merge(serde_json::json!({"spec": {"replicas": hosts}}));
        api.patch_scale(name, &PatchParams::default(), &patch)
            .await
            .map_err(|error| format!("Deployment {name}: {error}"))?;
    }
    let Some((program, arguments)) = settings.command.split_first() else { return Ok(()) };
    let arguments = arguments.iter().map(|argument| argument.replace("{hosts}", &hosts.to_string()));
    // The command writes to the node's log. A pipe would stay open in each process that the command starts.
    match Command::new(program).args(arguments).stdin(Stdio::null()).kill_on_drop(true).status().await {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("`{program}` ended with {status}")),
        Err(error) => Err(format!("can't run `{program}`: {error}")),
    }
}
