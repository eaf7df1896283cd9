//! Clients that each increment their own counter in the `store` module.
//!
//! A lost or duplicated call is detected from the next response, so memory usage stays constant even over millions of
//! calls.

use std::{
    fmt,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tonic::{Request, transport::Channel};

use crate::store::v1::{AddRequest, store_client::StoreClient};

/// Calls that take longer than this are recorded.
const LONG: Duration = Duration::from_millis(20);
/// Delay after a failed call.
const PAUSE: Duration = Duration::from_millis(20);

/// The outcomes of all calls.
#[derive(Debug, Default)]
pub struct Counts {
    acknowledged: AtomicU64,
    failed: AtomicU64,
    lost: AtomicU64,
    twice: AtomicU64,
    long: Mutex<Vec<(Instant, Instant)>>,
    failures: Mutex<Vec<String>>,
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [acknowledged, failed] = [&self.acknowledged, &self.failed].map(|count| count.load(Relaxed));
        write!(f, "{acknowledged} calls acknowledged, {failed} failed, {} lost, {} twice", self.lost(), self.twice())
    }
}

impl Counts {
    /// Returns the number of additions that were acknowledged and are missing.
    pub fn lost(&self) -> u64 {
        self.lost.load(Relaxed)
    }

    /// Returns the number of additions that were applied twice.
    pub fn twice(&self) -> u64 {
        self.twice.load(Relaxed)
    }

    /// Returns the duration of the longest call in each time span, in ascending order.
    pub fn longest_in(&self, spans: &[(Instant, Instant)]) -> Vec<Duration> {
        let long = self.long.lock().unwrap_or_else(PoisonError::into_inner);
        let within = |(from, to): &(Instant, Instant)| {
            let about = long.iter().filter(|(sent, ended)| sent <= to && ended >= from);
            about.map(|(sent, ended)| *ended - *sent).max().unwrap_or_default()
        };
        let mut longest: Vec<Duration> = spans.iter().map(within).collect();
        longest.sort_unstable();
        longest
    }

    /// Returns the errors of the first few failed calls.
    pub fn failures(&self) -> Vec<String> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// A set of running clients, which are aborted on drop.
#[derive(Debug)]
pub struct Tally {
    clients: JoinSet<()>,
    stop: CancellationToken,
    /// The outcomes so far.
    pub counts: Arc<Counts>,
}

impl Tally {
    /// Starts one client for each connection.
    #[must_use]
    pub fn start(channels: Vec<Channel>, limit: Duration) -> Self {
        let mut tally = Self { clients: JoinSet::new(), stop: CancellationToken::new(), counts: Arc::default() };
        for (number, channel) in channels.into_iter().enumerate() {
            let counts = Arc::clone(&tally.counts);
            let stop = tally.stop.clone();
            tally.clients.spawn(async move {
                let mut client = StoreClient::new(channel);
                // Track the additions that definitely ran separately from those with an unknown outcome.
                let mut sure = 0_i64;
                let mut perhaps = 0_i64;
                while !stop.is_cancelled() {
                    let mut request = Request::new(AddRequest { key: format!("tally {number}"), by: 1 });
                    request.set_timeout(limit);
                    let sent = Instant::now();
                    match client.add(request).await {
                        Ok(response) => {
                            let before = response.into_inner().value;
                            counts.acknowledged.fetch_add(1, Relaxed);
                            counts.lost.fetch_add(u64::try_from(sure - before).unwrap_or_default(), Relaxed);
                            let more = before - sure - perhaps;
                            counts.twice.fetch_add(u64::try_from(more).unwrap_or_default(), Relaxed);
                            sure = before + 1;
                            perhaps = 0;
                        }
                        Err(status) => {
                            let outcome = status.metadata().get("outpost-outcome");
                            perhaps += i64::from(outcome.is_none_or(|outcome| outcome != "not-executed"));
                            let failed = counts.failed.fetch_add(1, Relaxed);
                            if failed < 10 {
                                let mut failures = counts.failures.lock().unwrap_or_else(PoisonError::into_inner);
                                failures.push(format!("{number} after {:?}: {status:?}", sent.elapsed()));
                            }
                            sleep(PAUSE).await;
                        }
                    }
                    let ended = Instant::now();
                    if ended - sent > LONG {
                        counts.long.lock().unwrap_or_else(PoisonError::into_inner).push((sent, ended));
                    }
                }
            });
        }
        tally
    }

    /// Waits until a total of `calls` calls have been acknowledged.
    pub async fn reach(&self, calls: u64) {
        while self.counts.acknowledged.load(Relaxed) < calls {
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Stops the clients after their current calls. Returns the outcomes.
    ///
    /// # Panics
    /// Panics if a client has panicked.
    pub async fn finish(mut self) -> Arc<Counts> {
        self.stop.cancel();
        while let Some(ended) = self.clients.join_next().await {
            ended.expect("client task panicked");
        }
        self.counts
    }
}
