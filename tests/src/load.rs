//! Generates continuous load through gRPC clients and handles, and records the outcomes.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tonic::{Response, Status};

use crate::{
    cluster::TestCluster,
    v1::{Answer, Ask, KindsHandle, RelayHandle, kinds_client::KindsClient, relay_client::RelayClient},
};
use outpost_testkit::{until, within};

/// Delay between a caller's consecutive calls.
const PAUSE: Duration = Duration::from_millis(1);

/// Running callers.
#[derive(Debug)]
pub struct Load {
    tasks: JoinSet<()>,
    stop: Arc<AtomicBool>,
    log: Arc<Log>,
}

#[derive(Debug, Default)]
struct Log {
    responded: Mutex<Vec<String>>,
    failed: Mutex<Vec<FailedCall>>,
}

/// A call that failed.
#[derive(Debug, Clone)]
pub struct FailedCall {
    /// The text of the call.
    pub call: String,
    /// The time when the call failed.
    pub at: Instant,
    /// The error.
    pub status: Status,
}

/// The outcome of all calls.
#[derive(Debug)]
pub struct Report {
    /// The request texts of the successful calls.
    pub responded: Vec<String>,
    /// The calls that failed.
    pub failed: Vec<FailedCall>,
}

impl Load {
    /// Calls `kinds` and `relay` on each of these nodes, with stock clients and with handles.
    pub fn start(cluster: &TestCluster, nodes: &[String]) -> Self {
        let mut load = Self { tasks: JoinSet::new(), stop: Arc::default(), log: Arc::default() };
        for node in nodes {
            let client = KindsClient::new(cluster.client(node));
            load.caller(format!("{node} client"), move |ask| {
                let mut client = client.clone();
                async move { client.unary(ask).await }
            });
            let client = RelayClient::new(cluster.client(node));
            load.caller(format!("{node} relay client"), move |ask| {
                let mut client = client.clone();
                async move { client.unary(ask).await }
            });
            let handle: KindsHandle = cluster.handle(node);
            load.caller(format!("{node} handle"), move |ask| {
                let handle = handle.clone();
                async move { handle.unary(ask).await }
            });
            let handle: RelayHandle = cluster.handle(node);
            load.caller(format!("{node} relay handle"), move |ask| {
                let handle = handle.clone();
                async move { handle.unary(ask).await }
            });
        }
        load
    }

    fn caller<C, F>(&mut self, name: String, call: C)
    where
        C: Fn(Ask) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Response<Answer>, Status>> + Send,
    {
        let stop = Arc::clone(&self.stop);
        let log = Arc::clone(&self.log);
        self.tasks.spawn(async move {
            for number in 0.. {
                if stop.load(Ordering::Relaxed) {
                    return;
                }
                // In-process calls may complete without yielding, so sleep to let other tasks run.
                sleep(PAUSE).await;
                let text = format!("{name} {number}");
                match call(Ask { text: text.clone(), ..Ask::default() }).await {
                    Ok(response) => {
                        assert_eq!(response.get_ref().text, text, "response should match the request");
                        log.responded.lock().unwrap_or_else(PoisonError::into_inner).push(text);
                    }
                    Err(status) => {
                        let failed = FailedCall { call: text, at: Instant::now(), status };
                        log.failed.lock().unwrap_or_else(PoisonError::into_inner).push(failed);
                    }
                }
            }
        });
    }

    /// Returns the number of successful calls.
    #[must_use]
    pub fn responded(&self) -> usize {
        self.log.responded.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Waits until `calls` more calls have succeeded.
    pub async fn more(&self, calls: usize) {
        let wanted = self.responded() + calls;
        until("more calls to succeed", async || match self.responded() {
            responded if responded >= wanted => Ok(()),
            responded => Err(format!("{responded} of {wanted} calls succeeded")),
        })
        .await;
    }

    /// Stops the callers after their current calls. Returns the outcome.
    ///
    /// # Panics
    /// Panics if a caller times out or received a mismatched response.
    pub async fn stop(mut self) -> Report {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = within("in-flight calls to complete", self.tasks.join_next()).await {
            ended.expect("caller task panicked");
        }
        let take =
            |list: &Mutex<Vec<String>>| std::mem::take(&mut *list.lock().unwrap_or_else(PoisonError::into_inner));
        let failed = std::mem::take(&mut *self.log.failed.lock().unwrap_or_else(PoisonError::into_inner));
        Report { responded: take(&self.log.responded), failed }
    }
}

impl Report {
    /// Asserts that all calls succeeded.
    ///
    /// # Panics
    /// Panics with the first few errors if any call failed.
    pub fn assert_all_responded(&self) {
        let first: Vec<_> = self.failed.iter().take(5).collect();
        assert!(first.is_empty(), "{} of {} calls failed: {first:#?}", self.failed.len(), self.responded.len());
    }
}
