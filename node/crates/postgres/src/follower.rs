//! Lets the application's connection pool follow the same primary as the store.

use std::{path::Path, sync::Arc, time::Duration};

use outpost_core::config::Secret;
use outpost_store::engine::StoreError;
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;

use crate::{primary::Primary, server::PgAddress, session::PgSession, tunnel::Tunnel};

/// Time after which an idle connection counts as dead, given that a later request on a new one has had its response.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node that is stopping waits for its queries to be cancelled.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle to the store's knowledge of the primary. Cheap to clone.
#[derive(Debug, Clone)]
pub struct PrimaryFollower(Arc<Primary>);

/// The server that was the primary when it was looked for.
#[derive(Debug)]
pub struct LocatedPrimary {
    address: PgAddress,
    /// Tells the server from one that has taken over its disk or its address, which leaves the timeline as it was.
    started_at: String,
    generation: u64,
    failed_connects: u64,
    is_read_only: bool,
    /// Stays idle, and so shows whether the connections that are about as old still work.
    sentinel: PgSession,
}

impl PrimaryFollower {
    pub(crate) fn new(primary: &Arc<Primary>) -> Self {
        Self(Arc::clone(primary))
    }

    /// Finds the primary by connecting to it.
    pub async fn locate(&self) -> Result<LocatedPrimary, StoreError> {
        let session = self.connect().await?;
        let read_start = async |client: &Client| {
            client.query_typed_one("SELECT pg_postmaster_start_time()::text", &[]).await?.try_get(0)
        };
        Ok(LocatedPrimary {
            address: session.address.clone(),
            started_at: session.run(self.0.connect_timeout(), read_start).await?,
            generation: session.generation,
            failed_connects: self.0.failed_connects(),
            is_read_only: session.is_read_only,
            sentinel: session,
        })
    }

    async fn connect(&self) -> Result<PgSession, StoreError> {
        let limit = self.0.connect_timeout();
        timeout(limit, self.0.connect()).await.map_err(|_| StoreError::timed_out(limit))?
    }

    /// Reopens the idle connection to a primary if it has been closed. An idle timeout says nothing about the others.
    pub async fn keep_sentinel(&self, primary: &mut LocatedPrimary) -> Result<(), StoreError> {
        if primary.sentinel.is_closed() {
            primary.sentinel = self.connect().await?;
        }
        Ok(())
    }

    /// Returns `true` if connections to `former` may never get a response, now that `found` has been located.
    ///
    /// That is so if the server has been replaced, or if a proxy or a firewall has forgotten them without closing them.
    pub async fn is_cut_off(&self, former: &LocatedPrimary, found: &LocatedPrimary) -> Result<bool, StoreError> {
        if former.address != found.address || former.started_at != found.started_at {
            return Ok(true);
        }
        // A busy server or pooler delays both pings, and the old connection's is first in line.
        let limit = self.0.connect_timeout();
        let control = async {
            timeout(limit, found.sentinel.ping()).await.map_err(|_| StoreError::timed_out(limit))??;
            sleep(SILENCE_TIMEOUT).await;
            Ok::<_, StoreError>(true)
        };
        let is_cut_off = tokio::select! {
            biased;
            // Whoever has closed this connection in an orderly way would do the same to the others.
            result = former.sentinel.ping() => result.is_err() && former.sentinel.is_dropped(),
            result = control => result?,
        };
        if is_cut_off {
            tracing::warn!("open connections to the database have stopped responding; replacing those of the pool");
        }
        Ok(is_cut_off)
    }

    /// Returns a URL for sqlx that has a single address, and the current contents of the password file.
    pub async fn url(&self, primary: &LocatedPrimary) -> Result<Secret, StoreError> {
        Ok(self.0.server().sqlx_url(&primary.address).await?)
    }

    /// Returns `true` if [`Self::url`] would be less secure than the store's connections.
    pub fn is_stricter_than_sqlx(&self, primary: &LocatedPrimary) -> bool {
        matches!(primary.address, PgAddress::Tcp { .. }) && self.0.server().is_stricter_than_sqlx()
    }

    /// Returns the URL and the directory of a Unix socket that leads to `primary`.
    ///
    /// Its connections are as secure as the store's, and closing one cancels its query. The URL has no TLS, so it must not
    /// name the server: the application can obtain it from its pool.
    pub async fn tunnel(&self, primary: &LocatedPrimary) -> Result<(Secret, &Path), StoreError> {
        let server = self.0.server();
        let open = async || Tunnel::open(server.clone(), primary.address.clone(), self.0.connect_timeout());
        let tunnel = self.0.tunnel.get_or_try_init(open).await;
        let tunnel = tunnel
            .map_err(|error| StoreError::Unavailable(format!("failed to open a local socket for the pool: {error}")))?;
        let (dir, port) = tunnel.lead_to(&primary.address);
        Ok((server.sqlx_url(&PgAddress::Unix { dir: dir.to_owned(), port }).await?, dir))
    }

    /// Returns `true` if a connection through the tunnel may have dropped a `COPY`, and has to run
    /// [`COPY_CHECK`](crate::COPY_CHECK).
    pub fn needs_copy_check(&self) -> bool {
        self.0.tunnel.get().is_some_and(Tunnel::needs_copy_check)
    }

    /// Makes [`Self::finish_cancelling`] wait until the result is dropped.
    pub fn track_cancellation(&self) -> impl Sized + Send + use<> {
        self.0.tunnel.get().map(Tunnel::track_query)
    }

    /// Waits for abandoned queries to be cancelled, which cannot be done once the process has exited.
    pub async fn finish_cancelling(&self) {
        if let Some(tunnel) = self.0.tunnel.get()
            && timeout(CANCEL_TIMEOUT, tunnel.until_idle()).await.is_err()
        {
            tracing::warn!("queries are still running on the pool, and may continue after the node has stopped");
        }
    }

    /// Returns `true` while the store has only found servers that refuse writes.
    pub fn is_read_only(&self) -> bool {
        self.0.is_read_only()
    }

    /// Returns `true` if the store has had to replace its connections since `primary` was located, or has failed to.
    pub fn has_lost(&self, primary: &LocatedPrimary) -> bool {
        primary.generation != self.0.generation()
            || primary.failed_connects != self.0.failed_connects()
            || (primary.is_read_only && !self.0.is_read_only())
    }

    /// Completes when a standby has been promoted after this call.
    pub fn promotion(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut promotions = self.0.promotions();
        async move {
            if promotions.changed().await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// Makes the store keep looking for a promoted standby, as it does while it commits.
    pub fn record_use(&self) {
        self.0.record_commit();
    }
}
