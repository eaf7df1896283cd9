//! Scripts the attempts of jobs and other stored calls, and records them.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::unwrap_used,
    reason = "the tests explain the fixture"
)]

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex},
    time::Duration,
};

use outpost::{Call, Trace};
use outpost_testkit::until;
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::keyed::Latch;

/// The behavior of one attempt.
#[derive(Debug, Clone)]
pub enum Behavior {
    Fail(Status),
    Panic,
    /// Responds with this many bytes of padding.
    Pad(usize),
    /// Calls the entity that is running the attempt, and propagates the error with `?`.
    Deadlock,
    /// Calls the ledger with a task that has this ID, and propagates its error with `?`.
    Forward(&'static str),
}

/// An attempt that reached a method.
#[derive(Debug, Clone)]
pub struct Attempt {
    pub id: String,
    pub group: String,
    pub started_at: Instant,
    pub trace: Option<String>,
}

/// The number of attempts that run at the same time.
#[derive(Debug, Clone, Copy, Default)]
pub struct Concurrency {
    pub current: usize,
    pub peak: usize,
}

/// State shared between a test and the modules on its nodes. `Q` is the application's job queue.
pub struct Rig<Q> {
    pub latch: Latch,
    prepared: Mutex<Vec<Vec<Call>>>,
    scripts: Mutex<BTreeMap<String, VecDeque<Behavior>>>,
    pub attempts: Mutex<Vec<Attempt>>,
    /// Concurrency by method path and by group.
    concurrency: Mutex<BTreeMap<String, Concurrency>>,
    job_queues: Mutex<BTreeMap<String, Q>>,
}

impl<Q> Default for Rig<Q> {
    fn default() -> Self {
        Self {
            latch: Latch::default(),
            prepared: Mutex::default(),
            scripts: Mutex::default(),
            attempts: Mutex::default(),
            concurrency: Mutex::default(),
            job_queues: Mutex::default(),
        }
    }
}

/// Counts an attempt as running until it finishes or is cancelled.
pub struct RunningAttempt<'a> {
    concurrency: &'a Mutex<BTreeMap<String, Concurrency>>,
    name: &'a str,
}

impl Drop for RunningAttempt<'_> {
    fn drop(&mut self) {
        self.concurrency.lock().unwrap().get_mut(self.name).unwrap().current -= 1;
    }
}

impl<Q: Clone> Rig<Q> {
    /// Sets the behavior of the next attempts for a task. Any further attempts succeed.
    ///
    /// The reply method for the task `a` uses the ID `reply to a`.
    pub fn script(&self, id: &str, behaviors: impl IntoIterator<Item = Behavior>) {
        self.scripts.lock().unwrap().insert(id.to_owned(), behaviors.into_iter().collect());
    }

    /// Makes the next `count` attempts for a task fail.
    pub fn fail(&self, id: &str, count: usize, status: Status) {
        self.script(id, vec![Behavior::Fail(status); count]);
    }

    /// Stores calls for a sender, and returns the number that [`Rig::prepared`] takes.
    pub fn prepare<Req, Res, const METHOD: u32>(&self, calls: impl IntoIterator<Item = Call<Req, Res, METHOD>>) -> u64 {
        let mut prepared = self.prepared.lock().unwrap();
        prepared.push(calls.into_iter().map(Call::untyped).collect());
        prepared.len() as u64
    }

    pub fn prepared(&self, number: u64) -> Vec<Call> {
        self.prepared.lock().unwrap()[number as usize - 1].clone()
    }

    /// Returns the attempts for the tasks whose IDs start with `prefix`, oldest first.
    pub fn attempts(&self, prefix: &str) -> Vec<Attempt> {
        self.attempts.lock().unwrap().iter().filter(|it| it.id.starts_with(prefix)).cloned().collect()
    }

    pub fn count(&self, prefix: &str) -> usize {
        self.attempts.lock().unwrap().iter().filter(|it| it.id.starts_with(prefix)).count()
    }

    /// Waits for at least `count` attempts for the tasks whose IDs start with `prefix`.
    pub async fn attempted(&self, prefix: &str, count: usize) {
        until(&format!("{count} attempts for `{prefix}`"), async || {
            let seen = self.count(prefix);
            if seen >= count { Ok(()) } else { Err(format!("{seen} attempts")) }
        })
        .await;
    }

    /// Returns the concurrency of a method or a group.
    pub fn concurrency(&self, name: &str) -> Concurrency {
        self.concurrency.lock().unwrap().get(name).copied().unwrap_or_default()
    }

    /// Returns the job queue of the `api` module's replica on a node.
    pub async fn job_queue(&self, node: &str) -> Q {
        until("`api` to start", async || self.job_queues.lock().unwrap().get(node).cloned().ok_or_else(String::new))
            .await
    }

    /// Forgets the job queue of a node that is about to start, and returns a function that takes its new one.
    pub fn job_queue_lender(self: &Arc<Self>, node: &str) -> impl Fn(Q) + use<Q> {
        self.job_queues.lock().unwrap().remove(node);
        let rig = Arc::clone(self);
        let node = node.to_owned();
        move |jobs| drop(rig.job_queues.lock().unwrap().insert(node.clone(), jobs))
    }

    /// Counts an attempt toward the concurrency of a method or a group.
    pub fn enter<'a>(&'a self, name: &'a str) -> RunningAttempt<'a> {
        let mut all = self.concurrency.lock().unwrap();
        let concurrency = all.entry(name.to_owned()).or_default();
        concurrency.current += 1;
        concurrency.peak = concurrency.peak.max(concurrency.current);
        RunningAttempt { concurrency: &self.concurrency, name }
    }

    /// Records an attempt, waits for the latch if `waits` is set, and works for `work_ms` milliseconds.
    ///
    /// If the script says so, this then fails or panics. Any other behavior is returned for the method to carry out.
    pub async fn attempt(&self, id: &str, group: &str, waits: bool, work_ms: u64) -> Result<Option<Behavior>, Status> {
        self.attempts.lock().unwrap().push(Attempt {
            id: id.to_owned(),
            group: group.to_owned(),
            started_at: Instant::now(),
            trace: Trace::current().map(|trace| trace.id()),
        });
        if waits {
            self.latch.pass().await;
        }
        if work_ms > 0 {
            sleep(Duration::from_millis(work_ms)).await;
        }
        let behavior = self.scripts.lock().unwrap().get_mut(id).and_then(VecDeque::pop_front);
        match behavior {
            Some(Behavior::Fail(status)) => Err(status),
            Some(Behavior::Panic) => panic!("panic injected by test"),
            other => Ok(other),
        }
    }
}
