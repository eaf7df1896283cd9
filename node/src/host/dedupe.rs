//! Call deduplication: an instance caches responses by idempotency key or call ID, so that a retried call runs only
//! once.
//!
//! ```text
//! call ─▶ seen? ─┬─ no ────────▶ spawn a task ─▶ module ─▶ response ─┬─▶ cache
//!                ├─ running ───▶ wait for that execution ◀───────────┘
//!                └─ completed ─▶ return the cached response
//! ```
//!
//! The method runs in a separate task that keeps running if the caller disconnects. Otherwise, a lost connection could
//! cancel the method halfway through, and it would be unsafe to run it again. Cached responses are transferred along
//! with the module's state.
//!
//! **Invariant:** an instance only runs an automatic retry if it would know about any earlier attempts. A crash loses
//! the cached responses, which are kept in memory, but not the side effects that have already reached a database or
//! another module. After a crash, an unknown call ID therefore does not prove that the call never ran.

pub(crate) mod cache;

use std::{
    borrow::Cow,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use outpost_proto::{
    id::{Epoch, ModuleName},
    shard::Key,
};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};
use tonic::{Status, body::Body};

use crate::{
    context::{
        caller::BaggageId,
        compression::Encoding,
        delivery,
        error::CallError,
        headers, idempotency,
        message::{PREFIX, Reply, Request, Response},
    },
    machine::probes::{self, SafetyRule},
};
use cache::{CacheEntry, DecodeCacheError, DedupeKey, DedupeLimits, ResponseCache};

/// How long a call keeps running after its last caller disconnects, to give the caller time to reconnect and retry.
const ABANDON_GRACE_PERIOD: Duration = Duration::from_secs(30);

/// How long after the first attempt a node may still retry a call automatically.
pub(crate) const RETRY_WINDOW: Duration = Duration::from_secs(30);

/// An automatic retry is only allowed to run if every response evicted from the cache is at least this old.
///
/// This is longer than [`RETRY_WINDOW`] because a retry may also spend time waiting for its module.
const MIN_RETENTION: Duration = Duration::from_secs(60);

/// Describes whether a call has been attempted before, and whether this instance would have a record of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PriorAttempts {
    /// No node has attempted the call before.
    None,
    /// An earlier attempt may have run in this instance, or in one whose cached responses were transferred here.
    Remembered,
    /// An earlier attempt may have run in an instance that crashed.
    Lost,
}

/// Two periodic samples of the cache's insertion count, used to bound the age of evicted responses without storing a
/// timestamp for each entry.
#[derive(Debug)]
struct AgeTracker {
    /// Number of inserted responses that are known to be older than [`MIN_RETENTION`].
    old: u64,
    recent: u64,
    recent_at: Instant,
}

impl AgeTracker {
    /// Returns the number of responses known to be older than [`MIN_RETENTION`]. `inserted` is the total number of
    /// responses inserted so far.
    fn old(&mut self, inserted: u64) -> u64 {
        if self.recent_at.elapsed() >= MIN_RETENTION {
            *self = Self { old: self.recent, recent: inserted, recent_at: Instant::now() };
        }
        self.old
    }
}

/// Channel that delivers a call's response to every caller waiting for it.
type ResponseChannel = Arc<watch::Sender<Option<Arc<Reply>>>>;

/// The deduplication table of an instance, which tracks cached responses and calls in flight.
///
/// Dropping the table aborts the calls that are still running.
#[derive(Debug)]
pub(crate) struct Dedupe {
    module: ModuleName,
    limits: DedupeLimits,
    /// Maximum request size, in bytes.
    max: usize,
    cache: Mutex<ResponseCache<ResponseChannel>>,
    ages: Mutex<AgeTracker>,
    runs: Mutex<JoinSet<()>>,
    /// Whether every call that took effect is also recorded in the store.
    has_store: AtomicBool,
}

impl Dedupe {
    /// Creates an empty table. `max_message` is the largest message size that any of the module's servers accepts.
    pub(crate) fn new(module: ModuleName, limits: DedupeLimits, max_message: usize) -> Arc<Self> {
        Arc::new(Self {
            module,
            limits,
            max: max_message.saturating_add(PREFIX),
            cache: Mutex::new(ResponseCache::new(limits)),
            ages: Mutex::new(AgeTracker { old: 0, recent: 0, recent_at: Instant::now() }),
            runs: Mutex::default(),
            has_store: AtomicBool::new(false),
        })
    }

    /// Allows a client retry to reach the module if the first attempt was cancelled.
    ///
    /// This is safe for durable entities, which check the store to see whether the first attempt committed.
    pub(crate) fn defer_unconfirmed_to_store(&self) {
        self.has_store.store(true, Relaxed);
    }

    /// Returns `true` if the outcome of the call that produced `reply` can only be determined from the store.
    fn needs_store_lookup(&self, reply: &Reply) -> bool {
        headers::is_commit_unconfirmed(&reply.headers)
            || self.has_store.load(Relaxed) && headers::may_have_run(&reply.headers)
    }

    /// Buffers the entire request and derives its cache key.
    ///
    /// If the request body is interrupted, the call has not run and nothing is cached. `read_key` extracts the shard or
    /// entity key from the encoded message.
    ///
    /// # Errors
    /// Returns an error if the request is too large, its body cannot be read or its idempotency key is invalid.
    pub(crate) async fn buffer_request(
        &self,
        path: &str,
        baggage: Option<BaggageId>,
        request: Request,
        read_key: impl FnOnce(&[u8]) -> Option<Key>,
    ) -> Result<(DedupeKey, Request), Status> {
        let (mut parts, body) = request.into_parts();
        let body = Limited::new(body, self.max).collect().await.map_err(|error| {
            if error.is::<LengthLimitError>() {
                CallError::RequestTooLarge { max: self.max }.into()
            } else {
                Status::from_error(error)
            }
        })?;
        // Cache the response uncompressed, because a retry may accept different encodings than the first attempt.
        parts.headers.remove("grpc-accept-encoding");
        let call_id = delivery::call_id(&parts.headers).unwrap_or_default().to_owned();
        let client = baggage.and_then(BaggageId::client).map(|client| client.key()).unwrap_or_default();
        let mut key = DedupeKey { method: path.to_owned(), call_id, client, hash: None, fingerprint: None };
        let body = body.to_bytes();
        // Delivery attempts are identified by their call ID. Otherwise, a cached error would fail every later attempt.
        if let Some(idempotency_key) = idempotency::key(&parts.headers)?
            && !idempotency::is_delivery_attempt(&parts.headers, &idempotency_key)
        {
            let message = self.message(&parts.headers, &body)?;
            let entity = read_key(&message);
            key = key.with_idempotency_key(&idempotency_key, entity.as_ref().map_or(&[], Key::as_bytes), &message);
        }
        Ok((key, Request::from_parts(parts, Body::new(Full::new(body)))))
    }

    /// Returns the decompressed message of a unary request.
    fn message<'a>(&self, headers: &http::HeaderMap, body: &'a [u8]) -> Result<Cow<'a, [u8]>, CallError> {
        let message = body.get(PREFIX..).unwrap_or_default();
        if body.first().is_none_or(|is_compressed| *is_compressed == 0) {
            return Ok(Cow::Borrowed(message));
        }
        let name = headers.get("grpc-encoding").map(http::HeaderValue::as_bytes).unwrap_or_default();
        let encoding = Encoding::parse(name)?.ok_or(CallError::MissingEncoding)?;
        Ok(Cow::Owned(encoding.decompress(message, self.max)?))
    }

    /// Returns the response for a call, invoking `run` only if the call is neither cached nor already in flight.
    ///
    /// # Errors
    /// Returns an error if too many calls are in flight, if the idempotency key was used for a different request, or if
    /// the call is a retry whose original response may have been evicted or lost.
    ///
    /// # Cancel safety
    /// Dropping the future does not cancel the call.
    pub(crate) async fn respond<F>(
        self: &Arc<Self>,
        key: DedupeKey,
        earlier: PriorAttempts,
        run: impl FnOnce() -> F,
    ) -> Result<Arc<Reply>, CallError>
    where
        F: Future<Output: Into<DedupeOutcome>> + Send + 'static,
    {
        let mut response = {
            // Hold the lock from the lookup until the call is registered, so that concurrent duplicates cannot both
            // start.
            let mut cache = self.cache.lock();
            if cache.conflicts_with(&key) {
                return Err(CallError::IdempotencyKeyReused);
            }
            let old = self.ages.lock().old(cache.inserted());
            let may_be_evicted = match earlier {
                PriorAttempts::None => false,
                // Eviction is FIFO, so a recent response can only be gone if more than the old ones were evicted.
                PriorAttempts::Remembered => cache.evicted() > old,
                PriorAttempts::Lost => !probes::is_broken(SafetyRule::NoRetryAfterFailover),
            };
            let known = match cache.get(&key) {
                // Let a client retry through so that the entity can check the store. Nodes never retry such a call
                // automatically, because the method may have had side effects elsewhere.
                Some(CacheEntry::Completed(reply))
                    if earlier == PriorAttempts::None && self.needs_store_lookup(reply) =>
                {
                    None
                }
                known => known,
            };
            match known {
                None if may_be_evicted => return Err(CallError::ResponseEvicted { module: self.module.clone() }),
                Some(CacheEntry::Completed(reply)) => return Ok(Arc::clone(reply)),
                Some(CacheEntry::Running(running)) => running.subscribe(),
                None => {
                    let (sender, receiver) = watch::channel(None);
                    let running = Arc::new(sender);
                    if cache.begin(key.clone(), Arc::clone(&running)).is_err() {
                        return Err(CallError::DedupeFull { module: self.module.clone(), max: self.limits.entries });
                    }
                    self.start(DedupeTask { table: Arc::downgrade(self), key, running }, run());
                    receiver
                }
            }
        };
        let reply = response.wait_for(Option::is_some).await.ok().and_then(|reply| reply.clone());
        // The task always publishes a response as long as the table exists, even if it panics.
        reply.ok_or(CallError::Panicked)
    }

    fn start(&self, run: DedupeTask, module: impl Future<Output: Into<DedupeOutcome>> + Send + 'static) {
        let mut runs = self.runs.lock();
        runs.spawn(async move {
            let reply = tokio::select! {
                reply = module => reply.into(),
                () = run.abandoned() => DedupeOutcome::from(Reply::of(CallError::Abandoned(ABANDON_GRACE_PERIOD).into())),
            };
            run.end(reply);
        });
        // Reap finished tasks so that the set does not grow without bound.
        while runs.try_join_next().is_some() {}
    }

    /// Cancels all running calls when the module is moved away from this instance.
    ///
    /// Each call completes with an error saying that it may have run, and that error is cached. This must be called
    /// after the gate has cancelled the calls. They leave the gate asynchronously, so use `Gate::drained` to wait for
    /// them.
    pub(crate) fn cancel_running(&self, epoch: Epoch) {
        let running: Vec<(DedupeKey, ResponseChannel)> =
            self.cache.lock().running().map(|(key, running)| (key.clone(), Arc::clone(running))).collect();
        for (key, running) in running {
            let error = CallError::CancelledByMove { module: self.module.clone(), epoch };
            self.complete(key, &running, Reply::of(error.into()).into());
        }
        self.runs.lock().abort_all();
    }

    /// Marks the outcome of every completed call as unknown, because the store may have lost its effects.
    ///
    /// A durable entity handles a retry of such a call by looking it up in the store. Other modules report that the
    /// call may have run.
    pub(crate) fn invalidate(&self) {
        let unknown = Arc::new(Reply::of(CallError::Interrupted { module: self.module.clone() }.into()));
        self.cache.lock().replace_all(&unknown);
    }

    /// Encodes the cached responses for the module's next instance.
    ///
    /// Calls that are still running are encoded as errors, because their effects may already be part of the state that
    /// is transferred with the cache. No calls are running once the gate has drained, or once the gate has cancelled
    /// them and [`Dedupe::cancel_running`] has been called.
    pub(crate) fn encode(&self) -> Bytes {
        let interrupted = CallError::Interrupted { module: self.module.clone() };
        self.cache.lock().encode(&Reply::of(interrupted.into()))
    }

    /// Restores the cached responses of the module's previous instance.
    ///
    /// # Errors
    /// Returns an error if `encoded` is malformed, in which case the cache is left unchanged.
    pub(crate) fn decode(&self, encoded: &[u8]) -> Result<(), DecodeCacheError> {
        if probes::is_broken(SafetyRule::DedupeCacheMoves) {
            return Ok(());
        }
        self.cache.lock().decode(encoded)
    }

    /// Copies the cached responses for a hash range from the shard that this shard was split from.
    pub(crate) fn inherit(&self, parent: &Self, range: outpost_proto::shard::HashRange) {
        let responses = parent.cache.lock().responses_in(range);
        let mut cache = self.cache.lock();
        for (key, reply) in responses {
            cache.finish(key, reply);
        }
    }

    /// Caches the result of an execution and sends it to all waiting callers. Does nothing if the execution was already
    /// cancelled.
    fn complete(&self, key: DedupeKey, running: &ResponseChannel, DedupeOutcome { reply, is_final }: DedupeOutcome) {
        let reply = Arc::new(reply);
        {
            let mut cache = self.cache.lock();
            if !matches!(cache.get(&key), Some(CacheEntry::Running(known)) if Arc::ptr_eq(known, running)) {
                return;
            }
            // A rolled-back change must not use up the caller's idempotency key, just as a method's own error doesn't.
            let is_rolled_back = key.fingerprint.is_some() && headers::is_change_rejected(&reply.headers);
            if !is_final || is_rolled_back {
                cache.remove_running(&key);
            } else if cache.is_too_large(&reply) {
                // Current callers still receive the real response. Later retries get an error instead of running the
                // method again.
                let cached = Reply::of(CallError::ResponseNotCached { module: self.module.clone() }.into());
                cache.finish(key, Arc::new(cached));
            } else {
                cache.finish(key, Arc::clone(&reply));
            }
        }
        running.send_replace(Some(reply));
    }
}

/// The result of executing a deduplicated call.
pub(crate) struct DedupeOutcome {
    reply: Reply,
    /// Whether the reply should be cached. If not, a retry with the same call ID runs the method again.
    is_final: bool,
}

impl DedupeOutcome {
    /// Reads a server response to completion.
    pub(crate) async fn read(response: Response) -> Self {
        let is_transient = response.extensions().get().is_some_and(crate::context::error_marks::is_retryable);
        let outcome = Self::from(Reply::read(response).await);
        Self { is_final: outcome.is_final && !is_transient, ..outcome }
    }
}

impl From<Reply> for DedupeOutcome {
    fn from(reply: Reply) -> Self {
        Self { is_final: !headers::is_not_executed(&reply.headers), reply }
    }
}

/// A single execution of a deduplicated call. Publishes a response on drop if it has not done so already.
struct DedupeTask {
    /// The table that owns this execution. The reference is weak to avoid a cycle.
    table: Weak<Dedupe>,
    key: DedupeKey,
    running: ResponseChannel,
}

impl DedupeTask {
    fn end(&self, reply: DedupeOutcome) {
        if let Some(table) = self.table.upgrade() {
            table.complete(self.key.clone(), &self.running, reply);
        }
    }

    /// Completes once all callers have disconnected, unless one reconnects and is still waiting after
    /// [`ABANDON_GRACE_PERIOD`].
    async fn abandoned(&self) {
        loop {
            self.running.closed().await;
            sleep(ABANDON_GRACE_PERIOD).await;
            if self.running.is_closed() {
                return;
            }
        }
    }
}

impl Drop for DedupeTask {
    fn drop(&mut self) {
        // This is a no-op if the execution completed normally. Otherwise, the task either panicked or was aborted along
        // with the table.
        self.end(Reply::of(CallError::Panicked.into()).into());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::poll;
    use tokio::sync::oneshot;
    use tonic::Code;

    use super::*;

    fn table(entries: usize, bytes: usize) -> Arc<Dedupe> {
        let module = ModuleName::parse("payments").unwrap();
        Dedupe::new(module, DedupeLimits { entries, bytes }, 100)
    }

    fn key(call_id: &str) -> DedupeKey {
        DedupeKey {
            method: "/shop.v1.Payments/Charge".to_owned(),
            call_id: call_id.to_owned(),
            client: String::new(),
            hash: None,
            fingerprint: None,
        }
    }

    fn reply_with(body: &'static str) -> Reply {
        Reply { body: Bytes::from_static(body.as_bytes()), ..Reply::of(Status::ok("")) }
    }

    fn code(reply: &Reply) -> Code {
        Status::from_header_map(&reply.headers).unwrap().code()
    }

    #[tokio::test]
    async fn calls_with_same_id_run_once_and_share_response() {
        let table = table(10, 10_000);
        let runs = Arc::new(AtomicUsize::new(0));
        let run = || {
            let runs = Arc::clone(&runs);
            async move {
                runs.fetch_add(1, Ordering::SeqCst);
                tokio::task::yield_now().await;
                reply_with("done")
            }
        };
        let (one, two) = tokio::join!(
            table.respond(key("a"), PriorAttempts::None, run),
            table.respond(key("a"), PriorAttempts::None, run)
        );
        let three = table.respond(key("a"), PriorAttempts::None, run).await.unwrap();
        assert_eq!((&one.unwrap(), &two.unwrap()), (&three, &three));
        assert_eq!(runs.load(Ordering::SeqCst), 1);
        table.respond(key("b"), PriorAttempts::None, run).await.unwrap();
        assert_eq!(runs.load(Ordering::SeqCst), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn retry_runs_only_if_first_response_would_still_be_cached() {
        let table = table(2, 10_000);
        let call = async |id, earlier| table.respond(key(id), earlier, || async { reply_with("done") }).await.is_ok();
        assert!(call("a", PriorAttempts::Remembered).await);
        assert!(call("a", PriorAttempts::Lost).await, "a cached response should be returned");
        assert!(!call("b", PriorAttempts::Lost).await);
        assert!(call("b", PriorAttempts::None).await);
        assert!(call("c", PriorAttempts::None).await);
        assert!(!call("a", PriorAttempts::Remembered).await, "retry should fail after a recent response was evicted");
        sleep(MIN_RETENTION).await;
        assert!(!call("d", PriorAttempts::Remembered).await);
        sleep(MIN_RETENTION).await;
        assert!(call("d", PriorAttempts::Remembered).await, "retry should run if only old responses were evicted");
    }

    #[tokio::test]
    async fn run_continues_after_its_caller_leaves() {
        let table = table(10, 10_000);
        let (resume_tx, resume_rx) = oneshot::channel::<()>();
        let run = || async move {
            resume_rx.await.unwrap();
            reply_with("the first run")
        };
        {
            let mut call = std::pin::pin!(table.respond(key("a"), PriorAttempts::None, run));
            assert!(poll!(call.as_mut()).is_pending());
        }
        let again = table.respond(key("a"), PriorAttempts::None, || async { reply_with("a second run") });
        let mut again = std::pin::pin!(again);
        assert!(poll!(again.as_mut()).is_pending());
        resume_tx.send(()).unwrap();
        assert_eq!(again.await.unwrap().body, "the first run");
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_call_is_cancelled_after_grace_period_and_not_rerun() {
        let table = table(10, 10_000);
        {
            let mut call = std::pin::pin!(table.respond(key("a"), PriorAttempts::None, std::future::pending::<Reply>));
            assert!(poll!(call.as_mut()).is_pending());
        }
        sleep(ABANDON_GRACE_PERIOD / 2).await;
        {
            let mut again = std::pin::pin!(table.respond(key("a"), PriorAttempts::None, std::future::pending::<Reply>));
            assert!(poll!(again.as_mut()).is_pending());
            sleep(ABANDON_GRACE_PERIOD * 2).await;
            assert!(poll!(again.as_mut()).is_pending(), "call should keep running while a caller is waiting");
        }
        sleep(ABANDON_GRACE_PERIOD * 2).await;
        let reply =
            table.respond(key("a"), PriorAttempts::None, || async { reply_with("a second run") }).await.unwrap();
        assert_eq!(code(&reply), Code::Cancelled);
    }

    #[tokio::test]
    async fn errors_are_cached_unless_call_did_not_run() {
        let table = table(10, 10_000);
        let fail = || async { Reply::of(Status::aborted("no")) };
        table.respond(key("a"), PriorAttempts::None, fail).await.unwrap();
        let again =
            table.respond(key("a"), PriorAttempts::None, || async { reply_with("a second run") }).await.unwrap();
        assert_eq!(code(&again), Code::Aborted);
        let stopped = || async {
            Reply::of(CallError::ModuleStopped { module: ModuleName::parse("payments").unwrap(), epoch: None }.into())
        };
        table.respond(key("b"), PriorAttempts::None, stopped).await.unwrap();
        assert_eq!(
            table.respond(key("b"), PriorAttempts::None, || async { reply_with("the first run") }).await.unwrap().body,
            "the first run"
        );
    }

    #[tokio::test]
    async fn panic_is_cached_as_internal_error() {
        let table = table(10, 10_000);
        let panics = async || -> Reply { panic!("test panic in handler") };
        assert_eq!(code(&table.respond(key("a"), PriorAttempts::None, panics).await.unwrap()), Code::Internal);
        let again =
            table.respond(key("a"), PriorAttempts::None, || async { reply_with("a second run") }).await.unwrap();
        assert_eq!(code(&again), Code::Internal);
    }

    #[tokio::test]
    async fn cancelled_calls_never_rerun_on_source_or_target() {
        let from = table(10, 10_000);
        let to = table(10, 10_000);
        from.respond(key("a"), PriorAttempts::None, || async { reply_with("done") }).await.unwrap();
        let mut call = std::pin::pin!(from.respond(key("b"), PriorAttempts::None, std::future::pending::<Reply>));
        assert!(poll!(call.as_mut()).is_pending());
        from.cancel_running(Epoch(3));
        assert_eq!(code(&call.await.unwrap()), Code::Unavailable);
        to.decode(&from.encode()).unwrap();
        for table in [&from, &to] {
            let run = || async { reply_with("a second run") };
            assert_eq!(table.respond(key("a"), PriorAttempts::None, run).await.unwrap().body, "done");
            let cancelled = table.respond(key("b"), PriorAttempts::None, run).await.unwrap();
            assert_eq!(
                (code(&cancelled), cancelled.headers["outpost-outcome"].as_bytes()),
                (Code::Unavailable, &b"unknown"[..])
            );
        }
    }

    #[tokio::test]
    async fn call_running_at_snapshot_is_not_rerun_after_restore() {
        let from = table(10, 10_000);
        let to = table(10, 10_000);
        let mut call = std::pin::pin!(from.respond(key("a"), PriorAttempts::None, std::future::pending::<Reply>));
        assert!(poll!(call.as_mut()).is_pending());
        to.decode(&from.encode()).unwrap();
        let again = to.respond(key("a"), PriorAttempts::None, || async { reply_with("a second run") }).await.unwrap();
        assert_eq!((code(&again), again.headers["outpost-outcome"].as_bytes()), (Code::Unavailable, &b"unknown"[..]));
        assert_eq!(again.headers["outpost-reason"], "interrupted");
    }

    #[tokio::test]
    async fn table_full_of_running_calls_rejects_new_calls() {
        let table = table(1, 10_000);
        let mut call = std::pin::pin!(table.respond(key("a"), PriorAttempts::None, std::future::pending::<Reply>));
        assert!(poll!(call.as_mut()).is_pending());
        let rejected =
            table.respond(key("b"), PriorAttempts::None, || async { reply_with("one too many") }).await.unwrap_err();
        assert!(matches!(rejected, CallError::DedupeFull { max: 1, .. }), "{rejected}");
    }

    #[tokio::test]
    async fn oversized_response_is_returned_once_and_not_cached() {
        let table = table(10, 1000);
        let large = || async { reply_with("0123456789").with_body(&[7; 600]) };
        assert_eq!(table.respond(key("a"), PriorAttempts::None, large).await.unwrap().body.len(), 600);
        let again =
            table.respond(key("a"), PriorAttempts::None, || async { reply_with("a second run") }).await.unwrap();
        assert_eq!((code(&again), again.body.len()), (Code::FailedPrecondition, 0));
    }

    #[tokio::test]
    async fn oversized_request_is_rejected() {
        let request = |size: usize| http::Request::new(Body::new(Full::new(Bytes::from(vec![0; size]))));
        let table = table(10, 1000);
        table.buffer_request("/a/B", None, request(105), |_| None).await.unwrap();
        assert_eq!(
            table.buffer_request("/a/B", None, request(106), |_| None).await.unwrap_err().code(),
            Code::ResourceExhausted
        );
    }

    #[tokio::test]
    async fn reply_round_trips_through_response() {
        let trailers = http::HeaderMap::from_iter([(http::header::ETAG, http::HeaderValue::from_static("t"))]);
        for reply in [
            Reply::of(Status::aborted("no")),
            reply_with("a body"),
            Reply { trailers: Some(trailers.clone()), ..reply_with("a body") },
            Reply { trailers: Some(trailers), ..reply_with("") },
        ] {
            assert_eq!(Reply::read(reply.response()).await, reply);
        }
    }

    impl Reply {
        fn with_body(self, body: &[u8]) -> Self {
            Self { body: Bytes::copy_from_slice(body), ..self }
        }
    }
}
