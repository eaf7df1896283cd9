//! The [`Queue`] builder, which controls how stored calls to a method are delivered.

use std::{fmt, marker::PhantomData, panic::catch_unwind, sync::Arc, time::Duration};

use bytes::Bytes;
use outpost_call::context::wire::Decode;
use outpost_module::service::envelope::MethodArgs;
use outpost_proto::shard::{AsKey, Key};
use prost::Message;

use crate::{
    call::Call,
    queue_options::{QueueOptions, Rate},
};

/// The timeout, retry policy and limits for the stored calls to one method, whose request type is `R`.
///
/// Register a queue with `Module::queue` on the module that implements the method. It applies to events, one-way
/// calls and [enqueued](crate::job_queue::JobQueue) calls from all senders. It doesn't apply to reminders or to direct calls
/// through a handle.
///
/// # Limits
///
/// Concurrency and rate limits hold for the whole cluster, and count attempts, including retries.
///
/// If a queue has a limit or a [key](Queue::key), events and one-way calls to its method are stored as jobs. Those from
/// one entity to one receiver keep their order, also with its calls to the module's other methods, which are then stored
/// as jobs too. To let them run concurrently, make the queue [unordered](Queue::unordered).
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use outpost::{Module, Queue, Rate};
/// # use outpost_docs::v1::counter_server::CounterCall;
///
/// fn limited(counter: Module) -> Module {
///     let queue = Queue::new(CounterCall::add)
///         .timeout(Duration::from_secs(10))
///         .max_attempts(8)
///         .rate(Rate::per_second(100))
///         .key(|request| request.name.clone())
///         .concurrency_per_key(4);
///     counter.queue(queue)
/// }
/// ```
#[must_use]
pub struct Queue<R> {
    options: QueueOptions,
    _request: PhantomData<fn(R)>,
}

impl Queue<()> {
    /// Creates a queue with the default settings for a Rust method. `A` is the struct that is generated for its arguments.
    ///
    /// # Examples
    ///
    /// ```
    /// # use outpost::Queue;
    /// # use outpost_docs::tickets::MailSendArgs;
    /// let queue = Queue::of::<MailSendArgs>().key(|send| send.to.clone()).concurrency_per_key(1);
    /// ```
    pub fn of<A: MethodArgs>() -> Queue<A> {
        Queue::at(A::PATH.to_owned())
    }
}

impl<R: Message + Default> Queue<R> {
    /// Creates a queue with the default settings for a protobuf method. `method` is a generated constructor, such as
    /// `MailCall::send`.
    pub fn new<Res, const METHOD: u32>(method: fn(&R) -> Call<R, Res, METHOD>) -> Self {
        Self::at(method(&R::default()).method)
    }
}

impl<R> Queue<R> {
    fn at(method: String) -> Self {
        Self { options: QueueOptions { method, ..QueueOptions::default() }, _request: PhantomData }
    }

    /// Sets how long an attempt can run before it is cancelled and counts as failed.
    ///
    /// Defaults to `delivery.timeout`, which is 60 seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = Some(timeout);
        self
    }

    /// Sets the number of failed attempts after which a call becomes a dead letter, or receives its
    /// [reply](Call::reply_to).
    ///
    /// Defaults to `delivery.max_attempts`, which is 20.
    pub fn max_attempts(mut self, attempts: u32) -> Self {
        self.options.max_attempts = Some(attempts);
        self
    }

    /// Sets the delay after the first failed attempt, which doubles with each further failure until it reaches `max`.
    ///
    /// Defaults to 100 ms and about seven minutes.
    pub fn backoff(mut self, first: Duration, max: Duration) -> Self {
        self.options.backoff = Some((first, max));
        self
    }

    /// Limits the number of attempts that run at the same time in the cluster.
    pub fn concurrency(mut self, attempts: u32) -> Self {
        self.options.limits.concurrency = Some(attempts);
        self
    }

    /// Limits how often attempts start in the cluster.
    pub fn rate(mut self, rate: Rate) -> Self {
        self.options.limits.rate = Some(rate);
        self
    }

    /// Groups the calls by a key, such as a tenant or a destination host.
    ///
    /// Keys take turns, so a key that is slow, throttled or has a large backlog doesn't hold up the others. Calls with
    /// different keys are not ordered, unless one entity sends them to another. The function must be pure. Requests for
    /// which it panics share one key.
    pub fn key<K: AsKey + 'static>(mut self, key: fn(&R) -> K) -> Self
    where
        R: Decode + 'static,
    {
        self.options.key = Some(Arc::new(move |request: &[u8]| {
            catch_unwind(|| Some(Key::new(&key(&R::from_wire(Bytes::copy_from_slice(request)).ok()?)))).ok().flatten()
        }));
        self
    }

    /// Limits the number of attempts with the same [key](Queue::key) that run at the same time in the cluster.
    pub fn concurrency_per_key(mut self, attempts: u32) -> Self {
        self.options.key_limits.concurrency = Some(attempts);
        self
    }

    /// Limits how often attempts with the same [key](Queue::key) start in the cluster.
    pub fn rate_per_key(mut self, rate: Rate) -> Self {
        self.options.key_limits.rate = Some(rate);
        self
    }

    /// Counts this method's attempts toward the limits of another one, for example because both use the same provider.
    ///
    /// `method` must belong to the same module, and its queue must be added first. If that queue has per-key limits, this
    /// one needs a [key](Queue::key) as well. Timeouts and retry policies are not shared.
    ///
    /// # Examples
    ///
    /// ```
    /// # use outpost::{Module, Queue, Rate};
    /// # use outpost_docs::replies::payment_server::PaymentCall;
    /// fn limited(payment: Module) -> Module {
    ///     payment
    ///         .queue(Queue::new(PaymentCall::charge).rate(Rate::per_second(5)))
    ///         .queue(Queue::new(PaymentCall::refund).share_limits_with(PaymentCall::charge))
    /// }
    /// ```
    pub fn share_limits_with<Req, Res, const METHOD: u32>(mut self, method: fn(&Req) -> Call<Req, Res, METHOD>) -> Self
    where
        Req: Message + Default + 'static,
    {
        self.options.shared_with = Some(Queue::new(method).options.method);
        self
    }

    /// Like [`Queue::share_limits_with`], but for the Rust method that takes the arguments `A`.
    pub fn share_limits_of<A: MethodArgs>(mut self) -> Self {
        self.options.shared_with = Some(A::PATH.to_owned());
        self
    }

    /// Delivers every call to the method as if it were [unordered](Call::unordered). This also applies to events.
    pub fn unordered(mut self) -> Self {
        self.options.is_ordered = Some(false);
        self
    }

    /// Runs the jobs with the same [key](Queue::key) one at a time, in the order in which they were committed.
    ///
    /// A job that is waiting for a retry or is a dead letter holds up the later ones with its key. A
    /// [delayed](Call::after) job only takes its place in the order once it is due.
    pub fn ordered(mut self) -> Self {
        self.options.is_ordered = Some(true);
        self
    }

    /// Makes all jobs with the same [key](Queue::key) wait when one of them returns `retry_after`.
    ///
    /// Use this if the key stands for a host or an account that can ask you to back off.
    pub fn pause_on_retry_after(mut self) -> Self {
        self.options.pauses_on_retry_after = true;
        self
    }

    /// Sets how long a finished job and its output are kept. Its ID stays in use for that time.
    ///
    /// Defaults to 24 hours, and must be at least one minute. Dead letters are kept until they are retried or cancelled.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.options.retention = Some(retention);
        self
    }

    pub(crate) fn method(&self) -> &str {
        &self.options.method
    }
}

impl<R> fmt::Debug for Queue<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Queue").field(&self.options.method).finish()
    }
}

/// Returns the settings that were declared for a queue.
pub fn options<R>(queue: Queue<R>) -> QueueOptions {
    queue.options
}
