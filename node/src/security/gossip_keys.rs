//! The node's gossip keys, which are derived from the cluster secret.

use std::sync::Arc;

use outpost_identity::gossip::GossipKey;

use super::gossip_crypto::{Ciphers, DatagramStats};

/// A cheaply cloneable handle to the gossip encryption keys.
#[derive(Debug, Clone)]
pub(crate) struct GossipKeys {
    pub(crate) ciphers: Arc<Ciphers>,
    pub(crate) datagrams: Arc<DatagramStats>,
}

impl GossipKeys {
    /// The first key encrypts, and all of them decrypt.
    pub(crate) fn new(keys: &[GossipKey]) -> Self {
        Self { ciphers: Arc::new(Ciphers::new(keys)), datagrams: Arc::default() }
    }
}
