//! Runs a call once, however often it is made: an instance keeps its answers by call id.
//!
//! ```text
//! call ─▶ known? ─┬─ no ──────▶ a task of its own ─▶ module ─▶ answer ─┬─▶ kept
//!                 ├─ it runs ──▶ waits for that one ◀──────────────────┘
//!                 └─ answered ─▶ the same answer
//! ```
//!
//! The module runs in a task, which goes on when the caller goes away. If a lost connection ended a run half way,
//! nobody could say what a second run would do. The answers travel with the module's state.
//!
//! **Invariant:** a node's repeat runs only in an instance that would know of the earlier tries. The answers are in memory,
//! and an effect may be in a database or in another module. So after a crash, an id that is unknown proves nothing.

pub(crate) mod book;

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use outpost_proto::id::{Epoch, ModuleName};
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
        delivery,
        error::CallError,
        headers,
        message::{PREFIX, Reply, Request, Response},
    },
    machine::probes::{self, Rule},
};
use book::{Book, BookError, Bounds, Entry, Key};

/// The time that a call may go on after its last caller has gone. The caller may have lost its connection, and ask again.
const RUN_ON: Duration = Duration::from_secs(30);

/// The time after its first try within which a node repeats a call.
pub(crate) const REPEATED_WITHIN: Duration = Duration::from_secs(30);

/// The least age of the dropped answers at which a repeat may run. A repeat may also wait for its module.
const MIN_MEMORY: Duration = Duration::from_secs(60);

/// The earlier tries of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EarlierTries {
    /// No node has made the call before.
    None,
    /// An earlier try may have run in this instance, or in one whose answers have moved here.
    Remembered,
    /// An earlier try may have run in an instance that has crashed.
    Lost,
}

/// Two counts of the answers that a book has been given. They tell young answers from old ones.
#[derive(Debug)]
struct Ages {
    /// The answers up to this count are older than [`MIN_MEMORY`].
    old: u64,
    recent: u64,
    recent_at: Instant,
}

impl Ages {
    /// Returns how many of the `given` answers are known to be older than [`MIN_MEMORY`].
    fn old(&mut self, given: u64) -> u64 {
        if self.recent_at.elapsed() >= MIN_MEMORY {
            *self = Self { old: self.recent, recent: given, recent_at: Instant::now() };
        }
        self.old
    }
}

/// The channel that delivers a call's answer to all that wait for it.
type ResponseChannel = Arc<watch::Sender<Option<Arc<Reply>>>>;

/// The answers that an instance keeps, and the calls whose answers it will keep. Dropping the table ends the calls that
/// run.
#[derive(Debug)]
pub(crate) struct Dedupe {
    module: ModuleName,
    bounds: Bounds,
    /// The largest request, in bytes.
    max: usize,
    book: Mutex<Book<ResponseChannel>>,
    ages: Mutex<Ages>,
    runs: Mutex<JoinSet<()>>,
    /// Whether a store knows each call that has had its effect.
    has_store: AtomicBool,
}

impl Dedupe {
    /// Creates an empty table. `max_message` is the most bytes that a server of the module decodes.
    pub(crate) fn new(module: ModuleName, bounds: Bounds, max_message: usize) -> Arc<Self> {
        Arc::new(Self {
            module,
            bounds,
            max: max_message.saturating_add(PREFIX),
            book: Mutex::new(Book::new(bounds)),
            ages: Mutex::new(Ages { old: 0, recent: 0, recent_at: Instant::now() }),
            runs: Mutex::default(),
            has_store: AtomicBool::new(false),
        })
    }

    /// Lets a client's retry run again if the first try was cut off. The module's entities then ask their store.
    pub(crate) fn defer_unconfirmed_to_store(&self) {
        self.has_store.store(true, Relaxed);
    }

    /// Returns whether only the store knows what has become of a call with this answer.
    fn is_for_the_store(&self, reply: &Reply) -> bool {
        headers::is_not_saved(&reply.headers) || self.has_store.load(Relaxed) && headers::may_have_run(&reply.headers)
    }

    /// Reads a whole request. A request that breaks off has not run, and nothing of it is kept.
    ///
    /// # Errors
    /// The request is too large, or breaks off.
    pub(crate) async fn take_in(
        &self,
        path: &str,
        baggage: Option<BaggageId>,
        request: Request,
    ) -> Result<(Key, Request), Status> {
        let (mut parts, body) = request.into_parts();
        let body = Limited::new(body, self.max).collect().await.map_err(|error| {
            if error.is::<LengthLimitError>() {
                CallError::RequestTooLarge { max: self.max }.into()
            } else {
                Status::from_error(error)
            }
        })?;
        // A caller that asks again may read other compressions than the first one.
        parts.headers.remove("grpc-accept-encoding");
        let call_id = delivery::call_id(&parts.headers).unwrap_or_default().to_owned();
        let client = baggage.and_then(BaggageId::client).map(|client| client.key()).unwrap_or_default();
        let key = Key { method: path.to_owned(), call_id, client, hash: None };
        Ok((key, Request::from_parts(parts, Body::new(Full::new(body.to_bytes())))))
    }

    /// Returns the answer of a call: from this run, from one that goes on, or from one that is over.
    ///
    /// # Errors
    /// Too many calls run, or the call is a repeat whose first answer may be gone.
    /// # Cancel safety
    /// Dropping the future ends no run.
    pub(crate) async fn respond<F>(
        self: &Arc<Self>,
        key: Key,
        earlier: EarlierTries,
        run: impl FnOnce() -> F,
    ) -> Result<Arc<Reply>, CallError>
    where
        F: Future<Output: Into<RunResult>> + Send + 'static,
    {
        let mut response = {
            let mut book = self.book.lock();
            let old = self.ages.lock().old(book.given());
            let may_have_forgotten = match earlier {
                EarlierTries::None => false,
                EarlierTries::Remembered => book.dropped() > old,
                EarlierTries::Lost => !probes::is_broken(Rule::RepeatNeedsMemory),
            };
            let known = match book.look(&key) {
                // For a client's retry, the entity asks its store. A node does not repeat such a call by itself, since the
                // method may have had effects elsewhere.
                Some(Entry::Responded(reply)) if earlier == EarlierTries::None && self.is_for_the_store(reply) => None,
                known => known,
            };
            match known {
                None if may_have_forgotten => return Err(CallError::ResponseEvicted { module: self.module.clone() }),
                Some(Entry::Responded(reply)) => return Ok(Arc::clone(reply)),
                Some(Entry::Runs(running)) => running.subscribe(),
                None => {
                    let (sender, receiver) = watch::channel(None);
                    let running = Arc::new(sender);
                    if book.begin(key.clone(), Arc::clone(&running)).is_err() {
                        return Err(CallError::DedupeFull { module: self.module.clone(), max: self.bounds.entries });
                    }
                    self.start(Run { table: Arc::downgrade(self), key, running }, run());
                    receiver
                }
            }
        };
        let reply = response.wait_for(Option::is_some).await.ok().and_then(|reply| reply.clone());
        // While the table exists, the task of a run writes an answer, however it ends.
        reply.ok_or(CallError::Panicked)
    }

    fn start(&self, run: Run, module: impl Future<Output: Into<RunResult>> + Send + 'static) {
        let mut runs = self.runs.lock();
        runs.spawn(async move {
            let reply = tokio::select! {
                reply = module => reply.into(),
                () = run.abandoned() => RunResult::from(Reply::of(CallError::Abandoned(RUN_ON).into())),
            };
            run.end(reply);
        });
        // Tasks that have ended are removed.
        while runs.try_join_next().is_some() {}
    }

    /// Ends the calls that run, since the module moves away from this epoch. Their answer, which is kept, is that they
    /// may have run. Must be called after the gate has cut them off. They leave the gate a moment later: see
    /// `Gate::drained`.
    pub(crate) fn cut(&self, epoch: Epoch) {
        let running: Vec<(Key, ResponseChannel)> =
            self.book.lock().running().map(|(key, running)| (key.clone(), Arc::clone(running))).collect();
        for (key, running) in running {
            let error = CallError::CancelledByMove { module: self.module.clone(), epoch };
            self.ended(key, &running, Reply::of(error.into()).into());
        }
        self.runs.lock().abort_all();
    }

    /// Encodes the answers for the module's next instance. That instance answers a call that runs now with an error:
    /// the call may have run, and its effect may be in the state that goes with the answers. No call runs if the gate
    /// is drained, or if it was cut and [`Dedupe::cut`] was called.
    pub(crate) fn encode(&self) -> Bytes {
        let interrupted = CallError::Interrupted { module: self.module.clone() };
        self.book.lock().encode(&Reply::of(interrupted.into()))
    }

    /// Takes over the answers of the module's last instance.
    ///
    /// # Errors
    /// The bytes are no such encoding. Then nothing has changed.
    pub(crate) fn decode(&self, encoded: &[u8]) -> Result<(), BookError> {
        if probes::is_broken(Rule::DedupeCacheMoves) {
            return Ok(());
        }
        self.book.lock().decode(encoded)
    }

    /// Takes the answers for a range of keys from the shard that this one was split from.
    pub(crate) fn inherit(&self, parent: &Self, range: outpost_proto::shard::HashRange) {
        let responses = parent.book.lock().responses_in(range);
        let mut book = self.book.lock();
        for (key, reply) in responses {
            book.finish(key, reply);
        }
    }

    /// Keeps the answer of a run, and gives it to all that wait. Does nothing if the run was cut before.
    fn ended(&self, key: Key, running: &ResponseChannel, RunResult { reply, is_final }: RunResult) {
        let reply = Arc::new(reply);
        {
            let mut book = self.book.lock();
            if !matches!(book.look(&key), Some(Entry::Runs(known)) if Arc::ptr_eq(known, running)) {
                return;
            }
            if !is_final {
                book.forget(&key);
            } else if book.is_too_large(&reply) {
                let kept = Reply::of(CallError::ResponseNotCached { module: self.module.clone() }.into());
                book.finish(key, Arc::new(kept));
            } else {
                book.finish(key, Arc::clone(&reply));
            }
        }
        running.send_replace(Some(reply));
    }
}

/// The end of a run.
pub(crate) struct RunResult {
    reply: Reply,
    /// Whether the reply is the answer of the call's id for good.
    is_final: bool,
}

impl RunResult {
    /// Reads the response of a server to its end.
    pub(crate) async fn read(response: Response) -> Self {
        let is_passing = response.extensions().get().is_some_and(crate::context::error_marks::is_retryable);
        let ran = Self::from(Reply::read(response).await);
        Self { is_final: ran.is_final && !is_passing, ..ran }
    }
}

impl From<Reply> for RunResult {
    fn from(reply: Reply) -> Self {
        Self { is_final: !headers::is_not_executed(&reply.headers), reply }
    }
}

/// A run of the module. Writes an answer however it ends.
struct Run {
    /// A weak reference, since the table holds its runs.
    table: Weak<Dedupe>,
    key: Key,
    running: ResponseChannel,
}

impl Run {
    fn end(&self, reply: RunResult) {
        if let Some(table) = self.table.upgrade() {
            table.ended(self.key.clone(), &self.running, reply);
        }
    }

    /// Waits until the answer has had no receiver for a while.
    async fn abandoned(&self) {
        loop {
            self.running.closed().await;
            sleep(RUN_ON).await;
            if self.running.is_closed() {
                return;
            }
        }
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        // Does nothing after a run that has ended. Otherwise the task panicked, or was ended with the table.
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
        Dedupe::new(module, Bounds { entries, bytes }, 100)
    }

    fn key(call_id: &str) -> Key {
        Key {
            method: "/shop.v1.Payments/Charge".to_owned(),
            call_id: call_id.to_owned(),
            client: String::new(),
            hash: None,
        }
    }

    fn said(body: &'static str) -> Reply {
        Reply { body: Bytes::from_static(body.as_bytes()), ..Reply::of(Status::ok("")) }
    }

    fn code(reply: &Reply) -> Code {
        Status::from_header_map(&reply.headers).unwrap().code()
    }

    #[tokio::test]
    async fn calls_with_same_id_run_once_and_share_an_answer() {
        let table = table(10, 10_000);
        let runs = Arc::new(AtomicUsize::new(0));
        let run = || {
            let runs = Arc::clone(&runs);
            async move {
                runs.fetch_add(1, Ordering::SeqCst);
                tokio::task::yield_now().await;
                said("done")
            }
        };
        let (one, two) = tokio::join!(
            table.respond(key("a"), EarlierTries::None, run),
            table.respond(key("a"), EarlierTries::None, run)
        );
        let three = table.respond(key("a"), EarlierTries::None, run).await.unwrap();
        assert_eq!((&one.unwrap(), &two.unwrap()), (&three, &three));
        assert_eq!(runs.load(Ordering::SeqCst), 1);
        table.respond(key("b"), EarlierTries::None, run).await.unwrap();
        assert_eq!(runs.load(Ordering::SeqCst), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn repeat_runs_only_if_its_first_answer_would_still_be_there() {
        let table = table(2, 10_000);
        let call = async |id, earlier| table.respond(key(id), earlier, || async { said("done") }).await.is_ok();
        assert!(call("a", EarlierTries::Remembered).await);
        assert!(call("a", EarlierTries::Lost).await, "a checkpoint may have the answer");
        assert!(!call("b", EarlierTries::Lost).await);
        assert!(call("b", EarlierTries::None).await);
        assert!(call("c", EarlierTries::None).await);
        assert!(!call("a", EarlierTries::Remembered).await, "its young answer has made room");
        sleep(MIN_MEMORY).await;
        assert!(!call("d", EarlierTries::Remembered).await);
        sleep(MIN_MEMORY).await;
        assert!(call("d", EarlierTries::Remembered).await, "only old answers have made room");
    }

    #[tokio::test]
    async fn run_continues_after_its_caller_leaves() {
        let table = table(10, 10_000);
        let (go_on, goes_on) = oneshot::channel::<()>();
        let run = || async move {
            goes_on.await.unwrap();
            said("the first run")
        };
        {
            let mut call = std::pin::pin!(table.respond(key("a"), EarlierTries::None, run));
            assert!(poll!(call.as_mut()).is_pending());
        }
        let again = table.respond(key("a"), EarlierTries::None, || async { said("a second run") });
        let mut again = std::pin::pin!(again);
        assert!(poll!(again.as_mut()).is_pending());
        go_on.send(()).unwrap();
        assert_eq!(again.await.unwrap().body, "the first run");
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_run_is_cancelled_later_and_not_repeated() {
        let table = table(10, 10_000);
        {
            let mut call = std::pin::pin!(table.respond(key("a"), EarlierTries::None, std::future::pending::<Reply>));
            assert!(poll!(call.as_mut()).is_pending());
        }
        sleep(RUN_ON / 2).await;
        {
            let mut again = std::pin::pin!(table.respond(key("a"), EarlierTries::None, std::future::pending::<Reply>));
            assert!(poll!(again.as_mut()).is_pending());
            sleep(RUN_ON * 2).await;
            assert!(poll!(again.as_mut()).is_pending(), "somebody waits");
        }
        sleep(RUN_ON * 2).await;
        let reply = table.respond(key("a"), EarlierTries::None, || async { said("a second run") }).await.unwrap();
        assert_eq!(code(&reply), Code::Cancelled);
    }

    #[tokio::test]
    async fn errors_are_kept_unless_the_call_did_not_run() {
        let table = table(10, 10_000);
        let fail = || async { Reply::of(Status::aborted("no")) };
        table.respond(key("a"), EarlierTries::None, fail).await.unwrap();
        let again = table.respond(key("a"), EarlierTries::None, || async { said("a second run") }).await.unwrap();
        assert_eq!(code(&again), Code::Aborted);
        let stopped = || async {
            Reply::of(CallError::ModuleStopped { module: ModuleName::parse("payments").unwrap(), epoch: None }.into())
        };
        table.respond(key("b"), EarlierTries::None, stopped).await.unwrap();
        assert_eq!(
            table.respond(key("b"), EarlierTries::None, || async { said("the first run") }).await.unwrap().body,
            "the first run"
        );
    }

    #[tokio::test]
    async fn panic_is_kept_as_internal_error() {
        let table = table(10, 10_000);
        let panics = async || -> Reply { panic!("in the module's response") };
        assert_eq!(code(&table.respond(key("a"), EarlierTries::None, panics).await.unwrap()), Code::Internal);
        let again = table.respond(key("a"), EarlierTries::None, || async { said("a second run") }).await.unwrap();
        assert_eq!(code(&again), Code::Internal);
    }

    #[tokio::test]
    async fn cut_calls_never_rerun_on_source_or_target() {
        let from = table(10, 10_000);
        let to = table(10, 10_000);
        from.respond(key("a"), EarlierTries::None, || async { said("done") }).await.unwrap();
        let mut call = std::pin::pin!(from.respond(key("b"), EarlierTries::None, std::future::pending::<Reply>));
        assert!(poll!(call.as_mut()).is_pending());
        from.cut(Epoch(3));
        assert_eq!(code(&call.await.unwrap()), Code::Unavailable);
        to.decode(&from.encode()).unwrap();
        for table in [&from, &to] {
            let run = || async { said("a second run") };
            assert_eq!(table.respond(key("a"), EarlierTries::None, run).await.unwrap().body, "done");
            let cut = table.respond(key("b"), EarlierTries::None, run).await.unwrap();
            assert_eq!((code(&cut), cut.headers["outpost-outcome"].as_bytes()), (Code::Unavailable, &b"unknown"[..]));
        }
    }

    #[tokio::test]
    async fn call_running_at_snapshot_is_not_rerun_after_restore() {
        let from = table(10, 10_000);
        let to = table(10, 10_000);
        let mut call = std::pin::pin!(from.respond(key("a"), EarlierTries::None, std::future::pending::<Reply>));
        assert!(poll!(call.as_mut()).is_pending());
        to.decode(&from.encode()).unwrap();
        let again = to.respond(key("a"), EarlierTries::None, || async { said("a second run") }).await.unwrap();
        assert_eq!((code(&again), again.headers["outpost-outcome"].as_bytes()), (Code::Unavailable, &b"unknown"[..]));
        assert_eq!(again.headers["outpost-reason"], "interrupted");
    }

    #[tokio::test]
    async fn table_full_of_running_calls_refuses_new_ones() {
        let table = table(1, 10_000);
        let mut call = std::pin::pin!(table.respond(key("a"), EarlierTries::None, std::future::pending::<Reply>));
        assert!(poll!(call.as_mut()).is_pending());
        let refused = table.respond(key("b"), EarlierTries::None, || async { said("one too many") }).await.unwrap_err();
        assert!(matches!(refused, CallError::DedupeFull { max: 1, .. }), "{refused}");
    }

    #[tokio::test]
    async fn oversized_answer_is_given_once_and_not_kept() {
        let table = table(10, 1000);
        let large = || async { said("0123456789").with_body(&[7; 600]) };
        assert_eq!(table.respond(key("a"), EarlierTries::None, large).await.unwrap().body.len(), 600);
        let again = table.respond(key("a"), EarlierTries::None, || async { said("a second run") }).await.unwrap();
        assert_eq!((code(&again), again.body.len()), (Code::FailedPrecondition, 0));
    }

    #[tokio::test]
    async fn oversized_request_is_refused() {
        let request = |size: usize| http::Request::new(Body::new(Full::new(Bytes::from(vec![0; size]))));
        let table = table(10, 1000);
        table.take_in("/a/B", None, request(105)).await.unwrap();
        assert_eq!(table.take_in("/a/B", None, request(106)).await.unwrap_err().code(), Code::ResourceExhausted);
    }

    #[tokio::test]
    async fn reply_round_trips_through_response() {
        let trailers = http::HeaderMap::from_iter([(http::header::ETAG, http::HeaderValue::from_static("t"))]);
        for reply in [
            Reply::of(Status::aborted("no")),
            said("a body"),
            Reply { trailers: Some(trailers.clone()), ..said("a body") },
            Reply { trailers: Some(trailers), ..said("") },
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
