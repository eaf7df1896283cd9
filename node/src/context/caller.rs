//! Identifies the client that began a call.
//!
//! The node that a client calls identifies the client ([`security::callers`](crate::security::callers)). From there on
//! the client is part of the call's [`CallContext`], and of the context of all calls that follow from it, on any node.
//!
//! A context is copied many times in a call. So it has a number for its baggage: the client, the trace, and the
//! [entities](super::chain) that the call is inside. The call itself [holds](BaggageGuard) the baggage. A call without any pays
//! nothing for that.
//!
//! **Invariant:** a number never stands for two clients. Code that outlives its call finds no client by the number, and
//! never another one.

use std::{
    collections::HashMap,
    num::NonZeroU64,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use outpost_proto::cluster::v1::{EntityChain, entity_chain::Entity};
use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;

use super::{CallContext, call_path::CallPath, trace::Trace};
use crate::security::ClientIdentity;

/// The caller of a module's method.
///
/// ```
/// # use tonic::Status;
/// # fn check() -> Result<(), Status> {
/// let caller = outpost::Caller::current();
/// let subject = caller.client().and_then(|client| client.token()).map(|token| token.subject());
/// let subject = subject.ok_or_else(|| Status::unauthenticated("show a token"))?;
/// # let _ = subject; Ok(()) }
/// # assert!(check().is_err());
/// ```
#[derive(Debug, Clone, Default)]
pub struct Caller {
    client: Option<Arc<ClientIdentity>>,
    call_path: CallPath,
}

impl Caller {
    /// Returns the caller of the call that is being served. Tasks that the method spawns do not know the caller: read
    /// it before, and hand it on to them.
    #[must_use]
    pub fn current() -> Self {
        let CallContext { baggage, call_path, .. } = CallContext::current();
        Self { client: baggage.and_then(BaggageId::client), call_path }
    }

    /// Returns the outside client that began the call, however many modules the call has come through since.
    ///
    /// `None` has two causes: the client has shown neither a certificate nor a token that the node asks for, or a
    /// module began the call by itself. So `None` does not prove that the call comes from within. To keep clients out,
    /// leave the method out of [`public_methods`](crate::Module::public_methods).
    #[must_use]
    pub fn client(&self) -> Option<&ClientIdentity> {
        self.client.as_deref()
    }

    /// Returns whether the call has come through a module, the one that serves it included. `false` is certain. `true`
    /// may stand for another module, whose name shares the same one of 128 bits: never admit a caller because of it.
    #[must_use]
    pub fn may_have_passed_through(&self, module: &str) -> bool {
        self.call_path.may_have(CallPath::of(module))
    }
}

/// The facts about a call that are too large for its context.
#[derive(Debug, Clone, Default)]
struct Baggage {
    client: Option<Arc<ClientIdentity>>,
    entities: Vec<Entity>,
    trace: Option<Trace>,
}

/// The number of the baggage that a call holds. Its two lowest bits say what the baggage has, so that most
/// questions need no lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct BaggageId(pub(crate) NonZeroU64);

impl BaggageId {
    const HAS_ENTITIES: u64 = 1;
    const HAS_TRACE: u64 = 2;

    pub(crate) fn trace(self) -> Option<Trace> {
        if self.0.get() & Self::HAS_TRACE == 0 {
            return None;
        }
        held().get(&self)?.trace.clone()
    }

    /// Returns the client, while a call holds it.
    pub(crate) fn client(self) -> Option<Arc<ClientIdentity>> {
        held().get(&self)?.client.clone()
    }

    /// Returns the entities that the call is inside, the outermost first.
    pub(crate) fn entities(self) -> Vec<Entity> {
        if self.0.get() & Self::HAS_ENTITIES == 0 {
            return Vec::new();
        }
        held().get(&self).map(|baggage| baggage.entities.clone()).unwrap_or_default()
    }

    /// Returns the client and the entities, as other nodes receive them.
    pub(crate) fn encode(self) -> (Bytes, Bytes) {
        let client = self.client().map(|client| client.encoded().clone()).unwrap_or_default();
        (client, EntityChain { entities: self.entities() }.encode_to_vec().into())
    }
}

/// Returns the baggage of all calls in progress in this process, locked.
fn held() -> MutexGuard<'static, HashMap<BaggageId, Baggage>> {
    static HELD: LazyLock<Mutex<HashMap<BaggageId, Baggage>>> = LazyLock::new(Mutex::default);
    HELD.lock()
}

/// Holds the baggage of a call, for as long as the call and its answer last.
#[derive(Debug)]
pub(crate) struct BaggageGuard(BaggageId);

impl BaggageGuard {
    fn new(baggage: Baggage) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(4);
        let has = u64::from(!baggage.entities.is_empty()) * BaggageId::HAS_ENTITIES
            + u64::from(baggage.trace.is_some()) * BaggageId::HAS_TRACE;
        let number = NonZeroU64::new(NEXT.fetch_add(4, Ordering::Relaxed) + has);
        let id = BaggageId(number.expect("a process makes fewer calls"));
        held().insert(id, baggage);
        Self(id)
    }

    pub(crate) fn of(client: Arc<ClientIdentity>) -> Self {
        Self::new(Baggage { client: Some(client), ..Baggage::default() })
    }

    /// Holds what another node has sent: the inverse of [`BaggageId::encode`].
    #[inline]
    pub(crate) fn decode(client: &Bytes, entities: &Bytes) -> Option<Self> {
        if client.is_empty() && entities.is_empty() {
            return None;
        }
        let EntityChain { entities } = EntityChain::decode(&**entities).unwrap_or_default();
        Some(Self::new(Baggage { client: ClientIdentity::decode(client.clone()).map(Arc::new), entities, trace: None }))
    }

    /// Holds baggage for longer than the call that it came with.
    pub(crate) fn again(id: Option<BaggageId>) -> Option<Self> {
        id.and_then(|id| held().get(&id).cloned()).map(Self::new)
    }

    /// Holds the baggage of a call with one more entity.
    pub(super) fn inside(id: Option<BaggageId>, entity: Entity) -> Self {
        let mut baggage = id.and_then(|id| held().get(&id).cloned()).unwrap_or_default();
        baggage.entities.push(entity);
        Self::new(baggage)
    }

    /// Holds the baggage of a call with another trace.
    pub(crate) fn traced(id: Option<BaggageId>, trace: Trace) -> Self {
        Self::new(Baggage { trace: Some(trace), ..id.and_then(|id| held().get(&id).cloned()).unwrap_or_default() })
    }

    pub(crate) fn id(&self) -> BaggageId {
        self.0
    }
}

impl Drop for BaggageGuard {
    fn drop(&mut self) {
        let baggage = held().remove(&self.0);
        drop(baggage);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(name: &str) -> BaggageGuard {
        BaggageGuard::of(Arc::new(ClientIdentity::new(Some(name.to_owned()), None)))
    }

    #[test]
    fn caller_is_empty_outside_a_call() {
        let caller = Caller::current();
        assert!(caller.client().is_none());
        assert!(!caller.may_have_passed_through("cart"));
    }

    #[test]
    fn serving_module_sees_original_client_and_call_path() {
        let client = held("web");
        let context = CallContext::arrived(0, CallPath::of("cart"), Some(client.id()));
        let caller = context.within(CallPath::of("orders")).enter(Caller::current);
        assert_eq!(caller.client().and_then(ClientIdentity::certificate), Some("web"));
        assert!(caller.may_have_passed_through("cart") && caller.may_have_passed_through("orders"));
        assert!(!caller.may_have_passed_through("payment"));
    }

    #[test]
    fn client_id_resolves_only_while_a_call_holds_it() {
        let (first, id) = {
            let client = held("web");
            (BaggageGuard::again(Some(client.id())).unwrap(), client.id())
        };
        let others: Vec<BaggageGuard> = ["a", "b", "c"].map(held).into();
        assert_eq!(id.client(), None);
        assert!(others.iter().all(|other| other.id() != id));
        assert_eq!(first.id().client().unwrap().certificate(), Some("web"), "it is held for longer");
    }
}
