//! The keys that encrypt gossip, loaded again when their file changes.

use std::{fmt, sync::Arc};

use outpost_identity::keyring::{self, GossipKey};

use super::{
    error::TrustError,
    files::{File, FileValue, Follows, warn_if_open},
    gossip_crypto::{Datagrams, Ring},
};
use crate::config::{PlainGossip, TrustSettings};

/// The keys that encrypt gossip. Cheap to clone.
#[derive(Clone)]
pub(crate) struct GossipKeys {
    keys: Arc<FileValue<Keys>>,
    pub(crate) plain: PlainGossip,
    pub(crate) datagrams: Arc<Datagrams>,
}

/// The keys of a file, and the ciphers made of them.
struct Keys {
    keys: Vec<GossipKey>,
    ring: Arc<Ring>,
}

impl fmt::Debug for GossipKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GossipKeys").field("keys", &self.keys.current().keys).field("plain", &self.plain).finish()
    }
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
            let keys = keyring::parse(&text).map_err(|error| files[0].unusable(error.to_string()))?;
            let ring = Arc::new(Ring::new(&keys));
            Ok(Keys { keys, ring })
        })?;
        let plain = settings.plain_gossip;
        let datagrams = Arc::default();
        Ok(Some(Self { keys: Arc::new(keys), plain, datagrams }))
    }

    /// Returns the current keys.
    pub(crate) fn ring(&self) -> Arc<Ring> {
        Arc::clone(&self.keys.current().ring)
    }

    /// Returns the keyring's file, to be followed.
    pub(crate) fn follows(&self) -> Arc<dyn Follows> {
        Arc::clone(&self.keys) as Arc<dyn Follows>
    }
}
