//! The [`JobQueue`] factory parameter, which lets any module store a call.

use std::{marker::PhantomData, sync::Arc, time::Duration};

use bytes::Bytes;
use outpost_call::call::receivers::{Receivers, Receives};
use outpost_call::call::shard::key_field;
use outpost_module::{Context, FactoryInputs, Parameter, Requirements};
use outpost_proto::{
    cluster::v1::{EnqueueRequest, queues_client::QueuesClient, queues_server::SERVICE_NAME},
    shard::{AsKey, Key},
};
use parking_lot::Mutex;
use tokio::time::timeout;
use tonic::Status;

use super::outbox::{check_key, check_request};
use crate::delivery::call::Call;

/// Maximum time to wait for a call to be stored. This is long enough to outlast a failover.
const ENQUEUE_TIMEOUT: Duration = Duration::from_secs(30);

/// Stores calls that are delivered in the background, from any module.
///
/// Add a `JobQueue<R>` parameter to a factory to obtain one, where `R` declares the [`Receivers`] of the calls. The
/// calls are kept in the store by the built-in `outpost-queues` module, and are retried like all other
/// [one-way calls](crate::Outbox). They are not ordered. This type is cheap to clone.
///
/// Enqueuing is a transaction of its own. Inside a method of a durable entity, use an [`Outbox`](crate::Outbox) instead,
/// which commits the call together with the entity's change.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use outpost::JobQueue;
/// # use outpost_docs::v1::{CounterCall, CounterHandle, Name};
///
/// async fn sign_up(jobs: &JobQueue<CounterHandle>, name: Name) -> Result<(), tonic::Status> {
///     jobs.enqueue(CounterCall::add(&name)).await?;
///     jobs.enqueue_unique(&name.name, CounterCall::add(&name).after(Duration::from_secs(3600))).await?;
///     Ok(())
/// }
/// ```
#[derive(Debug, Clone)]
pub struct JobQueue<R = ()>(Destination, PhantomData<R>);

#[derive(Debug, Clone)]
enum Destination {
    Cluster(Context),
    Detached(Arc<Mutex<Vec<Call>>>),
}

impl<R: Receivers> JobQueue<R> {
    /// Creates a queue that is not connected to a node, for use in unit tests.
    ///
    /// Calls are never delivered or deduplicated, but can be inspected with [`JobQueue::enqueued`].
    #[must_use]
    pub fn detached() -> Self {
        Self(Destination::Detached(Arc::default()), PhantomData)
    }

    /// Returns the calls that have been added to a [detached](JobQueue::detached) queue.
    #[must_use]
    pub fn enqueued(&self) -> Vec<Call> {
        match &self.0 {
            Destination::Cluster(_) => Vec::new(),
            Destination::Detached(calls) => calls.lock().clone(),
        }
    }

    /// Stores a call, and returns once it has been committed.
    ///
    /// # Errors
    ///
    /// - `UNAVAILABLE` or `DEADLINE_EXCEEDED` if the store or the built-in module is unavailable. The call may have been
    ///   stored anyway, so use [`JobQueue::enqueue_unique`] if you retry.
    /// - `FAILED_PRECONDITION` if the call has a [reply method](Call::reply_to), which requires an entity.
    /// - The errors of [`Outbox::send`](crate::Outbox::send).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the call may or may not have been stored.
    pub async fn enqueue<Req, Res, Position, const METHOD: u32>(
        &self,
        call: Call<Req, Res, METHOD>,
    ) -> Result<(), Status>
    where
        R: Receives<METHOD, Position>,
    {
        self.store(Bytes::new(), call.untyped()).await.map(drop)
    }

    /// Stores a call like [`JobQueue::enqueue`], unless a call to the same method has the same `id`. Returns `true` if
    /// the call was stored.
    ///
    /// An ID is in use while its call is pending or a dead letter, and for at least `store.dedupe_ttl` (one hour by
    /// default) after the call was enqueued. Deleting a [key prefix](crate::PrefixDeleter) also deletes the calls whose
    /// IDs start with it.
    ///
    /// # Errors
    ///
    /// Returns `INVALID_ARGUMENT` if the ID is empty or longer than 1,024 bytes, `NOT_FOUND` if it starts with a deleted
    /// prefix, and the errors of [`JobQueue::enqueue`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the call may or may not have been stored. Calling this method again is safe.
    pub fn enqueue_unique<Req, Res, Position, const METHOD: u32>(
        &self,
        id: &(impl AsKey + ?Sized),
        call: Call<Req, Res, METHOD>,
    ) -> impl Future<Output = Result<bool, Status>> + Send
    where
        R: Receives<METHOD, Position>,
    {
        let id = Key::new(id);
        let call = call.untyped();
        async move {
            key_field::check("id", id.as_bytes())?;
            self.store(Bytes::copy_from_slice(id.as_bytes()), call).await
        }
    }

    async fn store(&self, id: Bytes, call: Call) -> Result<bool, Status> {
        check_key(&call)?;
        check_request(&call)?;
        if call.options.reply_to.is_some() {
            return Err(Status::failed_precondition(format!(
                "cannot enqueue a call to `{}` that has a reply method; send it from an entity with `Outbox::send`",
                call.method
            )));
        }
        let context = match &self.0 {
            Destination::Cluster(context) => context,
            Destination::Detached(calls) => {
                calls.lock().push(call);
                return Ok(true);
            }
        };
        context.channel().check(&call.method)?;
        let schedule = call.options.schedule(context.clock.now());
        let request = EnqueueRequest {
            method: call.method,
            request: call.request,
            trace: call.trace,
            sender: context.module().module().to_owned(),
            id,
            not_before_ms: schedule.not_before.map(|time| time.0),
            deadline_ms: schedule.deadline.map(|time| time.0),
        };
        let mut client = QueuesClient::new(context.channel());
        match timeout(ENQUEUE_TIMEOUT, Box::pin(client.enqueue(request))).await {
            Ok(response) => Ok(!response?.get_ref().is_duplicate),
            Err(_) => Err(Status::deadline_exceeded(format!("timed out after {ENQUEUE_TIMEOUT:?} enqueuing a call"))),
        }
    }
}

impl<R: Receivers> Parameter for JobQueue<R> {
    fn declare(requirements: &mut Requirements) {
        R::declare(&mut requirements.services);
        requirements.services.push(SERVICE_NAME);
    }

    fn take(inputs: &mut FactoryInputs) -> Self {
        Self(Destination::Cluster(inputs.context.clone()), PhantomData)
    }
}
