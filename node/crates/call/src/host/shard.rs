//! A node's local view of a shard. An unsharded module is treated as a single shard.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use outpost_core::machine::probes::{self, SafetyRule};
use outpost_placement::Assignment;
use outpost_proto::{
    id::{Epoch, ModuleName, NodeId},
    shard::HashRange,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tonic::Response;

use super::{
    deliveries::DeliverySources,
    entity_admin::EntityAdmin,
    gate::{Gate, GateGuard},
    module::HostedModule,
};
use crate::{
    context::{direct_response::strip_response, error::CallError},
    observe::{observation::ServingLocation, stats::Locality},
};

/// A shard's location as reported by another node, possibly for an epoch that this node has not seen yet.
pub type LocationHint = (Epoch, NodeId);

/// How long a location hint remains valid.
///
/// By the time a hint expires, this node should have learned of the move from the placement log. If it has not, it is
/// partitioned from the cluster and the hint may be stale.
const HINT_TTL: Duration = Duration::from_secs(2);

/// This node's view of a shard, shared by all of the module's services.
#[derive(Debug)]
pub struct Shard {
    pub module: Arc<HostedModule>,
    pub name: ModuleName,
    pub range: HashRange,
    /// Latest known epoch of the shard's assignment, or 0 if none is known yet.
    epoch: AtomicU64,
    /// Epoch of the most recent failover. Responses from earlier epochs are discarded (see `Assignment::fence`).
    fence: AtomicU64,
    /// See `Assignment::internal_since`.
    internal_since: Mutex<Option<Epoch>>,
    hint: Mutex<Option<(LocationHint, Instant)>>,
    pub panics: AtomicU64,
    /// Describes the latest panic, until the supervisor has reported it.
    pub unreported_panic: Mutex<Option<String>>,
    usage: Mutex<ShardUsage>,
    children: OnceLock<Vec<Arc<Self>>>,
}

/// Usage statistics for a shard on this node.
#[derive(Debug, Default)]
pub struct ShardUsage {
    /// Number of calls completed by previous instances.
    past: u64,
    /// Gate of the instance that is currently serving, if any.
    gate: Option<Arc<Gate>>,
    pub entity_admin: Option<Arc<dyn EntityAdmin>>,
    pub deliveries: DeliverySources,
    /// Most recently reported size of the instance's state, in bytes.
    pub bytes: u64,
}

impl ShardUsage {
    /// Returns the number of calls completed on this node.
    pub fn calls(&self) -> u64 {
        self.past + self.gate.iter().flat_map(|gate| gate.ended()).sum::<u64>()
    }

    pub fn entities(&self) -> u64 {
        self.entity_admin.as_ref().map_or(0, |entity_admin| entity_admin.entities())
    }

    pub fn is_here(&self) -> bool {
        self.gate.is_some()
    }

    /// Records which instance is now serving the shard, or that none is.
    pub fn served_by(
        &mut self,
        gate: Option<&Arc<Gate>>,
        entity_admin: Option<Arc<dyn EntityAdmin>>,
        deliveries: DeliverySources,
    ) {
        if self.gate.as_ref().map(Arc::as_ptr) != gate.map(Arc::as_ptr) {
            *self = Self { past: self.calls(), gate: gate.cloned(), entity_admin, deliveries, bytes: 0 };
        }
    }
}

impl Shard {
    pub(crate) fn new(module: Arc<HostedModule>, name: ModuleName, range: HashRange) -> Arc<Self> {
        Arc::new(Self {
            module,
            name,
            range,
            epoch: AtomicU64::new(0),
            fence: AtomicU64::new(0),
            internal_since: Mutex::new(Assignment::unplaced().internal_since()),
            hint: Mutex::default(),
            panics: AtomicU64::new(0),
            unreported_panic: Mutex::default(),
            usage: Mutex::default(),
            children: OnceLock::new(),
        })
    }

    /// Returns the child shards that replace this shard after a split, creating them on first use.
    pub fn split(&self, count: u16) -> &[Arc<Self>] {
        self.children.get_or_init(|| {
            let children = self.name.shards(count).zip(self.range.divide(count));
            children.map(|(name, range)| Self::new(Arc::clone(&self.module), name, range)).collect()
        })
    }

    /// Returns the leaves of this shard's split tree. A shard that has not been split is its own only leaf.
    pub fn leaves(self: &Arc<Self>) -> Vec<&Arc<Self>> {
        self.children.get().map_or_else(|| vec![self], |children| children.iter().flat_map(Self::leaves).collect())
    }

    pub fn usage(&self) -> MutexGuard<'_, ShardUsage> {
        self.usage.lock()
    }

    /// Records the epoch of the shard's assignment. This must be called before the assignment is applied to the shard's
    /// slots.
    pub fn set_epoch(&self, epoch: Epoch) {
        self.epoch.fetch_max(epoch.0, Ordering::SeqCst);
    }

    /// Returns the epoch of the shard's assignment, or 0 if it is not known yet.
    pub fn epoch(&self) -> Epoch {
        Epoch(self.epoch.load(Ordering::SeqCst))
    }

    /// Returns the epoch of the shard's assignment, or `None` if it is not known yet.
    pub(crate) fn known_epoch(&self) -> Option<Epoch> {
        Some(self.epoch()).filter(|epoch| *epoch > Epoch::default())
    }

    /// Records since when the shard has been in the cluster. This must be called before the assignment is applied to the
    /// shard's slots.
    pub fn set_internal_since(&self, epoch: Option<Epoch>) {
        *self.internal_since.lock() = epoch;
    }

    pub(crate) fn internal_since(&self) -> Option<Epoch> {
        *self.internal_since.lock()
    }

    /// Describes this shard as the destination of a call, for use by interceptors and traces.
    pub(crate) fn place(&self, locality: Locality) -> ServingLocation<'_> {
        ServingLocation { locality, route: locality.as_str(), shard: &self.name, epoch: self.known_epoch() }
    }

    /// Checks whether a local call may return its response. See [`Gate::may_respond`] for details.
    pub fn may_respond(&self, pass: &GateGuard) -> Result<(), CallError> {
        pass.may_respond().map_err(|reason| reason.of(&self.name, pass.epoch()))
    }

    /// Prepares a response to be returned from the instance that serves `epoch`.
    ///
    /// `encoded` returns the encoded message, if available, and is only used by the simulation.
    #[inline]
    pub(crate) fn prepare_response<T>(
        &self,
        epoch: Epoch,
        response: &mut Response<T>,
        encoded: impl FnOnce(&T) -> Option<&[u8]>,
    ) {
        strip_response(response);
        probes::passes(&self.name, epoch, None, encoded(response.get_ref()));
    }

    /// Returns the error used to terminate a stream when its module moves. `epoch` is the epoch in which the stream was
    /// served.
    ///
    /// The error carries the epoch in which the caller can resume the stream. This node always learns that epoch before
    /// it terminates streams.
    pub(crate) fn moved_error(&self, epoch: Epoch) -> CallError {
        CallError::Moved { module: self.name.clone(), epoch: self.epoch().max(epoch) }
    }

    /// Returns `true` if the owner at `epoch` has been replaced by a failover, as opposed to an orderly handover.
    pub(crate) fn is_fenced_off(&self, epoch: Epoch) -> bool {
        if probes::is_broken(SafetyRule::CallerChecksFence) {
            return false;
        }
        epoch < self.fence()
    }

    /// Raises the fence so that responses from epochs before `epoch` are rejected.
    pub fn fence_off(&self, epoch: Epoch) {
        self.fence.fetch_max(epoch.0, Ordering::SeqCst);
    }

    /// Returns the epoch of the most recent failover. Responses from earlier epochs must be discarded.
    pub fn fence(&self) -> Epoch {
        Epoch(self.fence.load(Ordering::SeqCst))
    }

    /// Returns the shard's location as last reported by another node, unless the hint has expired.
    pub fn hint(&self) -> Option<LocationHint> {
        let mut hint = self.hint.lock();
        hint.take_if(|(_, received_at)| received_at.elapsed() >= HINT_TTL);
        hint.as_ref().map(|(hint, _)| hint.clone())
    }

    /// Records a location hint from another node. Returns `true` if it is newer than the current hint.
    pub fn moved(&self, epoch: Epoch, node: &NodeId) -> bool {
        let mut hint = self.hint.lock();
        let is_newer = hint.as_ref().is_none_or(|((known, _), _)| *known < epoch);
        if is_newer {
            *hint = Some(((epoch, node.clone()), Instant::now()));
        }
        is_newer
    }
}
