//! Tells nested calls which entities they are inside, by their exact keys.
//!
//! Most methods of entities call nobody. So a method only leaves a frame in its thread while it is polled. Its first
//! nested call turns the frame into baggage, which follows the call to other threads and nodes.

use std::cell::RefCell;

use outpost_proto::{cluster::v1::entity_chain::Entity, shard::Key};

use super::{CURRENT, CallContext, caller::BaggageGuard};

/// The outcome of an entity's commit.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Commit {
    Succeeded,
    /// The store may or may not have the change.
    Unknown,
}

/// Work that waits for the commit of an entity's change. It is dropped if the change is rolled back.
pub(crate) type AfterCommit = Box<dyn FnOnce(Commit) + Send + Sync>;

/// The entity whose method runs.
pub(crate) struct Frame {
    service: &'static str,
    key: Key,
    held: Option<BaggageGuard>,
    pub(crate) after_commit: Vec<AfterCommit>,
}

debug_fields!(Frame { service, key });

thread_local! {
    static FRAME: RefCell<Option<Frame>> = const { RefCell::new(None) };
}

impl Frame {
    #[inline]
    pub(crate) fn new(service: &'static str, key: Key) -> Option<Self> {
        Some(Self { service, key, held: None, after_commit: Vec::new() })
    }

    /// Runs `body` inside the entity of a frame.
    #[inline]
    pub(crate) fn enter<T>(frame: &mut Option<Self>, body: impl FnOnce() -> T) -> T {
        struct Restore<'a>(&'a mut Option<Frame>, bool);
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

/// Returns whether the code that runs is that of an entity's method, and not that of a call which the method makes.
pub(crate) fn is_in_entity() -> bool {
    CURRENT.get().in_entity
}

/// Leaves work for the commit of the current entity's change.
pub(crate) fn after_commit(work: AfterCommit) {
    FRAME.with_borrow_mut(|frame| {
        if let Some(frame) = frame {
            frame.after_commit.push(work);
        }
    });
}

/// Swaps the thread's frame, and the context's mark that there is one.
#[inline]
fn swap(frame: &mut Option<Frame>, in_entity: bool) -> bool {
    FRAME.with_borrow_mut(|current| std::mem::swap(current, frame));
    CURRENT.with(|context| context.replace(CallContext { in_entity, ..context.get() }).in_entity)
}

impl CallContext {
    /// Returns this context with the thread's frame in its baggage.
    #[cold]
    pub(super) fn with_frame(self) -> Self {
        let baggage = FRAME.with_borrow_mut(|frame| {
            let Frame { service, key, held, .. } = frame.as_mut()?;
            let held = held.get_or_insert_with(|| {
                let entity = Entity { service: (*service).to_owned(), key: key.as_bytes().to_vec() };
                BaggageGuard::inside(self.baggage, entity)
            });
            Some(held.id())
        });
        Self { baggage: baggage.or(self.baggage), in_entity: false, ..self }
    }
}
