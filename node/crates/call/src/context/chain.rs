//! Tracks the chain of entities, and their keys, whose methods led to a nested call.
//!
//! Most entity methods make no calls, so tracking is lazy. While a method is being polled, it only stores a frame in a
//! thread-local. The first nested call converts that frame into baggage, which follows the call to other threads and
//! nodes.

use std::cell::RefCell;

use outpost_core::debug_fields;
use outpost_proto::{cluster::v1::entity_chain::Entity, shard::Key};

use super::{CURRENT, CallContext, caller::BaggageGuard, error::CallError, pending_commit::PendingCommit};

/// The outcome of committing an entity transaction.
#[derive(Debug, Clone, Copy)]
pub enum CommitOutcome {
    Succeeded,
    /// The commit was not confirmed, so the change may or may not have been persisted.
    Unknown,
}

/// A callback that runs after an entity transaction commits. It is dropped without being called on rollback.
pub type AfterCommit = Box<dyn FnOnce(CommitOutcome) + Send + Sync>;

/// Identifies the entity whose method is currently running.
pub struct EntityFrame {
    service: &'static str,
    key: Key,
    guard: Option<BaggageGuard>,
    pub after_commit: Vec<AfterCommit>,
    /// The commit of the state that the method started from, unless that state was already durable.
    base: Option<Box<PendingCommit>>,
}

debug_fields!(EntityFrame { service, key });

thread_local! {
    static FRAME: RefCell<Option<EntityFrame>> = const { RefCell::new(None) };
}

impl EntityFrame {
    #[inline]
    pub fn new(service: &'static str, key: Key, base: Option<PendingCommit>) -> Option<Self> {
        Some(Self { service, key, guard: None, after_commit: Vec::new(), base: base.map(Box::new) })
    }

    /// Runs `body` with `frame` installed as the current entity.
    #[inline]
    pub fn enter<T>(frame: &mut Option<Self>, body: impl FnOnce() -> T) -> T {
        struct Restore<'a>(&'a mut Option<EntityFrame>, bool);
        impl Drop for Restore<'_> {
            #[inline]
            fn drop(&mut self) {
                swap(self.0, self.1);
            }
        }
        let outer = swap(frame, true);
        let _restore = Restore(frame, outer);
        body()
    }
}

/// Returns `true` if called directly from an entity method, as opposed to from a call nested in one.
pub fn is_in_entity() -> bool {
    CURRENT.get().in_entity
}

/// Returns `true` if called from an entity method whose output has to [`wait_until_durable`].
#[inline]
pub(crate) fn is_output_held() -> bool {
    FRAME.with_borrow(|frame| {
        let base = frame.as_ref().and_then(|frame| frame.base.as_ref());
        base.is_some_and(|base| !base.is_confirmed())
    })
}

/// Waits until the state that the current entity method started from has been committed (INV-12).
///
/// Anything that a method can use to reveal its state, or to read it from the store, must call this first. Outside of an
/// entity method, this returns immediately. This function is cancel safe.
pub async fn wait_until_durable() -> Result<(), CallError> {
    match FRAME.with_borrow(|frame| frame.as_ref()?.base.clone()) {
        // Boxed to keep the futures of all calls small.
        Some(base) => Box::pin(base.wait()).await,
        None => Ok(()),
    }
}

/// Registers a callback to run after the current entity's transaction commits.
pub fn after_commit(work: AfterCommit) {
    FRAME.with_borrow_mut(|frame| {
        if let Some(frame) = frame {
            frame.after_commit.push(work);
        }
    });
}

/// Swaps the thread-local frame with `frame` and sets the context's `in_entity` flag, returning its previous value.
#[inline]
fn swap(frame: &mut Option<EntityFrame>, in_entity: bool) -> bool {
    FRAME.with_borrow_mut(|current| std::mem::swap(current, frame));
    CURRENT.with(|context| context.replace(CallContext { in_entity, ..context.get() }).in_entity)
}

impl CallContext {
    /// Returns a copy of this context with the thread-local frame added to its baggage.
    #[cold]
    pub(super) fn with_frame(self) -> Self {
        let baggage = FRAME.with_borrow_mut(|frame| {
            let EntityFrame { service, key, guard, .. } = frame.as_mut()?;
            // Only the first nested call creates the baggage. The frame then keeps it alive for any later calls.
            let guard = guard.get_or_insert_with(|| {
                let entity = Entity { service: (*service).to_owned(), key: key.as_bytes().to_vec() };
                BaggageGuard::inside(self.baggage, entity)
            });
            Some(guard.id())
        });
        Self { baggage: baggage.or(self.baggage), in_entity: false, ..self }
    }
}
