//! The [`Presence`] factory parameter.
//!
//! ```text
//! guards ─▶ roster ─▶ this node's members ═══▶ the other nodes with that room, on each change and every 3 s
//!             ▲ └───▶ all members ─▶ pages and watchers
//!             ╚══════ the members of the other nodes, which expire after 10 s
//! ```
//!
//! Each member belongs to one node, so there are no conflicts to resolve.

pub(crate) mod room;
mod roster;

use std::{collections::BTreeMap, marker::PhantomData, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use outpost_call::context::{
    reads::{ReadLog, id_of},
    wire::Event,
};
use outpost_module::{FactoryInputs, Parameter, Requirements, factory::EventType};
use outpost_proto::shard::{AsKey, Key};
use tokio::runtime::Handle;
use tonic::Status;

use crate::node::LiveModule;
use room::{Room, Rooms};
use roster::{Departure, Members};

/// Maximum size of a member's ID and value together, in bytes.
const MAX_MEMBER_BYTES: usize = 1024;
/// How long a member stays after its guard has been dropped, which hides a reload or a new connection.
const GRACE_PERIOD: Duration = Duration::from_millis(700);
/// How long a member stays while its page is loading, or is looking for another node after a shutdown.
const CONNECT_PERIOD: Duration = Duration::from_secs(5);

/// Tracks who is present under a key, such as the viewers of a ticket, on all nodes.
///
/// Obtain one by taking it as a factory parameter. Each member has an ID and a value of type `T`, which is a `String`, a
/// protobuf message, or a serde type that derives `Event`. All modules that take the same `T` share their members.
/// `Presence` is cheap to clone.
///
/// A member is present while it has a [live page](crate::Live::join) or a [`PresenceGuard`]. If it has several, as with two
/// tabs, it has the value that was set last. The members of a node that has crashed disappear after ten seconds.
///
/// # Examples
///
/// ```
/// use outpost::{Presence, Status};
///
/// async fn greet(lobby: &Presence<String>) -> Result<(), Status> {
///     let _guard = lobby.join("lobby", "user-4", &"Ada".to_owned())?;
///     for (id, name) in lobby.members("lobby").await {
///         println!("{name} ({id}) is here");
///     }
///     Ok(())
/// }
/// ```
#[derive(Debug)]
pub struct Presence<T> {
    rooms: Arc<Rooms>,
    _values: PhantomData<fn(T) -> T>,
}

/// Keeps a member present until it is dropped. See [`Presence::join`].
///
/// # Examples
///
/// ```
/// # use std::time::Duration;
/// # fn typing(typists: outpost::Presence<String>) -> Result<(), outpost::Status> {
/// typists.join("ticket/17", "user-4", &"Ada".to_owned())?.keep_for(Duration::from_secs(3));
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use = "the member leaves when this is dropped"]
pub struct PresenceGuard {
    room: Arc<Room>,
    number: u64,
    departure: Option<Departure>,
}

impl<T: Event> Presence<T> {
    /// Creates a tracker that is not attached to a node, for use in unit tests. Only its clones share its members.
    ///
    /// # Panics
    ///
    /// Panics if it is called outside of a tokio runtime.
    #[must_use]
    pub fn detached() -> Self {
        Self { rooms: Rooms::new(Arc::default(), Handle::current()), _values: PhantomData }
    }

    /// Makes `member` present under `key` until the guard is dropped. Hold it for as long as a socket is open, for example.
    ///
    /// # Errors
    ///
    /// Returns `RESOURCE_EXHAUSTED` if the ID and the encoded value exceed 1 KiB, or if those of all members that the key
    /// has on this node exceed 1 MiB.
    pub fn join(&self, key: &(impl AsKey + ?Sized), member: &str, value: &T) -> Result<PresenceGuard, Status> {
        self.rejoin(&mut Vec::new(), key, member, value)
    }

    /// Takes the guard out of `held` that has the same key, member and value, or else joins.
    pub(crate) fn rejoin(
        &self,
        held: &mut Vec<PresenceGuard>,
        key: &(impl AsKey + ?Sized),
        member: &str,
        value: &T,
    ) -> Result<PresenceGuard, Status> {
        let value = Bytes::from(value.to_wire()?);
        let size = member.len() + value.len();
        if size > MAX_MEMBER_BYTES {
            return Err(Status::resource_exhausted(format!(
                "the ID and value of a member of `Presence<{}>` are {size} bytes; the limit is {MAX_MEMBER_BYTES}",
                T::event_name()
            )));
        }
        let room = self.room(key);
        let is_same = |guard: &PresenceGuard| Arc::ptr_eq(&guard.room, &room) && room.has(guard.number, member, &value);
        if let Some(index) = held.iter().position(is_same) {
            return Ok(held.swap_remove(index));
        }
        let number = room.join(member, value)?;
        Ok(PresenceGuard { room, number, departure: None })
    }

    /// Returns the value of each member of `key`, by ID. A live page that calls this is updated when they change.
    ///
    /// If this node hasn't used the key recently, that takes a round trip to the other nodes.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn members(&self, key: &(impl AsKey + ?Sized)) -> BTreeMap<String, T> {
        let room = self.room(key);
        let members = room.members().await;
        if let Some(reads) = ReadLog::current() {
            reads.add(&[b"presence", room.key.clone().as_bytes()], move || room.changes());
        }
        decode(&members)
    }

    /// Returns a stream that yields the members of `key` now, and after each change. A slow consumer skips to the latest.
    ///
    /// # Examples
    ///
    /// ```
    /// use futures_util::StreamExt as _;
    ///
    /// async fn count(lobby: outpost::Presence<String>) {
    ///     let mut updates = lobby.watch("lobby");
    ///     while let Some(members) = updates.next().await {
    ///         println!("{} are here", members.len());
    ///     }
    /// }
    /// ```
    pub fn watch(&self, key: &(impl AsKey + ?Sized)) -> BoxStream<'static, BTreeMap<String, T>> {
        self.room(key).watch().map(|members| decode(&members)).boxed()
    }

    fn room(&self, key: &(impl AsKey + ?Sized)) -> Arc<Room> {
        let id = key.with_bytes(|key| id_of(&[T::event_name().as_bytes(), key]));
        self.rooms.open(Key::new(&id[..]))
    }
}

/// Skips the members whose values this version of the program cannot decode.
fn decode<T: Event>(members: &Members) -> BTreeMap<String, T> {
    members.iter().filter_map(|(id, value)| Some((id.clone(), T::from_wire(value.clone()).ok()?))).collect()
}

impl PresenceGuard {
    /// Keeps the member present for `duration` from now, which suits a state such as "typing" that a request renews.
    pub fn keep_for(mut self, duration: Duration) {
        self.departure = Some(Departure { after: duration, is_provisional: false });
    }

    /// Keeps the member present until its page has opened its stream, if it does so soon.
    pub(crate) fn keep_until_connected(mut self) {
        self.departure = Some(Departure { after: CONNECT_PERIOD, is_provisional: true });
    }
}

impl Drop for PresenceGuard {
    fn drop(&mut self) {
        let after = if self.room.is_stopping() { CONNECT_PERIOD } else { GRACE_PERIOD };
        self.room.leave(self.number, self.departure.unwrap_or(Departure { after, is_provisional: true }));
    }
}

impl<T> Clone for Presence<T> {
    fn clone(&self) -> Self {
        Self { rooms: Arc::clone(&self.rooms), _values: PhantomData }
    }
}

impl<T: Event> Parameter for Presence<T> {
    fn declare(requirements: &mut Requirements) {
        requirements.event_types.push(EventType::of::<T>());
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        match inputs.context.shared.get::<LiveModule>() {
            Some(module) => Self { rooms: Arc::clone(&module.node.rooms), _values: PhantomData },
            None => Self::detached(),
        }
    }
}
