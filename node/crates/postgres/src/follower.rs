//! Lets the application's connection pool follow the same primary as the store.

use std::sync::Arc;

use outpost_core::config::Secret;
use outpost_store::engine::StoreError;
use tokio::time::timeout;

use crate::{primary::Primary, server::PgAddress};

/// A handle to the store's knowledge of the primary. Cheap to clone.
#[derive(Debug, Clone)]
pub struct PrimaryFollower(Arc<Primary>);

/// The server that was the primary when it was looked for.
#[derive(Debug)]
pub struct LocatedPrimary {
    address: PgAddress,
    generation: u64,
}

impl PrimaryFollower {
    pub(crate) fn new(primary: &Arc<Primary>) -> Self {
        Self(Arc::clone(primary))
    }

    /// Finds the primary by connecting to it.
    pub async fn locate(&self) -> Result<LocatedPrimary, StoreError> {
        let limit = self.0.connect_timeout();
        let session = timeout(limit, self.0.connect()).await.map_err(|_| StoreError::timed_out(limit))??;
        Ok(LocatedPrimary { address: session.address.clone(), generation: session.generation })
    }

    /// Returns a URL for sqlx that has a single address, and the current contents of the password file.
    pub async fn url(&self, primary: &LocatedPrimary) -> Result<Secret, StoreError> {
        Ok(self.0.server().sqlx_url(&primary.address).await?)
    }

    /// Returns `true` if the store has had to replace its connections since `primary` was located.
    pub fn has_lost(&self, primary: &LocatedPrimary) -> bool {
        self.0.generation() != primary.generation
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
