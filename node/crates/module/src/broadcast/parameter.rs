//! The module-facing API for broadcasts (in-memory pub/sub).

use std::{
    future::poll_fn,
    marker::PhantomData,
    pin::Pin,
    sync::Arc,
    task::{Context as TaskContext, Poll},
};

use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
use outpost_call::context::{
    chain::{self, AfterCommit, CommitOutcome},
    reads::ReadLog,
    wire::Event,
};
use outpost_proto::{
    cluster::v1::TopicSender,
    shard::{AsKey, Key},
};
use tonic::{Response, Status};
use twox_hash::XxHash3_64;

use super::{
    hub::{BroadcastHub, KEPT_KEY_LEN, TopicSubscriber},
    inbox::{Gap, Retention},
    topic::BroadcastTopic,
    watcher::{StateWatcher, typed},
};
use crate::{
    Context,
    service::refusal::{MaybeRefusal, ServiceError},
};

/// Maximum encoded size of a broadcast message, in bytes.
const MAX_MESSAGE_SIZE: usize = 1 << 20;

/// The part of a SQL transaction that broadcasts need. Applications name its subtrait, `DbTransaction`.
#[doc(hidden)]
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a transaction that can send messages",
    note = "begin the transaction with `outpost::Db::begin`, and pass `&mut tx`; for any other, use `outpost::sql::Messages`",
    note = "a nested sqlx transaction cannot send messages; send them on the `Tx` once that has committed"
)]
pub trait CommitHooks {
    fn after_commit(&mut self, send: AfterCommit);
}

impl<T: CommitHooks> CommitHooks for &mut T {
    fn after_commit(&mut self, send: AfterCommit) {
        (**self).after_commit(send);
    }
}

/// A pub/sub topic that delivers messages to all current subscribers, on any node.
///
/// Obtain one by taking it as a factory parameter. The message type `M` identifies the topic, so all modules that take
/// a `Broadcast<Price>` share the same topic. `M` is a protobuf message, or a serde type that derives `Event`. `Broadcast` is cheap to clone.
///
/// Messages are not persisted. Subscribers receive each sender's messages in order, and receive a [`Gap`] whenever they
/// may have missed some.
///
/// ```
/// use outpost::{Broadcast, Gap};
/// # type Price = String;
/// # async fn show(prices: Broadcast<Price>, price: Price) -> Result<(), tonic::Status> {
/// let mut mug = prices.subscribe("mug").await;
/// prices.send("mug", price)?;
/// match mug.recv().await {
///     Ok(price) => println!("{price:?}"),
///     Err(Gap { .. }) => println!("missed updates; reload the price"),
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Broadcast<M> {
    hub: Arc<BroadcastHub>,
    topic: Arc<BroadcastTopic>,
    /// Context of the sending instance, if its module is exclusive.
    owner: Option<Context>,
    _messages: PhantomData<fn(M) -> M>,
}

/// A subscription to one key of a [`Broadcast`].
///
/// This type implements [`Stream`], and the stream never ends. Drop the subscription to unsubscribe.
///
/// ```
/// # use outpost_docs::v1::Count;
/// async fn follow(mut counts: outpost::Subscription<Count>) {
///     loop {
///         match counts.recv().await {
///             Ok(count) => println!("{}", count.value),
///             Err(_gap) => println!("missed some counts"),
///         }
///     }
/// }
/// ```
#[derive(Debug)]
pub struct Subscription<M> {
    subscriber: TopicSubscriber,
    _messages: PhantomData<fn() -> M>,
}

/// The result of reading a state through the handle of a protobuf or Rust service.
pub trait StateRead<M> {
    fn into_state(self) -> Result<M, Status>;
}

impl<M> StateRead<M> for Result<Response<M>, Status> {
    fn into_state(self) -> Result<M, Status> {
        self.map(Response::into_inner)
    }
}

impl<M, E: MaybeRefusal> StateRead<M> for Result<M, ServiceError<E>> {
    fn into_state(self) -> Result<M, Status> {
        self.map_err(Status::from)
    }
}

/// Limits the size of a key, which may be supplied by a client.
fn bounded_key(key: &(impl AsKey + ?Sized)) -> Key {
    key.with_bytes(|key| match key.split_at_checked(KEPT_KEY_LEN) {
        Some((start, rest)) => Key::new(&[start, blake3::hash(rest).as_bytes()].concat()[..]),
        None => Key::new(key),
    })
}

impl<M: Event> Broadcast<M> {
    #[doc(hidden)]
    pub fn of(hub: &Arc<BroadcastHub>) -> Self {
        Self { hub: Arc::clone(hub), topic: hub.open::<M>(), owner: None, _messages: PhantomData }
    }

    pub(crate) fn owned_by(self, owner: Option<Context>) -> Self {
        Self { owner, ..self }
    }

    /// Creates a topic that is not attached to a node, for use in unit tests.
    ///
    /// Messages are only shared between clones of the returned value.
    #[must_use]
    pub fn detached() -> Self {
        Self::of(&Arc::default())
    }

    /// Sends a message to all subscribers of `key`, without waiting for them to receive it.
    ///
    /// When called from a method that can modify an entity, the message is held back until the change commits. If the
    /// method fails, the message is discarded. If the commit fails, subscribers receive a [`Gap`] instead.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the encoded message is larger than 1 MiB, or `INTERNAL` if JSON cannot represent it.
    pub fn send(&self, key: &(impl AsKey + ?Sized), message: M) -> Result<(), Status> {
        let send = self.prepare(bounded_key(key), message)?;
        if chain::is_in_entity() {
            chain::after_commit(Box::new(send));
        } else {
            send(CommitOutcome::Succeeded);
        }
        Ok(())
    }

    /// Sends a message to all subscribers of `key` once a SQL transaction has committed. `tx` is any `DbTransaction`.
    ///
    /// If the transaction rolls back, the message is discarded. If its outcome is unknown, subscribers receive a [`Gap`].
    ///
    /// Concurrent transactions can send their messages in another order than they committed in. Send what has changed
    /// rather than its new value, and let subscribers read that from the database.
    ///
    /// # Examples
    ///
    /// ```
    /// use outpost::{BoxError, Broadcast, Db};
    ///
    /// async fn close(db: &Db, changes: &Broadcast<i64>, ticket: i64) -> Result<(), BoxError> {
    ///     let mut tx = db.begin().await?;
    ///     sqlx::query("UPDATE tickets SET is_open = false WHERE id = $1").bind(ticket).execute(&mut *tx).await?;
    ///     changes.send_in(&mut tx, "tickets", ticket)?;
    ///     Ok(tx.commit().await?)
    /// }
    /// ```
    ///
    /// # Errors
    /// Returns the errors of [`Broadcast::send`].
    pub fn send_in(&self, tx: &mut impl CommitHooks, key: &(impl AsKey + ?Sized), message: M) -> Result<(), Status> {
        tx.after_commit(Box::new(self.prepare(bounded_key(key), message)?));
        Ok(())
    }

    /// Checks a message, and returns the function that sends it or a gap.
    fn prepare(&self, key: Key, message: M) -> Result<impl FnOnce(CommitOutcome) + use<M>, Status> {
        let size = message.wire_size()?;
        if size > MAX_MESSAGE_SIZE {
            let problem = format!(
                "`{}` broadcast message is {size} bytes, which exceeds the limit of {MAX_MESSAGE_SIZE}",
                self.topic.name
            );
            return Err(Status::resource_exhausted(problem));
        }
        let sender = self.owner.as_ref().map(sender);
        let hub = Arc::clone(&self.hub);
        let topic = Arc::clone(&self.topic);
        Ok(move |commit| match commit {
            CommitOutcome::Succeeded => {
                topic.send_sized(&key, message, size, sender);
                hub.enforce_limit();
            }
            CommitOutcome::Unknown => topic.send_gap(&key),
        })
    }

    /// Subscribes to `key`.
    ///
    /// Once this method returns, every message sent from any node is either delivered or reported as a [`Gap`].
    /// Establishing the subscription requires a round trip to the other nodes, which takes at most two seconds. The
    /// first subscription on a node also connects to them, which can take up to two more.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn subscribe(&self, key: &(impl AsKey + ?Sized)) -> Subscription<M> {
        // Connect before subscribing, because existing subscribers see every new stream as a gap.
        self.hub.connect().boxed().await;
        // Subscribe before syncing, so that the other nodes know about the subscription by the time we return.
        let subscriber = self.hub.subscribe(&self.topic, bounded_key(key), Retention::All);
        self.hub.sync().boxed().await;
        Subscription { subscriber, _messages: PhantomData }
    }

    /// Records that a live page has to be rendered again after each message or gap for `key`.
    #[doc(hidden)]
    pub fn record_read(&self, key: &(impl AsKey + ?Sized), reads: &ReadLog) {
        let key = bounded_key(key);
        let hub = Arc::clone(&self.hub);
        let topic = Arc::clone(&self.topic);
        reads.add(&[b"broadcast", self.topic.name.as_bytes(), key.clone().as_bytes()], move || {
            let subscriber = hub.subscribe(&topic, key, Retention::Latest);
            stream::poll_fn(move |cx| subscriber.poll(cx).map(|_| Some(()))).boxed()
        });
    }

    /// Returns a stream that yields the current state of `key`, followed by the latest state after each change.
    ///
    /// A slow consumer skips intermediate states. States are never yielded out of order, but the same state may be
    /// yielded more than once.
    ///
    /// Every message sent for the key must contain its complete state, and `read` must fetch that same state. If `read`
    /// fails with `UNAVAILABLE`, `DEADLINE_EXCEEDED`, `RESOURCE_EXHAUSTED` or `ABORTED`, it is retried, which lets the
    /// stream survive moves and crashes. Any other error is yielded and ends the stream.
    ///
    /// # Authorization
    ///
    /// The stream always calls its own `read` before yielding the first state, so `read` can check that the user has
    /// access to the key. After a gap, however, all watchers of a key on the same node share a single read. `read` must
    /// therefore not tailor the state to a particular user, and cannot be relied on to detect revoked access. To handle
    /// revocation, check access on every state.
    ///
    /// # Examples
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
        mut read: R,
    ) -> impl Stream<Item = Result<Arc<M>, Status>> + Unpin + use<M, K, R, F>
    where
        K: AsKey + ?Sized,
        R: FnMut() -> F,
        F: Future<Output: StateRead<M>>,
    {
        let read = move || read().map(StateRead::into_state);
        let watcher = StateWatcher::new(self.hub.subscribe(&self.topic, bounded_key(key), Retention::Latest), read);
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
    /// Receives the next message.
    ///
    /// # Errors
    /// Returns [`Gap`] if messages may have been missed. The subscription remains usable afterwards.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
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
