//! Per-module state shared by all of a module's services.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use outpost_proto::{id::ModuleName, shard::HashRange};
use tokio::sync::Notify;

use super::{
    outliers::Outliers,
    retry::lost_hosts::PoisonCallSlot,
    shard::{hot_keys::HotKeys, key_field::ShardRouter},
    unreached::UnreachedCalls,
};
use crate::{
    auth::{callers::CallPolicy, public_methods::PublicMethods},
    context::{marks::PollSite, reads::EntityChanges},
    host::{
        lag::SchedulerLag,
        module::HostedModule,
        queue_limits::{QueueCounters, QueueLimits},
        shard::Shard,
    },
    observe::{interceptor::Interceptors, module::ModuleObserver},
};

/// The per-module state that calls need before they reach an instance.
#[derive(Debug)]
pub struct ModuleInfo {
    pub name: ModuleName,
    pub observer: Arc<ModuleObserver>,
    pub host: Arc<HostedModule>,
    /// Methods that external clients are allowed to call.
    pub public: PublicMethods,
    pub(super) callers: CallPolicy,
    /// Root shard, which covers the entire hash range. All other shards are split from it.
    pub whole: Arc<Shard>,
    /// Shard routing rules, if the module is registered as sharded. Set before the first call.
    pub router: OnceLock<ShardRouter>,
    /// Lets live pages watch the entities that they read. Set before the first call.
    pub entity_changes: OnceLock<EntityChanges>,
    pub hot_keys: HotKeys,
    pub suspect: PoisonCallSlot,
    pub outliers: Outliers,
    pub unreached: UnreachedCalls,
    /// Calls that are waiting for the module to become available on any node.
    pub(super) waiting: QueueCounters,
    pub queue_limits: QueueLimits,
    pub(super) hinted: Arc<Notify>,
    pub inline_threshold: Duration,
    /// Whether the module fails over as soon as its node is suspected.
    pub is_preemptible: bool,
    #[cfg(outpost_simulation)]
    pub waits: outpost_core::machine::simulated::WaitingCalls,
}

/// Per-module options derived from the program and the node's settings.
#[derive(Default)]
pub struct ModuleCallOptions {
    pub public: PublicMethods,
    pub callers: CallPolicy,
    pub queue_limits: QueueLimits,
    /// Notified when another node reports the module's location.
    pub hinted: Arc<Notify>,
    /// Scheduling lag of the shared worker threads, or `None` if load shedding is disabled.
    pub lag: Option<Arc<SchedulerLag>>,
    /// The longest that a call may take and still be run inline in its connection's task.
    pub inline_threshold: Duration,
    pub layers: Interceptors,
    pub is_preemptible: bool,
}

impl ModuleInfo {
    pub fn new(name: ModuleName, options: ModuleCallOptions) -> Arc<Self> {
        Self::at(PollSite::new(), name, options)
    }

    /// Creates the state for a service that is not placed by the cluster and therefore never has waiting calls.
    pub fn plain(name: ModuleName) -> Arc<Self> {
        Self::at(PollSite::default(), name, ModuleCallOptions::default())
    }

    fn at(site: PollSite, name: ModuleName, options: ModuleCallOptions) -> Arc<Self> {
        let ModuleCallOptions { public, callers, queue_limits, hinted, lag, inline_threshold, layers, is_preemptible } =
            options;
        let observer = ModuleObserver::new(name.clone(), layers);
        let host = HostedModule::new(Arc::clone(&observer), site, lag);
        Arc::new(Self {
            whole: Shard::new(Arc::clone(&host), name.clone(), HashRange::ALL),
            name,
            observer,
            host,
            public,
            callers,
            router: OnceLock::new(),
            entity_changes: OnceLock::new(),
            hot_keys: HotKeys::default(),
            suspect: PoisonCallSlot::default(),
            outliers: Outliers::default(),
            unreached: UnreachedCalls::default(),
            waiting: QueueCounters::default(),
            queue_limits,
            hinted,
            inline_threshold,
            is_preemptible,
            #[cfg(outpost_simulation)]
            waits: Default::default(),
        })
    }

    /// Returns the number of calls that are waiting for the module to become available.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }
}
