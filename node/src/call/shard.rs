//! Sends each call of a sharded module to the shard of its key.
//!
//! ```text
//! handle ─ reads the key field ───────────────┐                        ┌─▶ slot of cart/0 ─▶ here, or a link
//! ingress, node ─ first_message ─ key_field ──┴─ hash ─▶ slot of cart ─┴─▶ slot of cart/1 ─┬─▶ slot of cart/1.0
//!                                                                                          └─▶ slot of cart/1.1
//! ```
//!
//! Shards only ever split. So their slots form a tree that only grows, and a call walks down without a lock. From its
//! shard's slot on, a call takes the same path as any other. A module that is not sharded is a tree of one shard.

pub(crate) mod fan_out;
pub(crate) mod first_message;
pub(crate) mod hot_keys;
pub(crate) mod key_field;

use std::{
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use outpost_proto::{
    admin::v1 as admin,
    id::{Epoch, ModuleName, NodeId},
    shard::{HashRange, Key},
};
use tokio::time::Instant;

use super::Gate;

/// The node that serves a shard, as another node has reported it. This node may not know the epoch yet.
pub(crate) type Hint = (Epoch, NodeId);

/// The lifetime of a hint. At its end, this node knows of the move itself, or is cut off. If it is cut off, the hint may
/// be out of date.
const HINT_TTL: Duration = Duration::from_secs(2);

/// The shards that a call is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Address {
    /// The shard of the call's key, by the key's hash.
    Key(u16),
    /// The shard of a hash that the first node has chosen.
    Any(u16),
    /// All shards in a range.
    Each(HashRange),
}

impl Address {
    /// Returns the hash of a call that is for one shard.
    pub(crate) fn hash(self) -> Option<u16> {
        match self {
            Self::Key(hash) | Self::Any(hash) => Some(hash),
            Self::Each(_) => None,
        }
    }

    /// Returns the range that the next node must be told, since it can't find the range in the request.
    pub(crate) fn told(self) -> Option<HashRange> {
        match self {
            Self::Key(_) => None,
            Self::Any(hash) => Some(HashRange::of(hash)),
            Self::Each(range) => Some(range),
        }
    }
}

/// The view that operators have into the entities of a shard. Runs no code of the module.
pub(crate) trait Census: fmt::Debug + Send + Sync {
    /// Returns the number of entities in memory.
    fn entities(&self) -> u64;
    /// Returns the number of parked reminders.
    fn parked(&self) -> u64;
    /// Returns the next reminders of a selection, without their shard, and the number of all that it has.
    fn reminders(&self, selection: &Selection, limit: usize) -> (Vec<admin::Reminder>, u64);
    /// Leaves an order for the shard's own task.
    fn unpark(&self, order: UnparkOrder);
}

/// The reminders that an operator asks about. The default is all.
#[derive(Debug, Clone, Default)]
pub(crate) struct Selection {
    pub(crate) key: Option<Key>,
    pub(crate) name: Option<String>,
    pub(crate) only_parked: bool,
}

/// The ways in which an operator ends the parking of a reminder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unpark {
    /// The reminder gets all of its attempts anew.
    Retry,
    Cancel,
}

/// An operator's order for the parked reminders of a shard.
#[derive(Debug)]
pub(crate) struct UnparkOrder {
    pub(crate) selection: Selection,
    pub(crate) action: Unpark,
    /// Gets the number of changed reminders, or an error for people.
    pub(crate) done: tokio::sync::oneshot::Sender<Result<u64, String>>,
}

/// The facts that this node has about a shard. All services of the module share them.
#[derive(Debug)]
pub(crate) struct Shard {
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

    pub(crate) fn parked_reminders(&self) -> u64 {
        self.census.as_ref().map_or(0, |census| census.parked())
    }

    pub(crate) fn is_here(&self) -> bool {
        self.gate.is_some()
    }

    /// Notes the instance that serves from now on, if one does.
    pub(crate) fn served_by(&mut self, gate: Option<&Arc<Gate>>, census: Option<Arc<dyn Census>>) {
        if self.gate.as_ref().map(Arc::as_ptr) != gate.map(Arc::as_ptr) {
            *self = Self { past: self.calls(), gate: gate.cloned(), census, bytes: 0 };
        }
    }
}

impl Shard {
    pub(crate) fn new(name: ModuleName, range: HashRange) -> Arc<Self> {
        let (epoch, fence, hint, panics, usage, children) = Default::default();
        Arc::new(Self { name, range, epoch, fence, hint, panics, usage, children })
    }

    /// Returns the shards that replace this one.
    pub(crate) fn split(&self, count: u16) -> &[Arc<Self>] {
        self.children.get_or_init(|| {
            let children = self.name.shards(count).zip(self.range.divide(count));
            children.map(|(name, range)| Self::new(name, range)).collect()
        })
    }

    /// Returns the present shards at or below this one.
    pub(crate) fn leaves(self: &Arc<Self>) -> Vec<&Arc<Self>> {
        self.children.get().map_or_else(|| vec![self], |children| children.iter().flat_map(Self::leaves).collect())
    }

    pub(crate) fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the epoch of the shard's assignment. Must be called before that assignment sets the shard's slots.
    pub(crate) fn is_at(&self, epoch: Epoch) {
        self.epoch.fetch_max(epoch.0, Ordering::SeqCst);
    }

    pub(crate) fn epoch(&self) -> Epoch {
        Epoch(self.epoch.load(Ordering::SeqCst))
    }

    /// Rejects answers of epochs before this one from now on.
    pub(crate) fn fence_off(&self, epoch: Epoch) {
        self.fence.fetch_max(epoch.0, Ordering::SeqCst);
    }

    pub(crate) fn fence(&self) -> Epoch {
        Epoch(self.fence.load(Ordering::SeqCst))
    }

    /// Returns where another node has lately reported the shard to be.
    pub(crate) fn hint(&self) -> Option<Hint> {
        let mut hint = self.hint.lock().unwrap_or_else(PoisonError::into_inner);
        hint.take_if(|(_, told)| told.elapsed() >= HINT_TTL);
        hint.as_ref().map(|(hint, _)| hint.clone())
    }

    /// Notes where the shard is, as another node has reported. Returns whether that is news.
    pub(crate) fn moved(&self, epoch: Epoch, node: &NodeId) -> bool {
        let mut hint = self.hint.lock().unwrap_or_else(PoisonError::into_inner);
        let is_news = hint.as_ref().is_none_or(|((known, _), _)| *known < epoch);
        if is_news {
            *hint = Some(((epoch, node.clone()), Instant::now()));
        }
        is_news
    }
}
