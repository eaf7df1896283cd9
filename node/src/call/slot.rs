//! The slot of a service says where the service is now. Calls look only there, and a move changes only that.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use arc_swap::ArcSwap;
use outpost_proto::{
    id::{Epoch, ModuleName, NodeId},
    shard::HashRange,
};
use tokio::sync::{Notify, futures::Notified};

use super::{
    module::ModuleFacts,
    service::ServiceFacts,
    shard::key_field::Router,
    startup::StartupWaits,
    target::{RemoteTransport, Target},
};
use crate::host::{
    local::{GrpcService, Local},
    shard::Shard,
};

/// The place that says where calls of one service go. Handles, the channel and the ingress keep a slot for life, while
/// its target changes.
pub(crate) struct Slot {
    pub(crate) service: Arc<ServiceFacts>,
    module: Arc<ModuleFacts>,
    shard: Arc<Shard>,
    /// The slots that replace this one, once its shard is split.
    children: OnceLock<Vec<Arc<Self>>>,
    built_in: bool,
    target: ArcSwap<Target>,
    changed: Notify,
    /// The factories that wait for modules while the node starts.
    pub(super) startup: Arc<StartupWaits>,
}

impl Slot {
    pub(crate) fn starting(service: String, module: Arc<ModuleFacts>, waits: Arc<StartupWaits>) -> Self {
        Self::with(service, module, waits, Target::Starting)
    }

    /// Returns the slot of one of the node's own services, such as health.
    pub(crate) fn built_in(service: &str, wire: Box<dyn GrpcService>) -> Self {
        let module = ModuleFacts::plain(ModuleName::node());
        let target = Target::Local(Local::new(None, wire));
        Self { built_in: true, ..Self::with(service.to_owned(), module, Arc::default(), target) }
    }

    pub(crate) fn remote(service: &str, remote: RemoteTransport) -> Self {
        let module = ModuleFacts::plain(ModuleName::node());
        Self::with(service.to_owned(), module, Arc::default(), Target::Remote(remote))
    }

    fn with(service: String, module: Arc<ModuleFacts>, waits: Arc<StartupWaits>, target: Target) -> Self {
        Self {
            service: ServiceFacts::new(service, Arc::clone(&module.observer), module.inline_threshold),
            shard: Arc::clone(&module.whole),
            children: OnceLock::new(),
            module,
            built_in: false,
            target: ArcSwap::from_pointee(target),
            changed: Notify::new(),
            startup: waits,
        }
    }

    pub(crate) fn service(&self) -> &str {
        &self.service.name
    }

    pub(crate) fn is_built_in(&self) -> bool {
        self.built_in
    }

    /// Returns the name of the module, with the shard if the slot is one of a shard.
    pub(crate) fn module(&self) -> &ModuleName {
        &self.shard.name
    }

    #[inline]
    pub(crate) fn shard(&self) -> &Arc<Shard> {
        &self.shard
    }

    #[inline]
    pub(crate) fn router(&self) -> Option<&Router> {
        self.module.router.get()
    }

    /// Replaces this slot by one for each new shard. Calls that wait here go on there.
    pub(crate) fn split(&self, count: u16) -> &[Arc<Self>] {
        let shards = self.shard.split(count);
        let children = self.children.get_or_init(|| shards.iter().map(|shard| self.child(shard)).collect());
        self.set(Target::Split);
        children
    }

    fn child(&self, shard: &Arc<Shard>) -> Arc<Self> {
        Arc::new(Self {
            service: Arc::clone(&self.service),
            module: Arc::clone(&self.module),
            shard: Arc::clone(shard),
            children: OnceLock::new(),
            built_in: false,
            target: ArcSwap::from_pointee(Target::Starting),
            changed: Notify::new(),
            startup: Arc::clone(&self.startup),
        })
    }

    /// Returns the slot of the shard that owns a hash.
    #[inline]
    pub(crate) fn shard_of(self: &Arc<Self>, hash: u16) -> &Arc<Self> {
        let mut slot = self;
        while let Some(children) = slot.children.get() {
            slot = &children[slot.shard.range.index_of(hash, children.len())];
        }
        slot
    }

    /// Returns the slots of the shards that own a part of a range.
    pub(crate) fn shards_in(self: &Arc<Self>, range: HashRange) -> Vec<&Arc<Self>> {
        let Some(children) = self.children.get() else { return vec![self] };
        children.iter().filter(|slot| slot.shard.range.overlaps(range)).flat_map(|slot| slot.shards_in(range)).collect()
    }

    /// Returns a hash of a shard on this node, or else of a shard whose node is up.
    pub(crate) fn near_hash(self: &Arc<Self>) -> u16 {
        let start: u16 = rand::random();
        let mut hash = start;
        let mut reachable = None;
        let mut seen = 0;
        while seen < HashRange::ALL.size() {
            let slot = self.shard_of(hash);
            match &**slot.target() {
                Target::Local(_) => return hash,
                Target::Hosts(hosts) if hosts.links.iter().any(|link| !link.is_down()) => {
                    reachable = reachable.or(Some(hash))
                }
                _ => {}
            }
            hash = slot.shard.range.last().wrapping_add(1);
            seen += slot.shard.range.size();
        }
        reachable.unwrap_or(start)
    }

    /// Returns the epoch of the module's assignment, if this node knows one.
    pub(crate) fn epoch(&self) -> Option<Epoch> {
        self.shard.known_epoch()
    }

    pub(crate) fn facts(&self) -> &Arc<ModuleFacts> {
        &self.module
    }

    pub(crate) fn set(&self, target: Target) {
        self.target.store(Arc::new(target));
        self.changed.notify_waiters();
    }

    /// Returns where calls go now. Takes no reference count, unless very many guards are held.
    #[inline]
    pub(crate) fn target(&self) -> arc_swap::Guard<Arc<Target>> {
        self.target.load()
    }

    /// Notes where the module is, as another node has reported in an answer.
    #[cold]
    pub(crate) fn moved(&self, epoch: Epoch, node: &NodeId) {
        if self.shard.moved(epoch, node) {
            self.module.hinted.notify_one();
        }
    }

    /// Wakes the calls that wait, since a gate of this slot may admit them now.
    pub(crate) fn opened(&self) {
        self.changed.notify_waiters();
    }

    /// Returns a future that is ready when the target changes, or a gate opens, after this call.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Waits until calls no longer go through the gate and the limiter of this service.
    pub(crate) async fn leaves(&self, local: &Local) {
        loop {
            let changed = self.changed();
            if !self.target().here().is_some_and(|here| here.has_admission_of(local)) {
                return;
            }
            changed.await;
        }
    }
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let target = match **self.target.load() {
            Target::Starting => "starting",
            Target::Nowhere(_) => "nowhere",
            Target::Hosts(_) => "placed",
            Target::Pool(_) => "pool",
            Target::External(_) => "external",
            Target::Local(_) => "local",
            Target::Remote(_) => "remote",
            Target::Stopped => "stopped",
            Target::Split => "split",
        };
        f.debug_struct("Slot").field("service", &self.service.name).field("target", &target).finish_non_exhaustive()
    }
}
