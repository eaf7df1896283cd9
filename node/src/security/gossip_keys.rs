//! The node's gossip keyring, which is reloaded when its file changes.

use std::sync::Arc;

use outpost_identity::{keyring, secret::ClusterSecret};

use super::{
    error::TrustError,
    files::{ConfiguredFile, FileValue, Reloadable, warn_if_world_readable},
    gossip_crypto::{DatagramStats, Keyring},
};
use crate::config::{PlaintextGossip, TrustSettings};

/// A cheaply cloneable handle to the gossip encryption keys.
#[derive(Debug, Clone)]
pub(crate) struct GossipKeys {
    keys: Arc<FileValue<Keyring>>,
    pub(crate) plain: PlaintextGossip,
    pub(crate) datagrams: Arc<DatagramStats>,
}

impl GossipKeys {
    /// Loads the keyring from its file, or else derives it from the cluster secret. Returns `None` if neither is set.
    ///
    /// # Errors
    /// Returns an error if the file is unreadable or is not a valid keyring.
    pub(crate) fn load(settings: &TrustSettings, secret: Option<ClusterSecret>) -> Result<Option<Self>, TrustError> {
        let keys = match (&settings.gossip_keys, secret) {
            (Some(path), _) => {
                let files = vec![ConfiguredFile::new("trust.gossip_keys", path)];
                warn_if_world_readable(&files[0]);
                FileValue::load(files, |files, contents| {
                    let text = String::from_utf8_lossy(&contents[0]);
                    let keys = keyring::parse(&text).map_err(|error| files[0].invalid(error))?;
                    Ok(Keyring::new(&keys))
                })?
            }
            (None, Some(secret)) => FileValue::generated(move || Ok(Keyring::new(&secret.gossip_keys())), |_| false)?,
            (None, None) => return Ok(None),
        };
        Ok(Some(Self { keys: Arc::new(keys), plain: settings.plaintext_gossip, datagrams: Arc::default() }))
    }

    /// Returns the current keys.
    pub(crate) fn ring(&self) -> Arc<Keyring> {
        self.keys.current()
    }

    /// Returns the keyring file to watch for changes.
    pub(crate) fn watched_files(&self) -> Arc<dyn Reloadable> {
        Arc::clone(&self.keys) as Arc<dyn Reloadable>
    }
}
