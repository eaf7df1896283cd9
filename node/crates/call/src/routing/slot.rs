//! Slots, which track the current location of each service.
//!
//! Every call is routed through a slot, so moving a module only requires updating its slots.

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
    module::ModuleInfo,
    service::ServiceInfo,
    shard::key_field::ShardRouter,
    startup::StartupWaits,
    target::{RemoteTransport, SlotTarget},
};
use crate::host::{
    local::{GrpcService, Local},
    shard::Shard,
};

/// A swappable pointer to the current location of a service.
///
/// Handles, the channel and the ingress hold on to the same slot for their entire lifetime. Only the slot's target
/// changes.
pub struct Slot {
    pub service: Arc<ServiceInfo>,
    module: Arc<ModuleInfo>,
    shard: Arc<Shard>,
    /// Slots that replace this one after its shard has been split.
    children: OnceLock<Vec<Arc<Self>>>,
    built_in: bool,
    target: ArcSwap<SlotTarget>,
    changed: Notify,
    /// Tracks the modules that each factory is waiting for during node startup.
    pub(super) startup: Arc<StartupWaits>,
}

impl Slot {
    pub fn starting(service: String, module: Arc<ModuleInfo>, waits: Arc<StartupWaits>) -> Self {
        Self::with(service, module, waits, SlotTarget::Starting)
    }

    /// Creates a slot for a built-in service, such as the health service.
    pub fn built_in(service: &str, wire: Box<dyn GrpcService>) -> Self {
        let module = ModuleInfo::plain(ModuleName::node());
        let target = SlotTarget::Local(Local::new(None, wire));
        Self { built_in: true, ..Self::with(service.to_owned(), module, Arc::default(), target) }
    }

    pub(crate) fn remote(service: &str, remote: RemoteTransport) -> Self {
        let module = ModuleInfo::plain(ModuleName::node());
        Self::with(service.to_owned(), module, Arc::default(), SlotTarget::Remote(remote))
    }

    fn with(service: String, module: Arc<ModuleInfo>, waits: Arc<StartupWaits>, target: SlotTarget) -> Self {
        Self {
            service: ServiceInfo::new(service, Arc::clone(&module.observer), module.inline_threshold),
            shard: Arc::clone(&module.whole),
            children: OnceLock::new(),
            module,
            built_in: false,
            target: ArcSwap::from_pointee(target),
            changed: Notify::new(),
            startup: waits,
        }
    }

    pub fn service(&self) -> &str {
        &self.service.name
    }

    pub fn is_built_in(&self) -> bool {
        self.built_in
    }

    /// Returns the module name, including the shard suffix if this slot belongs to a shard.
    pub fn module(&self) -> &ModuleName {
        &self.shard.name
    }

    #[inline]
    pub fn shard(&self) -> &Arc<Shard> {
        &self.shard
    }

    #[inline]
    pub fn router(&self) -> Option<&ShardRouter> {
        self.module.router.get()
    }

    /// Splits the slot into `count` child slots, one per new shard. Waiting calls continue on the children.
    pub fn split(&self, count: u16) -> &[Arc<Self>] {
        let shards = self.shard.split(count);
        let children = self.children.get_or_init(|| shards.iter().map(|shard| self.child(shard)).collect());
        // Switch the target last, so that the calls it wakes can find the children.
        self.set(SlotTarget::Split);
        children
    }

    fn child(&self, shard: &Arc<Shard>) -> Arc<Self> {
        Arc::new(Self {
            service: Arc::clone(&self.service),
            module: Arc::clone(&self.module),
            shard: Arc::clone(shard),
            children: OnceLock::new(),
            built_in: false,
            target: ArcSwap::from_pointee(SlotTarget::Starting),
            changed: Notify::new(),
            startup: Arc::clone(&self.startup),
        })
    }

    /// Returns the slot of the shard that owns `hash`.
    #[inline]
    pub(crate) fn shard_of(self: &Arc<Self>, hash: u16) -> &Arc<Self> {
        let mut slot = self;
        while let Some(children) = slot.children.get() {
            slot = &children[slot.shard.range.index_of(hash, children.len())];
        }
        slot
    }

    /// Returns the slots of all shards that overlap `range`.
    pub fn shards_in(self: &Arc<Self>, range: HashRange) -> Vec<&Arc<Self>> {
        let Some(children) = self.children.get() else { return vec![self] };
        children.iter().filter(|slot| slot.shard.range.overlaps(range)).flat_map(|slot| slot.shards_in(range)).collect()
    }

    /// Picks a key hash to route by. Hashes owned by a local shard are preferred, followed by those owned by a shard on
    /// a reachable node.
    pub(crate) fn near_hash(self: &Arc<Self>) -> u16 {
        // Start at a random hash to spread calls across the eligible shards.
        let start: u16 = rand::random();
        let mut hash = start;
        let mut reachable = None;
        let mut seen = 0;
        while seen < HashRange::ALL.size() {
            let slot = self.shard_of(hash);
            match &**slot.target() {
                SlotTarget::Local(_) => return hash,
                SlotTarget::HostSet(hosts) if hosts.links.iter().any(|link| !link.is_down()) => {
                    reachable = reachable.or(Some(hash))
                }
                _ => {}
            }
            // Skip to the first hash of the next shard, wrapping around at the end of the range.
            hash = slot.shard.range.last().wrapping_add(1);
            seen += slot.shard.range.size();
        }
        reachable.unwrap_or(start)
    }

    /// Returns the epoch of the module's assignment, if known.
    pub fn epoch(&self) -> Option<Epoch> {
        self.shard.known_epoch()
    }

    pub fn module_info(&self) -> &Arc<ModuleInfo> {
        &self.module
    }

    pub fn set(&self, target: SlotTarget) {
        self.target.store(Arc::new(target));
        self.changed.notify_waiters();
    }

    /// Returns the current target. This does not touch the reference count unless many guards are held at once.
    #[inline]
    pub fn target(&self) -> arc_swap::Guard<Arc<SlotTarget>> {
        self.target.load()
    }

    /// Records a placement hint that another node included in a response.
    #[cold]
    pub fn moved(&self, epoch: Epoch, node: &NodeId) {
        if self.shard.moved(epoch, node) {
            self.module.hinted.notify_one();
        }
    }

    /// Wakes waiting calls after one of the slot's gates has opened.
    pub fn opened(&self) {
        self.changed.notify_waiters();
    }

    /// Returns a future that completes the next time the target changes or a gate opens.
    pub fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Waits until the owner at `epoch` has been replaced by a failover. This method is cancel safe.
    pub(crate) async fn failed_over(&self, epoch: Epoch) {
        loop {
            let changed = self.changed();
            if epoch < self.shard.fence() {
                return;
            }
            changed.await;
        }
    }

    /// Waits until the slot no longer routes calls through the gate and limiter of `local`.
    pub async fn leaves(&self, local: &Local) {
        loop {
            // Subscribe before reading the target, so that a concurrent change is not missed.
            let changed = self.changed();
            if !self.target().here().is_some_and(|here| here.shares_admission_with(local)) {
                return;
            }
            changed.await;
        }
    }
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let target = match **self.target.load() {
            SlotTarget::Starting => "starting",
            SlotTarget::Nowhere(_) => "nowhere",
            SlotTarget::HostSet(_) => "placed",
            SlotTarget::Pool(_) => "pool",
            SlotTarget::External(_) => "external",
            SlotTarget::Local(_) => "local",
            SlotTarget::Remote(_) => "remote",
            SlotTarget::Stopped => "stopped",
            SlotTarget::Split => "split",
        };
        f.debug_struct("Slot").field("service", &self.service.name).field("target", &target).finish_non_exhaustive()
    }
}
