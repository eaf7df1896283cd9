//! Records what the handler of a live page reads, so that the page can be rendered again when any of it changes.
//!
//! Only the handler's own reads count. Those of a method that it calls would be recorded while that module is local, and
//! missed once it has moved.

use std::{mem, sync::Arc};

use futures_util::stream::BoxStream;
use indexmap::IndexMap;
use outpost_core::debug_fields;
use outpost_proto::{id::ModuleName, shard::Key};
use parking_lot::Mutex;

use super::CallContext;

/// A stream that yields whenever some data may have changed.
pub type Changes = BoxStream<'static, ()>;

/// Identifies some data, so that a subscription can be kept from one render to the next.
pub type ReadId = [u8; 16];

/// Subscribes to the changes of something that has been read.
pub type Subscribe = Box<dyn FnOnce() -> Changes + Send>;

/// Subscribes to the changes of one of a module's entities.
#[derive(Clone)]
pub struct EntityChanges(pub Arc<dyn Fn(&Key) -> Changes + Send + Sync>);

debug_fields!(EntityChanges {});

/// The reads of one render.
pub struct ReadLog {
    /// The call depth of the handler.
    depth: u8,
    reads: Mutex<IndexMap<ReadId, Subscribe>>,
}

debug_fields!(ReadLog { depth });

tokio::task_local! {
    static CURRENT: Arc<ReadLog>;
}

impl ReadLog {
    /// Creates the log for a handler that runs in the current call.
    pub fn new() -> Arc<Self> {
        Arc::new(Self { depth: CallContext::current().depth(), reads: Mutex::default() })
    }

    /// Makes this the current log while `handler` runs.
    pub fn around<F: Future>(self: Arc<Self>, handler: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, handler)
    }

    /// Returns the log if the caller is a handler that is rendering a live page.
    #[inline]
    pub fn current() -> Option<Arc<Self>> {
        let log = CURRENT.try_with(Arc::clone).ok()?;
        (log.depth == CallContext::current().depth()).then_some(log)
    }

    /// Records a read of the data that the parts of `name` identify.
    pub fn add(&self, name: &[&[u8]], subscribe: impl FnOnce() -> Changes + Send + 'static) {
        self.reads.lock().insert(id_of(name), Box::new(subscribe));
    }

    #[cold]
    pub(crate) fn add_entity(&self, module: &ModuleName, key: &[u8], changes: &EntityChanges) {
        let changes = Arc::clone(&changes.0);
        let entity = Key::new(key);
        self.add(&[b"entity", module.as_str().as_bytes(), key], move || changes(&entity));
    }

    pub fn take(&self) -> IndexMap<ReadId, Subscribe> {
        mem::take(&mut self.reads.lock())
    }
}

/// Hashes a name that consists of several parts. The result must never change, since the streams of jobs are stored under it.
pub fn id_of(name: &[&[u8]]) -> ReadId {
    let mut hasher = blake3::Hasher::new();
    for part in name {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    }
    *hasher.finalize().as_bytes().first_chunk().expect("a hash has 32 bytes")
}
