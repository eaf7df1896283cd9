//! Keeps a token issuer's signing keys up to date, by fetching its JWK Set from a URL.
//!
//! The set is fetched at startup, periodically, and when a token names a key that we don't know (OpenID Connect Core
//! 1.0, section 10.1.1). Anyone can send such a token, so that happens at most once a minute.
//!
//! **Invariant:** a failed fetch never replaces valid keys. They stay in use and the error is reported.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use outpost_core::{config::JwtSettings, debug_fields};
use outpost_security::TrustError;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{
    http_get::{GetError, get},
    tokens::{JwtValidator, KeySetError},
};

/// Interval between fetches, which limits how long a key stays valid after the issuer has withdrawn it.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// Delay before a failed fetch is retried.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Minimum interval between two fetches that are caused by unknown keys.
const ON_DEMAND_INTERVAL: Duration = Duration::from_secs(60);
/// Time limit for a fetch, including discovery.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const STARTUP_ATTEMPTS: u32 = 3;
const STARTUP_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Error returned when the keys cannot be fetched.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("{url}: {error}")]
    Request { url: String, error: GetError },
    #[error("{url}: invalid OpenID Connect discovery document: {error}; set `auth.jwt.keys` to the URL of the JWK Set")]
    Discovery { url: String, error: serde_json::Error },
    #[error("the provider's issuer is `{0}`; set `auth.jwt.issuer` to exactly this value")]
    OtherIssuer(String),
    #[error("{url}: {error}")]
    KeySet { url: String, error: KeySetError },
    #[error("timed out after {FETCH_TIMEOUT:?}")]
    Timeout,
}

/// The fields that we need from an OpenID Provider's metadata (OpenID Connect Discovery 1.0, section 3).
#[derive(Deserialize)]
struct ProviderMetadata {
    issuer: String,
    jwks_uri: String,
}

/// The state of fetching on demand.
#[derive(Debug, Default)]
struct KeyDemand {
    requested_at: Option<Instant>,
    /// Whether calls are waiting for a fetch.
    is_pending: bool,
}

/// The signing keys of an issuer that publishes them over HTTP.
pub struct IssuerKeys {
    settings: JwtSettings,
    /// The validator for the current keys, or `None` until they have been fetched.
    validator: ArcSwapOption<JwtValidator>,
    /// The JWK Set that the validator was built from.
    key_set: Mutex<Bytes>,
    demand: watch::Sender<KeyDemand>,
    fault: Mutex<Option<String>>,
}

debug_fields!(IssuerKeys { validator });

impl IssuerKeys {
    pub(super) fn new(settings: JwtSettings) -> Self {
        Self {
            settings,
            validator: ArcSwapOption::empty(),
            key_set: Mutex::default(),
            demand: watch::Sender::default(),
            fault: Mutex::default(),
        }
    }

    pub(super) fn validator(&self) -> arc_swap::Guard<Option<Arc<JwtValidator>>> {
        self.validator.load()
    }

    /// Fetches the keys for the first time.
    ///
    /// # Errors
    /// Returns the last error if several attempts fail. A node without keys would reject every token, so it must not
    /// start and replace one that works.
    pub async fn load(&self) -> Result<(), TrustError> {
        for _ in 1..STARTUP_ATTEMPTS {
            if self.refresh().await.is_ok() {
                return Ok(());
            }
            sleep(STARTUP_RETRY_DELAY).await;
        }
        self.refresh().await
    }

    /// Fetches the keys periodically and on demand. Never returns.
    pub async fn keep_fresh(self: Arc<Self>) {
        let mut demand = self.demand.subscribe();
        loop {
            let delay = if self.fault().is_some() { RETRY_DELAY } else { REFRESH_INTERVAL };
            // Only a fetch that starts after a demand satisfies it, since an earlier one can predate the new key.
            let is_demanded = timeout(delay, demand.wait_for(|demand| demand.is_pending)).await.is_ok();
            self.set_fault(self.refresh().await.err().map(|error| error.to_string()));
            if is_demanded {
                self.demand.send_modify(|demand| demand.is_pending = false);
            }
        }
    }

    /// Starts a fetch if `token` was signed with an unknown key, and returns a future that completes once it has ended.
    ///
    /// Returns `None` if the key is known, or if it is too soon to fetch again. The future is cancel safe.
    pub(super) fn fetch_key_for(&self, token: &str) -> Option<impl Future<Output = ()> + Send + use<>> {
        if !self.validator().as_ref()?.lacks_key_for(token) {
            return None;
        }
        self.demand.send_if_modified(|demand| {
            if demand.requested_at.is_some_and(|time| time.elapsed() < ON_DEMAND_INTERVAL) {
                return false;
            }
            *demand = KeyDemand { requested_at: Some(Instant::now()), is_pending: true };
            true
        });
        let mut demand = self.demand.subscribe();
        if !demand.borrow().is_pending {
            return None;
        }
        Some(async move {
            // A periodic fetch may have to finish first. If the wait times out, the token is simply rejected.
            let _ = timeout(2 * FETCH_TIMEOUT, demand.wait_for(|demand| !demand.is_pending)).await;
        })
    }

    /// Returns the error from the last fetch, if it failed.
    pub(super) fn fault(&self) -> Option<String> {
        self.fault.lock().clone()
    }

    fn set_fault(&self, fault: Option<String>) {
        let mut current = self.fault.lock();
        if let Some(error) = &fault
            && *current != fault
        {
            tracing::error!(error, "failed to refresh the token signing keys; keeping the previous ones");
        }
        *current = fault;
    }

    async fn refresh(&self) -> Result<(), TrustError> {
        let result = timeout(FETCH_TIMEOUT, self.fetch()).await.unwrap_or(Err(FetchError::Timeout));
        result.map_err(|error| TrustError::IssuerKeys {
            issuer: self.settings.issuer.clone(),
            problem: error.to_string(),
        })
    }

    async fn fetch(&self) -> Result<(), FetchError> {
        let url = if self.settings.keys.is_empty() { self.discover().await? } else { self.settings.keys.clone() };
        let key_set = self.get(&url).await?;
        // Keep the validator if nothing has changed, because it caches the tokens that it has verified.
        if self.validator().is_some() && key_set == *self.key_set.lock() {
            return Ok(());
        }
        let validator =
            JwtValidator::new(&key_set, &self.settings).map_err(|error| FetchError::KeySet { url, error })?;
        tracing::info!(?validator, "fetched the token signing keys");
        self.install(validator, key_set);
        Ok(())
    }

    fn install(&self, validator: JwtValidator, key_set: Bytes) {
        self.validator.store(Some(Arc::new(validator)));
        *self.key_set.lock() = key_set;
    }

    /// Returns the URL of the issuer's JWK Set (OpenID Connect Discovery 1.0, section 4).
    async fn discover(&self) -> Result<String, FetchError> {
        let url = format!("{}/.well-known/openid-configuration", self.settings.issuer.trim_end_matches('/'));
        let document = self.get(&url).await?;
        let ProviderMetadata { issuer, jwks_uri } =
            serde_json::from_slice(&document).map_err(|error| FetchError::Discovery { url, error })?;
        if issuer != self.settings.issuer {
            return Err(FetchError::OtherIssuer(issuer));
        }
        Ok(jwks_uri)
    }

    async fn get(&self, url: &str) -> Result<Bytes, FetchError> {
        get(url, self.settings.allow_plaintext)
            .await
            .map_err(|error| FetchError::Request { url: url.to_owned(), error })
    }
}

#[cfg(test)]
mod tests;
