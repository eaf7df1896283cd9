//! The facts that the services of one module share.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use outpost_proto::{id::ModuleName, shard::HashRange};
use tokio::sync::Notify;

use super::{
    outliers::Outliers,
    retry::lost_hosts::Suspect,
    shard::{hot_keys::HotKeys, key_field::Router},
    unreached::Unreached,
};
use crate::{
    context::marks::Site,
    host::{
        lag::Lag,
        module::HostedModule,
        queue::{Queue, QueueLimits},
        shard::Shard,
    },
    observe::{interceptor::Interceptors, module::ModuleObserver},
    security::{CallPolicy, PublicMethods},
};

/// The facts that the calls of a module need before they have found an instance.
#[derive(Debug)]
pub(crate) struct ModuleFacts {
    pub(crate) name: ModuleName,
    pub(crate) observer: Arc<ModuleObserver>,
    pub(crate) host: Arc<HostedModule>,
    /// Whether the answers that an instance keeps move with the module.
    pub(super) dedupe_cache_moves: bool,
    /// The methods that clients may call.
    pub(crate) public: PublicMethods,
    pub(super) callers: CallPolicy,
    /// The module as one shard, from which all others are split.
    pub(crate) whole: Arc<Shard>,
    /// The routing of a module that is registered as sharded. Set before the first call.
    pub(crate) router: OnceLock<Router>,
    pub(crate) hot_keys: HotKeys,
    pub(crate) suspect: Suspect,
    pub(crate) outliers: Outliers,
    pub(crate) unreached: Unreached,
    /// The calls that wait for the module to be on some node.
    pub(super) waiting: Queue,
    pub(crate) queue_limits: QueueLimits,
    pub(super) hinted: Arc<Notify>,
    pub(super) inline_threshold: Duration,
    #[cfg(outpost_simulation)]
    pub(crate) waits: crate::machine::simulated::Waits,
}

/// The values that the program and the node's settings give to a module.
#[derive(Default)]
pub(crate) struct ModuleTerms {
    pub(crate) dedupe_cache_moves: bool,
    pub(crate) public: PublicMethods,
    pub(crate) callers: CallPolicy,
    pub(crate) queue_limits: QueueLimits,
    /// Notified when another node reports where the module is.
    pub(crate) hinted: Arc<Notify>,
    /// The lag of the shared workers; `None` if no call is refused for overload.
    pub(crate) lag: Option<Arc<Lag>>,
    /// The time below which a call is quick.
    pub(crate) inline_threshold: Duration,
    pub(crate) layers: Interceptors,
}

impl ModuleFacts {
    pub(crate) fn new(name: ModuleName, terms: ModuleTerms) -> Arc<Self> {
        Self::at(Site::new(), name, terms)
    }

    /// Returns the facts of a service that the cluster does not place, and that no call waits for.
    pub(crate) fn plain(name: ModuleName) -> Arc<Self> {
        Self::at(Site::default(), name, ModuleTerms::default())
    }

    fn at(site: Site, name: ModuleName, terms: ModuleTerms) -> Arc<Self> {
        let ModuleTerms { dedupe_cache_moves, public, callers, queue_limits, hinted, lag, inline_threshold, layers } =
            terms;
        let observer = ModuleObserver::new(name.clone(), layers);
        let host = HostedModule::new(Arc::clone(&observer), site, lag);
        Arc::new(Self {
            whole: Shard::new(Arc::clone(&host), name.clone(), HashRange::ALL),
            name,
            observer,
            host,
            dedupe_cache_moves,
            public,
            callers,
            router: OnceLock::new(),
            hot_keys: HotKeys::default(),
            suspect: Suspect::default(),
            outliers: Outliers::default(),
            unreached: Unreached::default(),
            waiting: Queue::default(),
            queue_limits,
            hinted,
            inline_threshold,
            #[cfg(outpost_simulation)]
            waits: Default::default(),
        })
    }

    /// Returns how many calls wait for the module to be on some node.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }
}
