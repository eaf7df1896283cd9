//! The sending side of the transactional outbox: [`Outbox`] for one-way calls and [`Topic`] for events.

use std::{fmt::Write as _, marker::PhantomData, sync::Arc};

use data_encoding::HEXLOWER;
use outpost_call::call::receivers::{Receivers, Receives};
use outpost_call::{call::shard::key_field, context::wire::Event};
use outpost_core::util::Opaque;
use outpost_module::{
    Broadcast, Context, FactoryInputs, Parameter, Requirements, delivery::routes::MethodRoutes, factory::EventType,
    jobs::runner::JobRunner,
};
use outpost_proto::shard::{AsKey, Key};
use outpost_store::{engine::StoreValue, jobs::row::NewJob, schema::qualify};
use tonic::Status;
use twox_hash::XxHash3_64;

use crate::delivery::{
    call::Call,
    events::{CommitNotification, Dispatcher},
    new_job,
    routes::OutboxRoutes,
};
use crate::value::Entity;

/// Maximum size of a single request, in bytes.
const MAX_REQUEST_BYTES: usize = 256 << 10;
/// Maximum total size of the requests sent by one transaction, in bytes.
///
/// Writes are group-committed, so one large transaction delays all other writes on the node.
const MAX_SENT_BYTES: usize = 4 << 20;
/// Per-request overhead counted toward [`MAX_SENT_BYTES`], in bytes.
const ENTRY_OVERHEAD: usize = 256;

/// A transactional outbox for sending one-way calls.
///
/// Calls are committed atomically with the sending entity's changes, so they are delivered only if the transaction
/// commits. Delivery happens in the background, without holding the entity's lock, and is retried until it succeeds or
/// the call is dead-lettered. To receive its outcome instead, use [`Call::reply_to`].
///
/// To obtain an outbox, add an `Outbox` parameter to the constructor of a module with durable
/// entities. This type is cheap to clone.
///
/// `R` declares the [`Receivers`], as in `Outbox<MailHandle>` or `Outbox<(StockHandle, PaymentHandle)>`. Sending a call
/// to any other service is a compile error, unless the call is [untyped](Call::untyped).
///
/// # Delivery guarantees
///
/// - Calls and events from one sending key to one receiving key are delivered in order, even if they target different
///   methods. [`Call::unordered`] and [`Queue`](crate::delivery::queue::Queue) describe the exceptions.
/// - If the receiver is a durable entity, each call takes effect **exactly once**.
/// - For any other receiver, delivery is at least once. Duplicates carry the same `idempotency-key` metadata.
///
/// # Examples
///
/// ```
/// use outpost::{Entity, Outbox};
/// use tonic::Status;
/// # use outpost_docs::v1::{CounterCall, CounterHandle, Name};
///
/// fn visit(outbox: &Outbox<CounterHandle>, page: &mut Entity<bool>) -> Result<(), Status> {
///     **page = true;
///     outbox.send(page, CounterCall::add(&Name { name: "visits".into() }))
/// }
///
/// let mut page = Entity::detached("home", false);
/// visit(&Outbox::detached(), &mut page)?;
/// assert_eq!(page.sent()[0].request::<Name>()?.name, "visits");
/// # Ok::<_, Status>(())
/// ```
///
/// The same call doesn't compile if the outbox is for other services:
///
/// ```compile_fail,E0277
/// # use outpost::{Entity, Outbox};
/// # use outpost_docs::{hello::GreeterHandle, v1::{CounterCall, Name}};
/// fn visit(outbox: &Outbox<GreeterHandle>, page: &mut Entity<bool>) -> Result<(), tonic::Status> {
///     outbox.send(page, CounterCall::add(&Name { name: "visits".into() }))
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Outbox<R = ()>(Option<Opaque<OutboxInner>>, PhantomData<R>);

/// Node resources that an instance needs in order to send calls and events.
#[derive(Debug)]
struct OutboxInner {
    context: Context,
    routes: Arc<OutboxRoutes>,
    jobs: Arc<JobRunner>,
    /// The shard's dispatcher, or `None` if the module manages its own tables.
    dispatcher: Option<Arc<Dispatcher>>,
    written: Broadcast<CommitNotification>,
}

impl<R> Outbox<R> {
    /// Creates an outbox that is not connected to a node, for use in unit tests.
    ///
    /// Calls are never delivered, but can be inspected with [`Entity::sent`].
    #[must_use]
    pub fn detached() -> Self {
        Self(None, PhantomData)
    }

    /// Adds a one-way call to `entity`'s current transaction.
    ///
    /// This method returns immediately. The call is delivered after the transaction commits, and is discarded if it
    /// rolls back.
    ///
    /// # Errors
    ///
    /// - `RESOURCE_EXHAUSTED` if the transaction would send more than 4 MiB in total, or the backlog for the receiver is
    ///   full (`delivery.max_backlog`).
    /// - `PERMISSION_DENIED` if the module is not allowed to call the method.
    /// - `INVALID_ARGUMENT` if the request exceeds 256 KiB, or the receiver's key is empty or longer than 1,024 bytes.
    /// - `INTERNAL` if the call's [reply method](Call::reply_to) belongs to another module, or if it has a
    ///   [priority](Call::priority), which requires a [`JobQueue`](crate::JobQueue).
    pub fn send<T, Req, Res, Position, const METHOD: u32>(
        &self,
        entity: &mut Entity<T>,
        call: Call<Req, Res, METHOD>,
    ) -> Result<(), Status>
    where
        R: Receives<METHOD, Position>,
    {
        let call = call.untyped();
        check_key(&call)?;
        if call.options.priority != 0 {
            return Err(Status::internal(format!(
                "invalid call to `{}`: only jobs have a priority; use `JobQueue::enqueue_in`",
                call.method
            )));
        }
        if let Some(inner) = &self.0 {
            inner.context.channel().check(&call.method)?;
            check_reply_method(&inner.context, &inner.routes.methods, &call)?;
        }
        self.send_all(entity, vec![call])
    }

    fn send_all<T>(&self, entity: &mut Entity<T>, calls: Vec<Call>) -> Result<(), Status> {
        for call in &calls {
            check_request(call)?;
            let Some(inner) = &self.0 else { continue };
            let dispatcher = inner.dispatcher.as_ref().ok_or_else(|| Status::internal(NOT_DURABLE))?;
            if inner.routes.methods.needs_job(&call.method) {
                new_job::check_backlog(&inner.jobs, &call.method)?;
            } else {
                dispatcher.check_backlog(&call.method)?;
            }
        }
        add_to_transaction(entity, calls)
    }
}

/// Adds calls to an entity's transaction, unless they would make it too large.
pub(super) fn add_to_transaction<T>(entity: &mut Entity<T>, calls: Vec<Call>) -> Result<(), Status> {
    let requests = entity.sent_bytes() + calls.iter().map(|call| call.request.len()).sum::<usize>();
    let bytes = requests + ENTRY_OVERHEAD * (entity.sent().len() + calls.len());
    if bytes > MAX_SENT_BYTES {
        return Err(Status::resource_exhausted(format!(
            "events and calls in this transaction total {bytes} bytes, which exceeds the limit of {MAX_SENT_BYTES}"
        )));
    }
    entity.send(calls);
    Ok(())
}

pub(super) fn check_reply_method(context: &Context, routes: &MethodRoutes, call: &Call) -> Result<(), Status> {
    let module = context.module().module();
    match call.options.reply_to {
        Some(reply_to) if routes.module_of(reply_to) != module => Err(Status::internal(format!(
            "invalid reply method `{reply_to}`: a reply goes to the entity that sent the call, so the method must \
             belong to module `{module}`"
        ))),
        _ => Ok(()),
    }
}

const NOT_DURABLE: &str = "cannot use the outbox because the module's entities are not durable; use `Topic::statement` to publish events \
     instead";

/// Validates a call's key up front, since the receiver would reject every attempt.
pub(super) fn check_key(call: &Call) -> Result<(), Status> {
    let Some(key) = &call.key else { return Ok(()) };
    key_field::check("key", key.as_bytes()).map_err(|_| {
        Status::invalid_argument(format!("invalid key in call to `{}`: expected 1 to 1,024 bytes", call.method))
    })
}

/// Checks that a call's request could be encoded, and is small enough to be stored.
pub(super) fn check_request(call: &Call) -> Result<(), Status> {
    call.check_encoded()?;
    let Call { method, request, .. } = call;
    match request.len() {
        0..=MAX_REQUEST_BYTES => Ok(()),
        size => Err(Status::invalid_argument(format!(
            "message for `{method}` is {size} bytes, which exceeds the limit of {MAX_REQUEST_BYTES} for a stored call; \
             store the payload elsewhere and send its ID instead"
        ))),
    }
}

impl<R: Receivers> Parameter for Outbox<R> {
    fn declare(requirements: &mut Requirements) {
        R::declare(&mut requirements.services);
        requirements.sends = true;
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        let inner = OutboxInner {
            context: inputs.context.clone(),
            routes: inputs.context.shared.get().expect("every module with an outbox has a routing table"),
            jobs: JobRunner::of(&inputs.context),
            dispatcher: Dispatcher::of(inputs),
            written: Broadcast::of(&inputs.topics),
        };
        Self(Some(Opaque::new(inner)), PhantomData)
    }
}

/// Publishes events of type `M` through the transactional outbox.
///
/// Events are committed atomically with the publisher's changes. Use [`publish`](Topic::publish) from a durable entity,
/// or [`statement`](Topic::statement) if the module manages its own database tables.
///
/// `M` is a serde type that derives `Event`, or a protobuf message. To subscribe, add `#[subscribe]` to a Rust method that
/// takes an `M`, or `option (outpost.v1.subscribe) = true;` to a protobuf method. Every subscriber receives each event as a [one-way call](Outbox), with the same delivery guarantees.
/// Subscribers are independent, so a slow subscriber does not delay the others.
///
/// To obtain a topic, add a `Topic<M>` parameter to a module's factory. This type is cheap to clone.
///
/// # Examples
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
    /// Method paths of the topic's subscribers.
    subscribers: Arc<[String]>,
    _events: PhantomData<fn(M)>,
}

impl<M: Event> Topic<M> {
    /// Creates a topic that is not connected to a node, for use in unit tests.
    ///
    /// Each published event appears in [`Entity::sent`] as a call whose method is the event's name.
    #[must_use]
    pub fn detached() -> Self {
        Self { outbox: Outbox::detached(), subscribers: [M::event_name()].into(), _events: PhantomData }
    }

    /// Publishes an event as part of a durable entity's current transaction.
    ///
    /// This method returns immediately. The event is delivered after the transaction commits, and is discarded if it
    /// rolls back.
    ///
    /// # Errors
    ///
    /// Returns an error if one of the size or backlog limits described in [`Outbox::send`] is exceeded.
    pub fn publish<T>(&self, entity: &mut Entity<T>, event: &M) -> Result<(), Status> {
        self.outbox.send_all(entity, self.calls(event)?)
    }

    /// Returns the call that delivers `event` to each subscriber.
    fn calls(&self, event: &M) -> Result<Vec<Call>, Status> {
        let event = Call::new(&M::event_name(), None::<&str>, event);
        event.check_encoded()?;
        let mut calls = Vec::new();
        for method in self.subscribers.iter() {
            let mut call = event.to_subscriber(method);
            if let Some(to_request) = self.outbox.0.as_ref().and_then(|inner| inner.routes.event_adapters.get(method)) {
                call.request = to_request(call.request)?.into();
            }
            calls.push(call);
        }
        Ok(calls)
    }

    /// Builds a SQL statement that publishes an event as part of the module's own database transaction.
    ///
    /// The module's tables must be in the PostgreSQL database specified by `store.url`. Events with the same `key` are
    /// delivered in commit order.
    ///
    /// Keep the returned [`Publication`] alive until the transaction has committed. Dropping it notifies the dispatcher
    /// of the new event. If it is dropped too early, the event is still delivered, but can be delayed by up to five
    /// seconds.
    ///
    /// # Examples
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
    ///
    /// - `INVALID_ARGUMENT` if the key is empty or longer than 1,024 bytes, or the event exceeds 256 KiB.
    /// - `FAILED_PRECONDITION` if the node's store is not PostgreSQL, or if the module has durable entities.
    /// - `UNAVAILABLE` if no node in the cluster has connected to the store yet.
    pub fn statement(&self, key: &(impl AsKey + ?Sized), event: &M) -> Result<Publication, Status> {
        let key = Key::new(key);
        key_field::check("key", key.as_bytes())?;
        let calls = self.calls(event)?;
        for call in &calls {
            check_request(call)?;
        }
        let Some(inner) = &self.outbox.0 else {
            return Ok(Publication { sql: NOOP_SQL.to_owned(), notification: None });
        };
        if inner.dispatcher.is_some() {
            return Err(Status::failed_precondition(
                "cannot use `Topic::statement` in a module with durable entities; use `Topic::publish` instead",
            ));
        }
        let Some(schema) = &inner.routes.postgres_schema else {
            return Err(Status::failed_precondition(
                "`Topic::statement` requires a PostgreSQL store; set `store.url` to the database that contains the \
                 module's tables",
            ));
        };
        let mut jobs = Vec::new();
        let mut entries = Vec::new();
        let mut written = CommitNotification { hash: key.key_hash().into(), ..CommitNotification::default() };
        for call in calls {
            if inner.routes.methods.needs_job(&call.method) {
                jobs.push(new_job::build(&inner.context, &inner.jobs, key.as_bytes(), call));
            } else {
                written.lanes.push(inner.routes.lane(&call).to_owned());
                written.methods.push(call.method.clone());
                entries.push(call);
            }
        }
        let sql = qualify(&insert(inner, &key, &entries, &jobs), schema);
        Ok(Publication { sql, notification: Some(PendingNotice { outbox: inner.clone(), written, jobs }) })
    }
}

/// No-op statement returned when an event has no subscribers.
const NOOP_SQL: &str = "SELECT 1";

/// Builds the `INSERT` statement for an event, with an outbox entry or a job for each subscriber.
///
/// Interpolating the values is safe because each is a number, a hex string or a name that requires no escaping.
fn insert(inner: &OutboxInner, key: &Key, entries: &[Call], jobs: &[NewJob]) -> String {
    // The advisory lock is held until commit, so the sequence numbers for a key are assigned in commit order.
    let dispatcher = inner.routes.dispatcher.as_str();
    let lock = XxHash3_64::oneshot(&[dispatcher.as_bytes(), b" ", key.as_bytes()].concat()).cast_signed();
    let mut sql = format!("WITH turn AS MATERIALIZED (SELECT pg_advisory_xact_lock({lock}))");
    // If this runs against a database other than the cluster's store, the first column is NULL and the insert fails.
    let in_store = format!("FROM outpost_store WHERE id = {}", text_literal(&inner.context.recorded_store()));
    for (index, job) in jobs.iter().enumerate() {
        let [id, others @ ..] = job.values().map(|value| literal(&value));
        let others = others.join(", ");
        let _ = write!(sql, ", job{index} AS ({} SELECT (SELECT {id} {in_store}), {others} FROM turn)", NewJob::INSERT);
    }
    let Some(first) = entries.first() else { return format!("{sql} {NOOP_SQL}") };
    let mut rows = String::new();
    for call in entries {
        let comma = if rows.is_empty() { "" } else { ", " };
        let method = &call.method;
        let receiver = inner.routes.lane(call);
        let stream = bytes_literal(&inner.routes.stream(key, call, None));
        let request = bytes_literal(&call.request);
        let _ = write!(rows, "{comma}('{receiver}', {stream}, '{method}', {}, {request})", rand::random::<i64>());
    }
    let hash = key.key_hash();
    let key = bytes_literal(key.as_bytes());
    let trace = text_literal(&first.trace);
    let at_ms = inner.context.clock.now().0;
    format!(
        "{sql} INSERT INTO outpost_outbox SELECT (SELECT '{dispatcher}' {in_store}), {hash}, receiver, stream, \
         nextval('outpost_outbox_numbers'::regclass), nonce, {at_ms}, request, {trace}, '', 0, method, {key} \
         FROM turn, (VALUES {rows}) AS subscriber(receiver, stream, method, nonce, request)"
    )
}

fn literal(value: &StoreValue) -> String {
    match value {
        StoreValue::Number(number) => number.to_string(),
        StoreValue::Text(text) => text_literal(text),
        StoreValue::Bytes(bytes) => bytes_literal(bytes),
        StoreValue::Null | StoreValue::Array(_) => unreachable!("a job has neither optional nor array columns"),
    }
}

fn bytes_literal(bytes: &[u8]) -> String {
    format!("decode('{}', 'hex')", HEXLOWER.encode(bytes))
}

fn text_literal(text: &str) -> String {
    format!("convert_from({}, 'UTF8')", bytes_literal(text.as_bytes()))
}

/// An event that is ready to be published in a module's own database transaction.
///
/// This type is created by [`Topic::statement`]. Execute its [`sql`](Publication::sql) inside the transaction and drop
/// it after committing.
///
/// # Examples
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
    notification: Option<PendingNotice>,
}

/// The notifications that a [`Publication`] sends when it is dropped.
#[derive(Debug)]
struct PendingNotice {
    outbox: Opaque<OutboxInner>,
    written: CommitNotification,
    jobs: Vec<NewJob>,
}

impl Publication {
    /// Returns the SQL that publishes the event.
    ///
    /// This is a single statement with no bind parameters, so it works with any PostgreSQL driver. The text is
    /// different for every event, so it should not be cached as a prepared statement. With sqlx, execute it using
    /// `raw_sql`.
    #[must_use]
    pub fn sql(&self) -> &str {
        &self.sql
    }
}

impl Drop for Publication {
    fn drop(&mut self) {
        let Some(PendingNotice { outbox, written, jobs }) = self.notification.take() else { return };
        for job in &jobs {
            outbox.jobs.announce_job(job);
        }
        // The notification is far below the message size limit, so the error can be ignored.
        let _ = outbox.written.send(outbox.routes.dispatcher.as_str(), written);
    }
}

impl<M: Event> Parameter for Topic<M> {
    fn declare(requirements: &mut Requirements) {
        requirements.events.push(M::event_name());
        requirements.event_types.push(EventType::of::<M>());
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        let outbox = Outbox::take(inputs);
        let subscribers = outbox.0.iter().filter_map(|inner| inner.routes.subscribers.get(&M::event_name()));
        let subscribers = subscribers.flatten().cloned().collect();
        Self { outbox, subscribers, _events: PhantomData }
    }
}

impl<M> Clone for Topic<M> {
    fn clone(&self) -> Self {
        Self { outbox: self.outbox.clone(), subscribers: Arc::clone(&self.subscribers), _events: PhantomData }
    }
}
