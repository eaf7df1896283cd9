//! A chat service whose answers are long jobs that stream their output.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    reason = "the tests explain the fixture"
)]

use std::{
    sync::{
        Arc, LazyLock, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use outpost::{CallMetadata, JobId, JobOutput, Queue, Result, Streaming, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, interval};

/// The time from which [`Token::sent_at`] is counted.
pub static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Prompt {
    /// Length of the answer. Without one, the model continues until [`ModelStats::must_finish`] is set.
    pub tokens: Option<u32>,
    pub interval_ms: u64,
    /// Number of tokens after which each attempt fails.
    pub fails_after: Option<u32>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Token {
    /// Position of the token in its answer, starting at 1.
    pub number: u32,
    pub sent_at: Duration,
}

/// State that is shared by all instances of the model.
#[derive(Debug, Default)]
pub struct ModelStats {
    pub calls: AtomicU32,
    pub running: AtomicU32,
    pub must_finish: AtomicBool,
    /// The job whose output each call has opened.
    pub jobs: Mutex<Vec<JobId>>,
}

/// Counts a call to the model as running until it is dropped.
struct RunningCall<'a>(&'a ModelStats);

impl<'a> RunningCall<'a> {
    fn start(stats: &'a ModelStats) -> Self {
        stats.calls.fetch_add(1, SeqCst);
        stats.running.fetch_add(1, SeqCst);
        Self(stats)
    }
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, SeqCst);
    }
}

pub struct Model {
    output: JobOutput<Token>,
    stats: Arc<ModelStats>,
}

#[outpost::service]
impl Model {
    /// Streams an answer, and returns its length.
    pub async fn answer(&self, metadata: &CallMetadata, prompt: Prompt) -> Result<u32> {
        let _running = RunningCall::start(&self.stats);
        let mut output = self.output.open(metadata).await?;
        self.stats.jobs.lock().expect("lock is never poisoned").push(output.job_id().clone());
        let earlier = output.earlier().len() as u32;
        let mut ticks = interval(Duration::from_millis(prompt.interval_ms.max(1)));
        let mut number = earlier;
        while prompt.tokens != Some(number) && !self.stats.must_finish.load(SeqCst) {
            if prompt.fails_after == Some(number - earlier) {
                return Err(Status::unavailable("the model is overloaded").into());
            }
            if prompt.interval_ms > 0 {
                ticks.tick().await;
            }
            number += 1;
            output.append(&Token { number, sent_at: EPOCH.elapsed() }).await?;
        }
        Ok(number)
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Session {
    pub running: Option<JobId>,
    /// How each answer has ended.
    pub outcomes: Vec<String>,
}

#[derive(Dependencies)]
pub struct Sessions {
    jobs: JobQueue<ModelHandle>,
}

#[outpost::service]
impl Sessions {
    /// Replaces the running answer with a new one. If `must_fail` is set, that is rolled back.
    pub async fn ask(&self, session: &mut Entity<Session>, prompt: Prompt, must_fail: bool) -> Result<JobId> {
        if let Some(previous) = session.running.take() {
            self.jobs.cancel_in(session, &previous)?;
        }
        let id = self.jobs.enqueue_in(session, ModelCall::answer(prompt).reply_to(SessionsCall::answered))?;
        session.running = Some(id.clone());
        if must_fail { Err(Status::failed_precondition("out of credit").into()) } else { Ok(id) }
    }

    pub async fn answered(&self, session: &mut Entity<Session>, reply: Reply<ModelAnswerArgs, u32>) {
        session.outcomes.push(match reply.outcome {
            Outcome::Done(tokens) => format!("{tokens} tokens"),
            Outcome::Failed(status) => format!("failed: {:?}", status.code()),
            Outcome::Unknown(status) => format!("unknown: {:?}", status.code()),
        });
    }

    pub async fn get(&self, session: &Entity<Session>) -> Session {
        Session::clone(session)
    }
}

#[derive(Dependencies)]
pub struct Front {
    jobs: JobQueue<ModelHandle>,
    output: JobOutput<Token>,
}

#[outpost::service]
impl Front {
    pub async fn start(&self, prompt: Prompt) -> Result<JobId> {
        Ok(self.jobs.enqueue(ModelCall::answer(prompt)).await?)
    }

    pub async fn cancel(&self, job: JobId) -> Result<bool> {
        Ok(self.jobs.cancel(&job).await?)
    }

    #[resume(after = item.0)]
    pub async fn follow(&self, job: JobId, after: u64) -> Streaming<(u64, Token)> {
        Streaming::new(self.output.follow(&job, Some(after)))
    }
}

/// Returns the application. `register` can change how the `model` and `front` modules are hosted.
pub fn app(stats: &Arc<ModelStats>, version: &str, register: fn(Module) -> Module) -> App {
    let stats = Arc::clone(stats);
    let model = Module::service("model", move |output| Model { output, stats: Arc::clone(&stats) });
    let queue = Queue::of::<ModelAnswerArgs>().timeout(Duration::from_secs(600));
    App::new("chat", version)
        .add(register(model.queue(queue)))
        .add(register(Module::service("front", |front: Front| front)))
        .add(Module::entities("sessions", |sessions: Sessions| sessions).sharded(Shards::new(4)))
}
