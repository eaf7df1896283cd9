//! Defines [`Broadcast`]: a live topic, as a module sees it.

use std::{
    future::poll_fn,
    marker::PhantomData,
    pin::Pin,
    sync::Arc,
    task::{Context as TaskContext, Poll},
};

use futures_util::{FutureExt as _, Stream, stream};
use outpost_proto::{
    cluster::v1::TopicSender,
    shard::{AsKey, Key},
};
use prost::Name;
use tonic::{Response, Status};
use twox_hash::XxHash3_64;

use super::Context;
use crate::{
    broadcast::{
        hub::{Hub, Subscriber},
        inbox::{Gap, Keep},
        topic::Topic,
        watcher::{Watcher, typed},
    },
    context::chain::{self, Commit},
};

/// The most bytes of a message.
const MAX_MESSAGE: usize = 1 << 20;
/// A longer key is replaced by its digest, since a client may have chosen it.
const MAX_KEY: usize = 256;

/// A live topic: messages for those who listen now, on any node. A parameter of a module's factory. Cheap to clone.
///
/// The type `M` is the topic, so all modules that take a `Broadcast<Price>` share one. Nothing is saved. A subscriber
/// gets the messages of one sender in their order, and a [`Gap`] wherever it may have missed some.
///
/// ```
/// use outpost::{Broadcast, Gap};
/// # type Price = String;
/// # async fn show(prices: Broadcast<Price>, price: Price) -> Result<(), tonic::Status> {
/// let mut mug = prices.subscribe("mug").await;
/// prices.send("mug", price)?;
/// match mug.recv().await {
///     Ok(price) => println!("{price:?}"),
///     Err(Gap { .. }) => println!("read the price anew"),
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Broadcast<M> {
    hub: Arc<Hub>,
    topic: Arc<Topic>,
    /// The instance that sends, if its module has one owner at a time.
    owner: Option<Context>,
    _messages: PhantomData<fn(M) -> M>,
}

/// The messages of one key. This is a stream without an end. Dropping it ends the subscription.
///
/// ```
/// # use outpost_docs::v1::Count;
/// async fn follow(mut counts: outpost::Subscription<Count>) {
///     loop {
///         match counts.recv().await {
///             Ok(count) => println!("{}", count.value),
///             Err(_gap) => println!("some counts are missing"),
///         }
///     }
/// }
/// ```
#[derive(Debug)]
pub struct Subscription<M> {
    subscriber: Subscriber,
    _messages: PhantomData<fn() -> M>,
}

fn key_of(key: &(impl AsKey + ?Sized)) -> Key {
    key.with_bytes(|key| if key.len() > MAX_KEY { Key::new(&blake3::hash(key).as_bytes()[..]) } else { Key::new(key) })
}

impl<M: Name + Default + 'static> Broadcast<M> {
    pub(crate) fn of(hub: &Arc<Hub>) -> Self {
        Self { hub: Arc::clone(hub), topic: hub.open::<M>(), owner: None, _messages: PhantomData }
    }

    pub(super) fn owned_by(self, owner: Option<Context>) -> Self {
        Self { owner, ..self }
    }

    /// Creates a topic outside of any node, for a module's own tests. Only its clones share it.
    #[must_use]
    pub fn detached() -> Self {
        Self::of(&Arc::default())
    }

    /// Sends a message to the subscribers of a key. Waits for nobody.
    ///
    /// In a method that may change an entity, and in the `update` of a durable value, the message leaves after the commit.
    /// If the method fails, nothing is sent. If the commit fails, the subscribers get a gap in its place.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED if the encoded message has more than 1 MiB.
    pub fn send(&self, key: &(impl AsKey + ?Sized), message: M) -> Result<(), Status> {
        let size = message.encoded_len();
        if size > MAX_MESSAGE {
            let problem = format!("a message of `{}` has {size} bytes, and may have {MAX_MESSAGE}", self.topic.name);
            return Err(Status::resource_exhausted(problem));
        }
        let key = key_of(key);
        let sender = self.owner.as_ref().map(sender);
        if chain::is_in_entity() {
            let hub = Arc::clone(&self.hub);
            let topic = Arc::clone(&self.topic);
            chain::after_commit(Box::new(move |commit| match commit {
                Commit::Succeeded => {
                    topic.send(&key, message, sender);
                    hub.enforce_limit();
                }
                Commit::Unknown => topic.send_gap(&key),
            }));
        } else {
            self.topic.send(&key, message, sender);
            self.hub.enforce_limit();
        }
        Ok(())
    }

    /// Subscribes to a key. Each message that any node sends after this has returned comes, or a gap does.
    ///
    /// This takes a round trip to the other nodes, and two seconds at most. Cancel safe.
    pub async fn subscribe(&self, key: &(impl AsKey + ?Sized)) -> Subscription<M> {
        let subscriber = self.hub.subscribe(&self.topic, key_of(key), Keep::All);
        self.hub.sync().boxed().await;
        Subscription { subscriber, _messages: PhantomData }
    }

    /// Returns the current state of a key, and then the latest state after each change. A slow consumer skips states. No state
    /// comes after a newer one, but one may come twice.
    ///
    /// Each message of the key must be its whole state, and `read` must return the same. The stream retries `read` after
    /// UNAVAILABLE, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED and ABORTED, so it outlasts moves and crashes. Any other error of
    /// `read` is its last item.
    ///
    /// The first state always follows this stream's own `read`, so `read` can check that the visitor may see the key. After a
    /// gap, the watchers of a key on one node share a single read. So `read` must not tailor the state to one visitor, and
    /// it does not notice when access is revoked: check that in each state.
    ///
    /// ```
    /// use futures_util::StreamExt as _;
    /// # use tonic::{Response, Status};
    /// # type Order = String;
    /// # #[derive(Clone)] struct OrdersHandle;
    /// # impl OrdersHandle { async fn get(&self, id: &str) -> Result<Response<Order>, Status> { unimplemented!() } }
    /// # async fn show(changes: outpost::Broadcast<Order>, orders: OrdersHandle) -> Result<(), Status> {
    /// let mut states = changes.watch("17", || orders.get("17"));
    /// while let Some(order) = states.next().await {
    ///     println!("{:?}", order?);
    /// }
    /// # Ok(()) }
    /// ```
    pub fn watch<K, R, F>(
        &self,
        key: &K,
        read: R,
    ) -> impl Stream<Item = Result<Arc<M>, Status>> + Unpin + use<M, K, R, F>
    where
        K: AsKey + ?Sized,
        R: FnMut() -> F,
        F: Future<Output = Result<Response<M>, Status>>,
    {
        let watcher = Watcher::new(self.hub.subscribe(&self.topic, key_of(key), Keep::Latest), read);
        Box::pin(stream::try_unfold(watcher, |mut watcher| async move { Ok(Some((watcher.next().await?, watcher))) }))
    }
}

fn sender(owner: &Context) -> TopicSender {
    TopicSender {
        module: XxHash3_64::oneshot(owner.module().module().as_bytes()),
        first: owner.range().first().into(),
        last: owner.range().last().into(),
        epoch: owner.epoch(),
    }
}

impl<M: Send + Sync + 'static> Subscription<M> {
    /// Waits for the next message. Cancel safe.
    ///
    /// # Errors
    /// Messages may have been missed. The subscription goes on.
    pub async fn recv(&mut self) -> Result<Arc<M>, Gap> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    fn poll_recv(&self, cx: &TaskContext<'_>) -> Poll<Result<Arc<M>, Gap>> {
        self.subscriber.inbox.poll(cx).map(|message| typed(message?))
    }
}

impl<M: Send + Sync + 'static> Stream for Subscription<M> {
    type Item = Result<Arc<M>, Gap>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Option<Self::Item>> {
        self.poll_recv(cx).map(Some)
    }
}

impl<M> Clone for Broadcast<M> {
    fn clone(&self) -> Self {
        let Self { hub, topic, owner, .. } = self;
        Self { hub: Arc::clone(hub), topic: Arc::clone(topic), owner: owner.clone(), _messages: PhantomData }
    }
}
