//! Defines [`Outbox`] and [`Topic`], by which a module sends what is saved with its change.

use std::{fmt::Write as _, marker::PhantomData, sync::Arc};

use data_encoding::HEXLOWER;
use outpost_proto::shard::{AsKey, Key};
use prost::Name;
use tonic::Status;
use twox_hash::XxHash3_64;

use super::{durable::DurableMap, value::Entity};
use crate::{
    call::shard::key_field,
    delivery::{
        call::Call,
        events::{Dispatcher, Written},
        routes::Routes,
    },
    module::{Broadcast, Context, Module, Needs, Parameter, Supply},
    store::dialect::Dialect,
};

/// The most bytes of a request.
const MAX_REQUEST: usize = 256 << 10;
/// The most bytes of requests that one change may send. All calls of a node wait for the batch that has them.
const MAX_SENT: usize = 4 << 20;
/// The bytes that a request counts with beside its own.
const ENTRY_SIZE: usize = 256;

/// Makes one-way calls, which are saved with an entity's change. A parameter of the factory of a
/// [durable](crate::Module::durable) module whose state is in the node's store. Cheap to clone.
///
/// A call is made after the commit, without holding the entity, and again until it succeeds. Calls from one key to one receiving
/// key arrive in order, across methods and together with events. **At a durable entity, a call has its effect exactly once.** Any other method may get a call again,
/// with the same metadata `idempotency-key`.
///
/// ```
/// use outpost::{Call, Entity, Outbox};
/// use tonic::Status;
/// # struct WalletCall;
/// # impl WalletCall { fn deposit(cents: &u64) -> Call { Call::new("/a.Wallet/Deposit", Some("bob"), cents) } }
///
/// fn transfer(outbox: &Outbox, wallet: &mut Entity<u64>, cents: u64) -> Result<(), Status> {
///     let left = wallet.checked_sub(cents).ok_or_else(|| Status::failed_precondition("too little money"))?;
///     outbox.send(wallet, WalletCall::deposit(&cents))?;
///     **wallet = left;
///     Ok(())
/// }
///
/// let mut wallet = Entity::detached("ada", 500);
/// transfer(&Outbox::detached(), &mut wallet, 120)?;
/// assert_eq!(wallet.sent()[0].request::<u64>()?, 120);
/// # Ok::<_, Status>(())
/// ```
#[derive(Debug, Clone)]
pub struct Outbox(Option<Arc<Wiring>>);

/// The parts of a node that an instance sends by.
#[derive(Debug)]
struct Wiring {
    context: Context,
    routes: Arc<Routes>,
    /// `None` if the module has tables of its own.
    dispatcher: Option<Arc<Dispatcher>>,
    written: Broadcast<Written>,
}

impl Outbox {
    /// Creates an outbox outside of any node, for a module's own tests. [`Entity::sent`] has its calls.
    #[must_use]
    pub fn detached() -> Self {
        Self(None)
    }

    /// Sends a call with the entity's change. Waits for nobody.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED if the request is larger than 256 KiB, if the change has sent 4 MiB, or if the receiver's backlog is
    /// full (`delivery.max_backlog`). PERMISSION_DENIED if the module may not call the method. INVALID_ARGUMENT unless the
    /// receiver's key is 1 to 1,024 bytes long. FAILED_PRECONDITION if the receiver is checkpointed.
    pub fn send<T>(&self, entity: &mut Entity<T>, call: Call) -> Result<(), Status> {
        // The receiver would refuse each attempt.
        if let Some(key) = &call.key {
            key_field::check("key", key.as_bytes()).map_err(|_| {
                Status::invalid_argument(format!("the key of a call to {} must be 1 to 1,024 bytes long", call.method))
            })?;
        }
        if let Some(wiring) = &self.0 {
            wiring.context.channel().check(&call.method)?;
            if wiring.routes.is_checkpointed(&call.method) {
                return Err(Status::failed_precondition(format!(
                    "module `{}` is checkpointed, so a crash could lose a one-way call that it has acknowledged; make it durable",
                    wiring.routes.module_of(&call.method)
                )));
            }
        }
        self.send_all(entity, vec![call])
    }

    fn send_all<T>(&self, entity: &mut Entity<T>, calls: Vec<Call>) -> Result<(), Status> {
        for call in &calls {
            check_size(call)?;
            let Some(wiring) = &self.0 else { continue };
            let dispatcher = wiring.dispatcher.as_ref().ok_or_else(|| Status::internal(NOT_STORED))?;
            dispatcher.check_room(&call.method)?;
        }
        let bytes: usize = entity.sent().iter().chain(&calls).map(|call| ENTRY_SIZE + call.request.len()).sum();
        if bytes > MAX_SENT {
            return Err(Status::resource_exhausted(format!("one change may send {MAX_SENT} bytes, and not {bytes}")));
        }
        entity.send(calls);
        Ok(())
    }
}

const NOT_STORED: &str = "the module's entities are not in the node's store; publish by `Topic::statement`";

fn check_size(Call { method, request, .. }: &Call) -> Result<(), Status> {
    match request.len() {
        0..=MAX_REQUEST => Ok(()),
        size => Err(Status::resource_exhausted(format!(
            "a saved request of {method} has {size} bytes, and may have {MAX_REQUEST}; send its id instead"
        ))),
    }
}

impl Parameter for Outbox {
    fn declare(needs: &mut Needs) {
        needs.sends = true;
    }

    fn take(supply: &mut Supply) -> Self {
        Self(Some(Arc::new(Wiring {
            context: supply.context.clone(),
            routes: supply.context.shared.get().expect("a module that sends has routes"),
            dispatcher: Dispatcher::of(supply),
            written: Broadcast::of(&supply.topics),
        })))
    }
}

impl Module {
    /// Returns the companion that delivers this module's events, if this one has its own tables. Whatever the hosts of the
    /// publisher are, its events then have one owner with a lease and a fence.
    pub(crate) fn dispatcher(&self) -> Option<Self> {
        if self.events.is_empty() || self.uses_store() {
            return None;
        }
        let name = format!("{}-outbox", self.name);
        let mut dispatcher = Self::worker(&name, async |_: DurableMap<()>| Ok::<_, crate::BoxError>(()));
        dispatcher.delivers_for = Some(self.name.clone());
        Some(dispatcher)
    }
}

/// Publishes events of the type `M`, which are saved with the publisher's change. A parameter of a module's factory. Cheap to
/// clone.
///
/// A subscriber is any method of the program that takes `M`, and has `option (outpost.v1.subscribe) = true;`. Each gets each
/// event as a [one-way call](Outbox), and none delays another.
///
/// ```
/// use outpost::{Entity, Topic};
/// # type Paid = String;
///
/// fn pay(paid: &Topic<Paid>, order: &mut Entity<bool>, event: Paid) -> Result<(), tonic::Status> {
///     paid.publish(order, &event)?;
///     **order = true;
///     Ok(())
/// }
///
/// let mut order = Entity::detached("17", false);
/// pay(&Topic::detached(), &mut order, Paid::default())?;
/// assert_eq!(order.sent().len(), 1);
/// # Ok::<_, tonic::Status>(())
/// ```
#[derive(Debug)]
pub struct Topic<M> {
    outbox: Outbox,
    /// The paths of the subscribers.
    subscribers: Arc<[String]>,
    _events: PhantomData<fn(M)>,
}

impl<M: Name> Topic<M> {
    /// Creates a topic outside of any node, for a module's own tests. [`Entity::sent`] has a call for each event, whose method
    /// is the event's full name.
    #[must_use]
    pub fn detached() -> Self {
        Self { outbox: Outbox::detached(), subscribers: [M::full_name()].into(), _events: PhantomData }
    }

    /// Publishes an event with the change of a durable entity. Waits for nobody.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED, as for [`Outbox::send`].
    pub fn publish<T>(&self, entity: &mut Entity<T>, event: &M) -> Result<(), Status> {
        let call = Call::new("", None::<&str>, event);
        let calls = self.subscribers.iter().map(|method| Call { method: method.clone(), ..call.clone() });
        self.outbox.send_all(entity, calls.collect())
    }

    /// Returns the SQL that publishes an event in a transaction of the module's own. Its tables must be in the PostgreSQL
    /// database of `store.url`. The events of one `key` arrive in the order of their commits.
    ///
    /// Keep the result until the commit. Dropping it tells the cluster to look for the event, which otherwise takes up to five
    /// seconds.
    ///
    /// ```
    /// # use outpost::{BoxError, Topic};
    /// # type Paid = String;
    /// # struct Transaction;
    /// # impl Transaction {
    /// #     async fn batch_execute(&self, _: &str) -> Result<(), BoxError> { Ok(()) }
    /// #     async fn commit(self) -> Result<(), BoxError> { Ok(()) }
    /// # }
    /// # async fn pay(paid: Topic<Paid>, transaction: Transaction, event: Paid) -> Result<(), BoxError> {
    /// let publication = paid.statement("order-17", &event)?;
    /// transaction.batch_execute(publication.sql()).await?;
    /// transaction.commit().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// INVALID_ARGUMENT unless the key has 1 to 1,024 bytes. RESOURCE_EXHAUSTED if the event has more than 256 KiB.
    /// FAILED_PRECONDITION if the node's store is not PostgreSQL, or has the module's entities.
    pub fn statement(&self, key: &(impl AsKey + ?Sized), event: &M) -> Result<Publication, Status> {
        let key = Key::new(key);
        key_field::check("key", key.as_bytes())?;
        let call = Call::new(&M::full_name(), None::<&str>, event);
        check_size(&call)?;
        let Some(wiring) = &self.outbox.0 else { return Ok(Publication { sql: NOTHING.to_owned(), news: None }) };
        if wiring.dispatcher.is_some() {
            return Err(Status::failed_precondition(
                "the module has entities in the node's store; use `Topic::publish`",
            ));
        }
        if wiring.routes.dialect != Some(Dialect::Postgres) {
            return Err(Status::failed_precondition(
                "set `store.url` to the PostgreSQL database of the module's tables",
            ));
        }
        let store = wiring.context.recorded_store();
        let store = store.ok_or_else(|| Status::unavailable("no node has reached the store yet"))?;
        let receivers = self.subscribers.iter().map(|method| wiring.routes.module_of(method).to_owned()).collect();
        let written = Written { hash: key.key_hash().into(), receivers };
        let sql = insert(wiring, &store, &key, &call, &self.subscribers);
        Ok(Publication { sql, news: Some((Arc::clone(wiring), written)) })
    }
}

/// The statement for an event without subscribers.
const NOTHING: &str = "SELECT 1";

/// Writes the statement of an event. Each value is a number, is in hexadecimal, or is a name that needs no quotes.
fn insert(wiring: &Wiring, store: &str, key: &Key, call: &Call, methods: &[String]) -> String {
    let mut rows = String::new();
    for method in methods {
        let comma = if rows.is_empty() { "" } else { ", " };
        let receiver = wiring.routes.module_of(method);
        let stream = HEXLOWER.encode(&wiring.routes.stream(key, &Call { method: method.clone(), ..call.clone() }));
        let _ = write!(rows, "{comma}('{receiver}', '{stream}', '{method}', {})", rand::random::<i64>());
    }
    if rows.is_empty() {
        return NOTHING.to_owned();
    }
    let dispatcher = &wiring.routes.dispatcher;
    let lock = XxHash3_64::oneshot(&[dispatcher.as_str().as_bytes(), b" ", key.as_bytes()].concat()).cast_signed();
    let hash = key.key_hash();
    let key = HEXLOWER.encode(key.as_bytes());
    let store = HEXLOWER.encode(store.as_bytes());
    let request = HEXLOWER.encode(&call.request);
    let trace = HEXLOWER.encode(call.trace.as_bytes());
    let at_ms = wiring.context.clock.now().0;
    // The lock lasts until the commit, so the numbers of a key have the order of its commits. In any other database than the
    // cluster's store, the module is NULL, and the statement fails.
    format!(
        "WITH turn AS MATERIALIZED (SELECT pg_advisory_xact_lock({lock})) \
         INSERT INTO outpost_outbox \
         SELECT (SELECT '{dispatcher}' FROM outpost_store WHERE id = encode(decode('{store}', 'hex'), 'escape')), \
         {hash}, receiver, decode(stream, 'hex'), nextval('outpost_outbox_numbers'), nonce, {at_ms}, \
         decode('{request}', 'hex'), convert_from(decode('{trace}', 'hex'), 'UTF8'), '', 0, method, decode('{key}', 'hex') \
         FROM turn, (VALUES {rows}) AS subscriber(receiver, stream, method, nonce)"
    )
}

/// An event for a transaction of a module's own. [`Topic::statement`] returns one.
///
/// ```
/// # use outpost_docs::v1::Count;
/// # fn execute_in_transaction(_: &str) {}
/// # fn publish(counted: outpost::Topic<Count>) -> Result<(), tonic::Status> {
/// let publication = counted.statement("ada", &Count { value: 1 })?;
/// execute_in_transaction(publication.sql());
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use]
pub struct Publication {
    sql: String,
    news: Option<(Arc<Wiring>, Written)>,
}

impl Publication {
    /// Returns one statement without parameters, for any driver. Each is another text, so do not let the driver keep it
    /// prepared: with sqlx, use `raw_sql`.
    #[must_use]
    pub fn sql(&self) -> &str {
        &self.sql
    }
}

impl Drop for Publication {
    fn drop(&mut self) {
        if let Some((wiring, written)) = self.news.take() {
            // The message is far below the limit of size.
            let _ = wiring.written.send(wiring.routes.dispatcher.as_str(), written);
        }
    }
}

impl<M: Name> Parameter for Topic<M> {
    fn declare(needs: &mut Needs) {
        needs.events.push(M::full_name());
    }

    fn take(supply: &mut Supply) -> Self {
        let outbox = Outbox::take(supply);
        let subscribers = outbox.0.iter().filter_map(|wiring| wiring.routes.subscribers.get(&M::full_name()));
        let subscribers = subscribers.flatten().cloned().collect();
        Self { outbox, subscribers, _events: PhantomData }
    }
}

impl<M> Clone for Topic<M> {
    fn clone(&self) -> Self {
        Self { outbox: self.outbox.clone(), subscribers: Arc::clone(&self.subscribers), _events: PhantomData }
    }
}
