//! The facts that this node has about one shard. A module that is not sharded is one shard.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use outpost_proto::{
    id::{Epoch, ModuleName, NodeId},
    shard::HashRange,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tonic::Response;

use super::{
    census::Census,
    deliveries::DeliverySources,
    gate::{Gate, Pass},
    module::HostedModule,
};
use crate::{
    context::{direct_response::strip_response, error::CallError},
    machine::probes::{self, Rule},
    observe::{observation::Place, stats::Locality},
};

/// The node that serves a shard, as another node has reported it. This node may not know the epoch yet.
pub(crate) type Hint = (Epoch, NodeId);

/// The lifetime of a hint. At its end, this node knows of the move itself, or is cut off. If it is cut off, the hint may
/// be out of date.
const HINT_TTL: Duration = Duration::from_secs(2);

/// The facts that this node has about a shard. All services of the module share them.
#[derive(Debug)]
pub(crate) struct Shard {
    pub(crate) module: Arc<HostedModule>,
    pub(crate) name: ModuleName,
    pub(crate) range: HashRange,
    /// The epoch of the shard's assignment, as far as this node knows; 0 before it knows one.
    epoch: AtomicU64,
    /// The epoch of the last take-over. Answers of earlier epochs do not count: see `Assignment::fence`.
    fence: AtomicU64,
    hint: Mutex<Option<(Hint, Instant)>>,
    pub(crate) panics: AtomicU64,
    usage: Mutex<Usage>,
    children: OnceLock<Vec<Arc<Self>>>,
}

/// The use of a shard on this node.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    /// The calls of instances that are gone.
    past: u64,
    /// The gate of the instance that serves.
    gate: Option<Arc<Gate>>,
    pub(crate) census: Option<Arc<dyn Census>>,
    pub(crate) deliveries: DeliverySources,
    /// The size that the instance's state has last reported.
    pub(crate) bytes: u64,
}

impl Usage {
    /// Returns how many calls have ended on this node.
    pub(crate) fn calls(&self) -> u64 {
        self.past + self.gate.iter().flat_map(|gate| gate.ended()).sum::<u64>()
    }

    pub(crate) fn entities(&self) -> u64 {
        self.census.as_ref().map_or(0, |census| census.entities())
    }

    pub(crate) fn is_here(&self) -> bool {
        self.gate.is_some()
    }

    /// Notes the instance that serves from now on, if one does.
    pub(crate) fn served_by(
        &mut self,
        gate: Option<&Arc<Gate>>,
        census: Option<Arc<dyn Census>>,
        deliveries: DeliverySources,
    ) {
        if self.gate.as_ref().map(Arc::as_ptr) != gate.map(Arc::as_ptr) {
            *self = Self { past: self.calls(), gate: gate.cloned(), census, deliveries, bytes: 0 };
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
            hint: Mutex::default(),
            panics: AtomicU64::new(0),
            usage: Mutex::default(),
            children: OnceLock::new(),
        })
    }

    /// Returns the shards that replace this one.
    pub(crate) fn split(&self, count: u16) -> &[Arc<Self>] {
        self.children.get_or_init(|| {
            let children = self.name.shards(count).zip(self.range.divide(count));
            children.map(|(name, range)| Self::new(Arc::clone(&self.module), name, range)).collect()
        })
    }

    /// Returns the shards that this one was split into, or itself if it is whole.
    pub(crate) fn leaves(self: &Arc<Self>) -> Vec<&Arc<Self>> {
        self.children.get().map_or_else(|| vec![self], |children| children.iter().flat_map(Self::leaves).collect())
    }

    pub(crate) fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock()
    }

    /// Notes the epoch of the shard's assignment. Must be called before that assignment sets the shard's slots.
    pub(crate) fn set_epoch(&self, epoch: Epoch) {
        self.epoch.fetch_max(epoch.0, Ordering::SeqCst);
    }

    /// Returns the epoch of the shard's assignment; 0 before this node knows one.
    pub(crate) fn epoch(&self) -> Epoch {
        Epoch(self.epoch.load(Ordering::SeqCst))
    }

    /// Returns the epoch of the shard's assignment, if this node knows one.
    pub(crate) fn known_epoch(&self) -> Option<Epoch> {
        Some(self.epoch()).filter(|epoch| *epoch > Epoch::default())
    }

    /// Returns the shard as the place that a call has reached.
    pub(crate) fn place(&self, locality: Locality) -> Place<'_> {
        Place { locality, route: locality.as_str(), shard: &self.name, epoch: self.known_epoch() }
    }

    /// Checks whether the answer of a call in this process counts: see [`Gate::may_respond`].
    pub(crate) fn may_respond(&self, pass: &Pass) -> Result<(), CallError> {
        pass.may_respond().map_err(|refusal| refusal.of(&self.name, pass.epoch()))
    }

    /// Prepares a module's response to leave the instance that serves `epoch`. `encoded` returns the bytes of its message, if
    /// it has any, for the simulation.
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

    /// Returns the error that ends a stream because its module moves. The stream was served at `epoch`. The error names
    /// the epoch at which the caller gets the rest: this node knows it before it ends a stream.
    pub(crate) fn goes_on(&self, epoch: Epoch) -> CallError {
        CallError::Moved { module: self.name.clone(), epoch: self.epoch().max(epoch) }
    }

    /// Returns whether another node has taken over from the owner at this epoch without a handover.
    pub(crate) fn is_fenced_off(&self, epoch: Epoch) -> bool {
        if probes::is_broken(Rule::CallerChecksFence) {
            return false;
        }
        epoch < self.fence()
    }

    /// Rejects answers of epochs before this one from now on.
    pub(crate) fn fence_off(&self, epoch: Epoch) {
        self.fence.fetch_max(epoch.0, Ordering::SeqCst);
    }

    /// Returns the epoch of the last take-over. Answers of earlier epochs do not count.
    pub(crate) fn fence(&self) -> Epoch {
        Epoch(self.fence.load(Ordering::SeqCst))
    }

    /// Returns where another node has lately reported the shard to be.
    pub(crate) fn hint(&self) -> Option<Hint> {
        let mut hint = self.hint.lock();
        hint.take_if(|(_, told)| told.elapsed() >= HINT_TTL);
        hint.as_ref().map(|(hint, _)| hint.clone())
    }

    /// Notes where the shard is, as another node has reported. Returns whether that is news.
    pub(crate) fn moved(&self, epoch: Epoch, node: &NodeId) -> bool {
        let mut hint = self.hint.lock();
        let is_news = hint.as_ref().is_none_or(|((known, _), _)| *known < epoch);
        if is_news {
            *hint = Some(((epoch, node.clone()), Instant::now()));
        }
        is_news
    }
}
