//! The sending side of the transactional outbox: [`Outbox`] for one-way calls and [`Topic`] for events.

use std::{marker::PhantomData, sync::Arc};

use outpost_call::{
    context::wire::Event,
    routing::receivers::{Receivers, Receives},
};
use outpost_core::util::Opaque;
use outpost_module::{Context, FactoryInputs, Parameter, Requirements, factory::EventType};
use tonic::Status;

use crate::{
    call::{Call, check_key, check_request},
    new_job,
    outbox_routes::{OutboxBacklog, OutboxRoutes},
    routes::MethodRoutes,
    runner::JobRunner,
    transaction::{CallSender, Transaction},
};

/// A transactional outbox for sending one-way calls.
///
/// Calls are committed atomically with the changes of a `Tx` or a durable entity, so they are delivered only if the
/// transaction commits. Delivery happens in the background, and is retried until it succeeds or the call is
/// dead-lettered. An entity can receive the outcome instead, with [`Call::reply_to`].
///
/// To obtain an outbox, add an `Outbox` parameter to the factory of a module that has a `Db` or durable entities. This
/// type is cheap to clone.
///
/// `R` declares the [`Receivers`], as in `Outbox<MailHandle>` or `Outbox<(StockHandle, PaymentHandle)>`. Sending a call
/// to any other service is a compile error, unless the call is [untyped](Call::untyped).
///
/// # Delivery guarantees
///
/// - Calls and events from one sending key to one receiving key are delivered in order, even if they target different
///   methods. [`Call::unordered`] and [`Queue`](crate::queue::Queue) describe the exceptions.
///   A `Tx` only has a key if you give it one with `Tx::ordered_by`.
/// - If the receiver is a durable entity or takes a `Tx`, each call takes effect **exactly once**.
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
    /// The shard's dispatcher, or `None` if the module has no durable entities.
    dispatcher: Option<Arc<dyn OutboxBacklog>>,
}

impl<R> Outbox<R> {
    /// Creates an outbox that is not connected to a node, for use in unit tests.
    ///
    /// Calls are never delivered, but can be inspected with `Entity::sent`.
    #[must_use]
    pub fn detached() -> Self {
        Self(None, PhantomData)
    }

    /// Adds a one-way call to a `Tx`, or to a durable entity's current transaction.
    ///
    /// This method returns immediately. The call is delivered after the transaction commits, and is discarded if it
    /// rolls back.
    ///
    /// # Errors
    ///
    /// - `RESOURCE_EXHAUSTED` if the transaction would send more than 4 MiB (an entity) or 128 MiB (a `Tx`) in total,
    ///   or the backlog for the receiver is full (`delivery.max_backlog`).
    /// - `PERMISSION_DENIED` if the module is not allowed to call the method.
    /// - `INVALID_ARGUMENT` if the request exceeds 256 KiB, or the receiver's key is empty or longer than 1,024 bytes.
    /// - `INTERNAL` if the call's [reply method](Call::reply_to) belongs to another module, or if it has a
    ///   [priority](Call::priority), which requires a [`JobQueue`](crate::job_queue::JobQueue).
    pub fn send<Req, Res, Position, const METHOD: u32>(
        &self,
        transaction: &mut impl Transaction,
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
        self.send_all(transaction.sender(), vec![call])
    }

    fn send_all(&self, sender: CallSender<'_>, calls: Vec<Call>) -> Result<(), Status> {
        for call in &calls {
            check_request(call)?;
        }
        match (sender, &self.0) {
            (CallSender::Entity(entity), None) => entity.add_calls(calls),
            (CallSender::Entity(entity), Some(inner)) => {
                inner.check_backlogs(&calls)?;
                entity.add_calls(calls)
            }
            (CallSender::Sql(..), None) => Ok(()),
            (CallSender::Sql(messages, key), Some(inner)) => {
                new_job::add_to_sql(&inner.context, &inner.jobs, messages, key, calls)
            }
        }
    }
}

impl OutboxInner {
    /// Returns an error unless an entity of this instance may send the calls.
    fn check_backlogs(&self, calls: &[Call]) -> Result<(), Status> {
        for call in calls {
            let dispatcher = self.dispatcher.as_ref().ok_or_else(|| Status::internal(NOT_DURABLE))?;
            if call.needs_job(&self.routes.methods) {
                new_job::check_backlog(&self.jobs, &call.method)?;
            } else {
                dispatcher.check_backlog(&call.method)?;
            }
        }
        Ok(())
    }
}

pub(crate) fn check_reply_method(context: &Context, routes: &MethodRoutes, call: &Call) -> Result<(), Status> {
    let module = context.module().module();
    match call.options.reply_to {
        Some(reply_to) if routes.module_of(reply_to) != module => Err(Status::internal(format!(
            "invalid reply method `{reply_to}`: a reply goes to the entity that sent the call, so the method must \
             belong to module `{module}`"
        ))),
        _ => Ok(()),
    }
}

const NOT_DURABLE: &str = "cannot send a message with an entity that is not durable; send it with a `Tx` instead";

impl<R: Receivers> Parameter for Outbox<R> {
    fn declare(requirements: &mut Requirements) {
        R::declare(&mut requirements.services);
        requirements.sends = true;
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        let routes: Arc<OutboxRoutes> =
            inputs.context.shared.get().expect("every module with an outbox has a routing table");
        let inner = OutboxInner {
            context: inputs.context.clone(),
            jobs: JobRunner::of(&inputs.context),
            dispatcher: (routes.start_dispatcher)(inputs),
            routes,
        };
        Self(Some(Opaque::new(inner)), PhantomData)
    }
}

/// Publishes events of type `M` through the transactional outbox.
///
/// Events are committed atomically with the changes of a `Tx` or a durable entity.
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
    /// Each published event appears in `Entity::sent` as a call whose method is the event's name.
    #[must_use]
    pub fn detached() -> Self {
        Self { outbox: Outbox::detached(), subscribers: [M::event_name()].into(), _events: PhantomData }
    }

    /// Publishes an event as part of a `Tx`, or of a durable entity's current transaction.
    ///
    /// This method returns immediately. The event is delivered after the transaction commits, and is discarded if it
    /// rolls back.
    ///
    /// # Errors
    ///
    /// Returns an error if one of the size or backlog limits described in [`Outbox::send`] is exceeded.
    pub fn publish(&self, transaction: &mut impl Transaction, event: &M) -> Result<(), Status> {
        self.outbox.send_all(transaction.sender(), self.calls(event)?)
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
