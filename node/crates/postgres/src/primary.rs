//! Finds the primary among the servers that `store.url` leads to, and follows it through failovers.
//!
//! A connection that works proves little, because a former primary keeps responding until somebody stops it. What
//! identifies the real primary is its timeline, which PostgreSQL increments whenever a standby is promoted. A scout
//! therefore opens a new connection to every host now and then while the node is committing, and once a second while
//! requests are slow or failing. It backs off from a host that is slow to accept connections.
//!
//! **Invariant:** once the node has seen a writable server, it never uses a server with the same origin and an earlier
//! timeline, or one that is read-only. Until then, it falls back to the latter, so that it can start and serve reads.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use outpost_store::engine::StoreError;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, OnceCell, watch},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    server::{PgAddress, PgServer},
    session::{PgSession, Timeline},
    throttle::ConnectThrottle,
    tunnel::Tunnel,
};

/// Time to wait for a server before also trying the next one. This is the delay recommended by RFC 8305.
const CONNECT_STAGGER: Duration = Duration::from_millis(250);
/// Minimum timeout for opening a connection. With TLS and a password, that takes eight round trips.
const MIN_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between searches for a promoted standby while requests are slow or failing.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// Additional delay between searches while the current server works.
const IDLE_SEARCH_INTERVAL: Duration = Duration::from_secs(4);
/// Number of searches after another node has seen a failover. One isn't enough, because a load balancer can route to
/// both the old and the new primary for a few seconds.
const SEARCHES_AFTER_REPORT: usize = 5;
/// Expected number of nodes that take part in each idle search of a large cluster. New connections are expensive for
/// the server, and the first node to see a failover tells the others.
const IDLE_SEARCHERS: u32 = 12;

/// Opens connections to the primary.
#[derive(Debug)]
pub(crate) struct Primary {
    hosts: Arc<HostList>,
    /// Sessions are only reused if they were opened in the current generation.
    generation: AtomicU64,
    failed_connects: AtomicU64,
    scout: OnceCell<AbortOnDropHandle<()>>,
    pub(crate) tunnel: OnceCell<Tunnel>,
    /// Timeout for each statement.
    pub(crate) timeout: Duration,
}

/// The best kind of server that the node has found so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    None,
    ReadOnly,
    Writable,
}

/// The hosts in the URL and what is known about them.
#[derive(Debug)]
struct HostList {
    server: PgServer,
    connect_timeout: Duration,
    /// Index of the host to try first.
    preferred: AtomicUsize,
    /// The latest timeline that any writable server has been on. Receivers are only notified of promotions.
    latest: watch::Sender<Option<Timeline>>,
    access: Mutex<Access>,
    search_now: Notify,
    /// Number of upcoming searches that shouldn't wait for the idle interval.
    urgent_searches: AtomicUsize,
    cluster_size: AtomicU32,
    /// Whether the node has committed since the last search. An idle node has nothing to lose on a former primary.
    has_committed: AtomicBool,
    /// One throttle per host. Their times are relative to `created_at`.
    throttles: Vec<Mutex<ConnectThrottle>>,
    created_at: Instant,
}

impl Primary {
    pub(crate) fn new(server: PgServer, timeout: Duration) -> Self {
        let hosts = HostList {
            throttles: (0..server.hosts()).map(|_| Mutex::default()).collect(),
            created_at: Instant::now(),
            server,
            connect_timeout: timeout.max(MIN_CONNECT_TIMEOUT),
            preferred: AtomicUsize::new(0),
            latest: watch::Sender::default(),
            access: Mutex::new(Access::None),
            search_now: Notify::new(),
            urgent_searches: AtomicUsize::new(0),
            cluster_size: AtomicU32::new(1),
            has_committed: AtomicBool::new(false),
        };
        Self {
            hosts: Arc::new(hosts),
            generation: AtomicU64::new(0),
            failed_connects: AtomicU64::new(0),
            scout: OnceCell::new(),
            tunnel: OnceCell::new(),
            timeout,
        }
    }

    pub(crate) fn connect_timeout(&self) -> Duration {
        self.hosts.connect_timeout
    }

    pub(crate) fn server(&self) -> &PgServer {
        &self.hosts.server
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(SeqCst)
    }

    pub(crate) fn promotions(&self) -> watch::Receiver<Option<Timeline>> {
        self.hosts.latest.subscribe()
    }

    pub(crate) fn is_read_only(&self) -> bool {
        *self.hosts.access.lock() == Access::ReadOnly
    }

    /// Fails while the only server is read-only, and looks for another. Sending the write would fill the server's log.
    pub(crate) fn check_writable(&self) -> Result<(), StoreError> {
        if !self.is_read_only() {
            return Ok(());
        }
        self.search();
        Err(read_only())
    }

    pub(crate) fn failed_connects(&self) -> u64 {
        self.failed_connects.load(SeqCst)
    }

    /// Opens a connection to the first writable server that responds and has not been superseded.
    pub(crate) async fn connect(&self) -> Result<PgSession, StoreError> {
        self.start_scout().await;
        let generation = self.generation.load(SeqCst);
        // During a failover, a proxy may route one connection to a frozen server and the next to the new primary, so
        // keep starting attempts until one of them completes.
        let mut attempts = FuturesUnordered::new();
        let (host, mut session) = loop {
            if attempts.is_empty() || !self.hosts.is_busy(self.hosts.preferred.load(SeqCst)) {
                attempts.push(self.hosts.connect_to_any());
            }
            if let Ok(Some(result)) = timeout(SEARCH_INTERVAL, attempts.next()).await {
                if result.is_err() {
                    self.failed_connects.fetch_add(1, SeqCst);
                }
                break result?;
            }
        };
        self.hosts.preferred.store(host, SeqCst);
        session.generation = generation;
        Ok(session)
    }

    async fn start_scout(&self) {
        self.scout.get_or_init(|| Arc::clone(&self.hosts).start_scout()).await;
    }

    /// Returns `true` if the session can be used for another request.
    pub(crate) fn is_current(&self, session: &PgSession) -> bool {
        !session.is_closed() && session.generation == self.generation.load(SeqCst) && !self.hosts.is_superseded(session)
    }

    /// Replaces all connections because `session` has turned out to be broken or connected to the wrong server.
    ///
    /// The others may seem fine, but a proxy keeps each of them on the server that it was originally routed to.
    pub(crate) fn reconnect_all(&self, session: &PgSession) {
        // If the session is from an earlier generation, the other connections have been replaced already.
        let _ = self.generation.compare_exchange(session.generation, session.generation + 1, SeqCst, SeqCst);
        self.search();
    }

    /// Asks the scout to look for a promoted standby.
    pub(crate) fn search(&self) {
        self.hosts.search_now.notify_one();
    }

    /// Like [`Primary::search`], but keeps looking for a few seconds.
    pub(crate) fn search_repeatedly(&self) {
        self.hosts.urgent_searches.store(SEARCHES_AFTER_REPORT, SeqCst);
        self.search();
    }

    pub(crate) fn record_commit(&self) {
        self.hosts.has_committed.store(true, SeqCst);
    }

    pub(crate) fn set_cluster_size(&self, nodes: u32) {
        self.hosts.cluster_size.store(nodes, SeqCst);
    }

    /// Runs a request that should be fast. Searches for a promoted standby while the request is slow, and abandons the
    /// request if one is found.
    pub(crate) async fn watch<T>(&self, request: impl Future<Output = Result<T, StoreError>>) -> Result<T, StoreError> {
        // The initial search may find a promoted standby, which is no reason to abandon the first request.
        self.start_scout().await;
        let mut promotions = self.promotions();
        let mut request = pin!(request);
        loop {
            tokio::select! {
                biased;
                result = &mut request => return result,
                _ = promotions.changed() => return Err(StoreError::Unavailable("the database failed over".to_owned())),
                () = sleep(SEARCH_INTERVAL) => self.search(),
            }
        }
    }
}

impl HostList {
    async fn connect_to_any(&self) -> Result<(usize, PgSession), StoreError> {
        let count = self.server.hosts();
        let first = self.preferred.load(SeqCst);
        let hosts = || (first..first + count).map(|index| index % count);
        match race(hosts().map(|host| self.connect(host, Access::Writable))).await {
            Err(_) if *self.access.lock() == Access::ReadOnly => {
                race(hosts().map(|host| self.connect(host, Access::ReadOnly))).await
            }
            result => result,
        }
    }

    /// Connects to a host, trying all of its addresses. Returns the index of the host along with the session.
    async fn connect(&self, host: usize, needed: Access) -> Result<(usize, PgSession), StoreError> {
        let limit = self.connect_timeout;
        // Waiting for the throttle must not use up the time that the attempt itself needs.
        let throttled = timeout(limit, self.throttle(host)).await;
        let started_at = Instant::now();
        let result = match throttled {
            Ok(()) => timeout(limit, self.connect_by_name(host, needed)).await,
            Err(elapsed) => Err(elapsed),
        };
        if result.is_ok() {
            self.throttles[host].lock().responded(started_at.elapsed());
        }
        let error = match result {
            Ok(Ok(session)) => return Ok((host, session)),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("connection attempt timed out after {limit:?}"),
        };
        if self.server.hosts() == 1 {
            return Err(StoreError::Unavailable(error));
        }
        Err(StoreError::Unavailable(format!("{}: {error}", self.server.display_host(host))))
    }

    fn is_busy(&self, host: usize) -> bool {
        self.throttles[host].lock().is_busy(self.created_at.elapsed())
    }

    /// Waits until another connection attempt to the host may start.
    async fn throttle(&self, host: usize) {
        while !self.throttles[host].lock().try_start(self.created_at.elapsed()) {
            sleep(CONNECT_STAGGER).await;
        }
    }

    async fn connect_by_name(&self, host: usize, needed: Access) -> Result<PgSession, StoreError> {
        let addresses = self.server.resolve(host).await?;
        race(addresses.iter().map(|address| self.connect_to(host, address, needed))).await
    }

    async fn connect_to(&self, host: usize, address: &PgAddress, needed: Access) -> Result<PgSession, StoreError> {
        let session = PgSession::open(&self.server, address).await?;
        let access = if session.is_read_only { Access::ReadOnly } else { Access::Writable };
        self.record_access(access);
        if access < needed {
            return Err(read_only());
        }
        let (Some(timeline), Access::Writable) = (session.timeline, access) else { return Ok(session) };
        self.latest.send_if_modified(|latest| match *latest {
            Some(known) if known.supersedes(timeline) => false,
            Some(known) if timeline.supersedes(known) => {
                // The search is over, and the new primary is about to get several connections from every node.
                self.urgent_searches.store(0, SeqCst);
                self.preferred.store(host, SeqCst);
                let server = self.server.display_host(host);
                tracing::warn!(
                    server,
                    timeline = timeline.number,
                    "database failed over; switching to the new primary"
                );
                *latest = Some(timeline);
                true
            }
            _ => {
                *latest = Some(timeline);
                false
            }
        });
        if self.is_superseded(&session) {
            return Err(StoreError::Unavailable(format!(
                "not using this server, because it is a former primary (timeline {}) and one of its standbys has been \
                 promoted since",
                timeline.number
            )));
        }
        Ok(session)
    }

    fn record_access(&self, found: Access) {
        let mut best = self.access.lock();
        *best = found.max(*best);
    }

    fn is_superseded(&self, session: &PgSession) -> bool {
        if session.is_read_only {
            return *self.access.lock() == Access::Writable;
        }
        self.latest.borrow().zip(session.timeline).is_some_and(|(latest, own)| latest.supersedes(own))
    }

    async fn start_scout(self: Arc<Self>) -> AbortOnDropHandle<()> {
        // The first host may be a former primary, so give the others a chance to respond before using it.
        if self.server.hosts() > 1 {
            let attempts = (0..self.server.hosts()).map(|host| self.connect(host, Access::Writable));
            let _ = timeout(SEARCH_INTERVAL, join_all(attempts)).await;
        }
        AbortOnDropHandle::new(tokio::runtime::Handle::current().spawn(self.scout()))
    }

    /// Connects to every host periodically, just to learn its timeline. Never returns.
    async fn scout(self: Arc<Self>) {
        // Attempts overlap, so that a frozen server doesn't delay the next round. The timeout limits their number.
        let mut attempts = JoinSet::new();
        loop {
            self.wait_for_next_search().await;
            while attempts.try_join_next().is_some() {}
            for host in (0..self.server.hosts()).filter(|host| !self.is_busy(*host)) {
                let hosts = Arc::clone(&self);
                attempts.spawn(async move { drop(hosts.connect(host, Access::Writable).await) });
            }
            sleep(SEARCH_INTERVAL).await;
        }
    }

    async fn wait_for_next_search(&self) {
        if self.urgent_searches.fetch_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok() {
            return;
        }
        while timeout(IDLE_SEARCH_INTERVAL, self.search_now.notified()).await.is_err() {
            let nodes = self.cluster_size.load(SeqCst);
            let has_turn = nodes <= IDLE_SEARCHERS || rand::random_ratio(IDLE_SEARCHERS, nodes);
            if has_turn && self.has_committed.swap(false, SeqCst) {
                return;
            }
        }
    }
}

fn read_only() -> StoreError {
    StoreError::Unavailable("the server is read-only".to_owned())
}

/// Returns the result of the first attempt that succeeds, or the errors of all attempts.
///
/// Each attempt starts once the previous one has failed or has been running for [`CONNECT_STAGGER`].
async fn race<T, F>(mut attempts: impl Iterator<Item = F>) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, StoreError>>,
{
    let mut running = FuturesUnordered::new();
    let mut errors = Vec::new();
    loop {
        running.extend(attempts.next());
        match timeout(CONNECT_STAGGER, running.next()).await {
            Ok(Some(Ok(winner))) => return Ok(winner),
            Ok(Some(Err(error))) => errors.push(error.to_string()),
            Ok(None) => break,
            Err(_) => {}
        }
    }
    // Keep the text stable, since a change is reported to the cluster.
    errors.sort();
    errors.dedup();
    Err(StoreError::Unavailable(errors.join("; ")))
}

#[cfg(test)]
mod tests {
    use outpost_core::config::{Secret, StoreSettings};
    use tokio::time::Instant;

    use super::*;

    async fn attempt(delay_ms: u64, result: Result<u8, &str>) -> Result<u8, StoreError> {
        sleep(Duration::from_millis(delay_ms)).await;
        result.map_err(|error| StoreError::Unavailable(error.to_owned()))
    }

    #[tokio::test(start_paused = true)]
    async fn frozen_server_delays_the_next_attempt_only_briefly() {
        let started_at = Instant::now();
        let servers = [attempt(60_000, Ok(1)), attempt(10, Err("standby")), attempt(20, Ok(3)), attempt(0, Ok(4))];
        assert_eq!(race(servers.into_iter()).await, Ok(3));
        assert_eq!(started_at.elapsed(), CONNECT_STAGGER + Duration::from_millis(30));
    }

    #[tokio::test(start_paused = true)]
    async fn large_cluster_shares_idle_searches_but_not_urgent_ones() {
        let settings = StoreSettings { url: Secret::new("postgres://localhost/outpost"), ..StoreSettings::default() };
        let primary = Primary::new(PgServer::new(&settings, &Default::default()).unwrap(), Duration::from_secs(1));
        for (nodes, expected_rounds) in [(IDLE_SEARCHERS, 1000..1001), (10 * IDLE_SEARCHERS, 7000..13_000)] {
            primary.set_cluster_size(nodes);
            let started_at = Instant::now();
            for _ in 0..1000 {
                primary.record_commit();
                primary.hosts.wait_for_next_search().await;
            }
            let rounds = started_at.elapsed().as_secs() / IDLE_SEARCH_INTERVAL.as_secs();
            assert!(expected_rounds.contains(&rounds), "{nodes} nodes: 1000 searches took {rounds} rounds");
        }

        let idle = timeout(Duration::from_secs(3600), primary.hosts.wait_for_next_search()).await;
        assert!(idle.is_err(), "a node that commits nothing should not open connections");

        let started_at = Instant::now();
        primary.search_repeatedly();
        for _ in 0..SEARCHES_AFTER_REPORT {
            primary.hosts.wait_for_next_search().await;
        }
        assert_eq!(started_at.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn error_lists_every_server() {
        let servers = [attempt(900, Err("b: frozen")), attempt(10, Err("a: refused"))];
        assert_eq!(race(servers.into_iter()).await.unwrap_err().to_string(), "a: refused; b: frozen");
    }
}
