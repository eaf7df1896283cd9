//! The node's gossip keys, which are derived from the cluster secret.

use std::sync::Arc;

use outpost_credentials::gossip::GossipKey;

use crate::gossip_crypto::{Ciphers, DatagramStats};

/// A cheaply cloneable handle to the gossip encryption keys.
#[derive(Debug, Clone)]
pub struct GossipKeys {
    pub ciphers: Arc<Ciphers>,
    pub datagrams: Arc<DatagramStats>,
}

impl GossipKeys {
    /// The first key encrypts, and all of them decrypt.
    pub fn new(keys: &[GossipKey]) -> Self {
        Self { ciphers: Arc::new(Ciphers::new(keys)), datagrams: Arc::default() }
    }
}
