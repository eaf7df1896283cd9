//! Lets the application's connection pool follow the same primary as the store.

use std::{path::Path, sync::Arc, time::Duration};

use outpost_core::config::Secret;
use outpost_store::engine::StoreError;
use tokio::time::timeout;
use tokio_postgres::Client;

use crate::{primary::Primary, server::PgAddress, session::PgSession, tunnel::Tunnel};

/// Time after which an idle connection counts as dead, given that the same server has just responded on a new one.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle to the store's knowledge of the primary. Cheap to clone.
#[derive(Debug, Clone)]
pub struct PrimaryFollower(Arc<Primary>);

/// The server that was the primary when it was looked for.
#[derive(Debug)]
pub struct LocatedPrimary {
    /// Stays idle, and so shows whether the connections that are about as old still work.
    session: PgSession,
    /// Tells the server from one that has taken over its disk or its address, which leaves the timeline as it was.
    started_at: String,
    failed_connects: u64,
}

impl LocatedPrimary {
    /// Returns `true` if connections to this server may never get a response, now that `found` has been located.
    ///
    /// That is so if it has been replaced, or if a proxy or a firewall has forgotten them without closing them.
    pub async fn is_cut_off(&self, found: &Self) -> bool {
        if self.session.address != found.session.address || self.started_at != found.started_at {
            return true;
        }
        // An error is no silence, since the other connections get one too.
        let ping = self.session.run(2 * SILENCE_TIMEOUT, async |client| client.batch_execute("").await);
        let is_silent = timeout(SILENCE_TIMEOUT, ping).await.is_err();
        if is_silent {
            tracing::warn!("open connections to the database have stopped responding; replacing those of the pool");
        }
        is_silent
    }
}

impl PrimaryFollower {
    pub(crate) fn new(primary: &Arc<Primary>) -> Self {
        Self(Arc::clone(primary))
    }

    /// Finds the primary by connecting to it.
    pub async fn locate(&self) -> Result<LocatedPrimary, StoreError> {
        let limit = self.0.connect_timeout();
        let session = timeout(limit, self.0.connect()).await.map_err(|_| StoreError::timed_out(limit))??;
        let read_start = async |client: &Client| {
            client.query_typed_one("SELECT pg_postmaster_start_time()::text", &[]).await?.try_get(0)
        };
        let started_at = session.run(limit, read_start).await?;
        Ok(LocatedPrimary { session, started_at, failed_connects: self.0.failed_connects() })
    }

    /// Returns a URL for sqlx that has a single address, and the current contents of the password file.
    pub async fn url(&self, primary: &LocatedPrimary) -> Result<Secret, StoreError> {
        Ok(self.0.server().sqlx_url(&primary.session.address).await?)
    }

    /// Returns the directory and port of a Unix socket to connect to without TLS instead, if the URL would be less secure.
    pub async fn tunnel(&self, primary: &LocatedPrimary) -> Result<Option<(&Path, u16)>, StoreError> {
        let server = self.0.server();
        let address = &primary.session.address;
        let PgAddress::Tcp { port, .. } = *address else { return Ok(None) };
        if !server.is_stricter_than_sqlx() {
            return Ok(None);
        }
        let open = async || Tunnel::open(server.clone(), address.clone(), port, self.0.connect_timeout());
        match self.0.tunnel.get_or_try_init(open).await {
            Ok(tunnel) => Ok(Some(tunnel.lead_to(address))),
            Err(error) => Err(StoreError::Unavailable(format!("failed to open a local socket for the pool: {error}"))),
        }
    }

    /// Returns `true` while the store has only found servers that refuse writes.
    pub fn is_read_only(&self) -> bool {
        self.0.is_read_only()
    }

    /// Returns `true` if the store has had to replace its connections since `primary` was located, or has failed to.
    pub fn has_lost(&self, primary: &LocatedPrimary) -> bool {
        !self.0.is_current(&primary.session) || primary.failed_connects != self.0.failed_connects()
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
