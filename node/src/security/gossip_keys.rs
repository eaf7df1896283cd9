//! The keys that encrypt gossip, loaded again when their file changes.

use std::sync::Arc;

use outpost_identity::keyring;

use super::{
    error::TrustError,
    files::{File, FileFollower, FileValue, warn_if_open},
    gossip_crypto::{Datagrams, Ring},
};
use crate::config::{PlaintextGossip, TrustSettings};

/// The keys that encrypt gossip. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct GossipKeys {
    keys: Arc<FileValue<Ring>>,
    pub(crate) plain: PlaintextGossip,
    pub(crate) datagrams: Arc<Datagrams>,
}

impl GossipKeys {
    /// Reads the keyring, if there is one.
    ///
    /// # Errors
    /// A file that is no keyring.
    pub(crate) fn load(settings: &TrustSettings) -> Result<Option<Self>, TrustError> {
        let Some(path) = &settings.gossip_keys else { return Ok(None) };
        let files = vec![File::new("trust.gossip_keys", path)];
        warn_if_open(&files[0]);
        let keys = FileValue::load(files, |files, contents| {
            let text = String::from_utf8_lossy(&contents[0]);
            let keys = keyring::parse(&text).map_err(|error| files[0].unusable(error))?;
            Ok(Ring::new(&keys))
        })?;
        Ok(Some(Self { keys: Arc::new(keys), plain: settings.plaintext_gossip, datagrams: Arc::default() }))
    }

    /// Returns the current keys.
    pub(crate) fn ring(&self) -> Arc<Ring> {
        self.keys.current()
    }

    /// Returns the keyring's file, to be followed.
    pub(crate) fn follows(&self) -> Arc<dyn FileFollower> {
        Arc::clone(&self.keys) as Arc<dyn FileFollower>
    }
}
