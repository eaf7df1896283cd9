//! Reduces the number of peers that a node gossips with as the cluster grows.
//!
//! Every handshake carries a digest of all nodes, so its cost grows with the size of the cluster. chitchat always
//! starts three handshakes per round and has no setting to change that, so this module wraps its socket and drops some
//! of them. A single handshake per round still spreads an update in a logarithmic number of rounds (Demers et al.,
//! "Epidemic Algorithms for Replicated Database Maintenance", 1987), and the failure detector adapts to the lower rate.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};

use async_trait::async_trait;
use chitchat::{
    ChitchatEnvelope, ChitchatMessage,
    transport::{RecvOutcome, SendOutcome, Socket, Transport},
};
use parking_lot::Mutex;

/// Number of handshakes that chitchat starts with live nodes in each round.
const FULL_FANOUT: usize = 3;

/// Returns the number of handshakes to start per round.
fn fanout(live_nodes: usize) -> usize {
    match live_nodes {
        ..=16 => FULL_FANOUT,
        17..=32 => 2,
        _ => 1,
    }
}

/// Decides which handshakes are started. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct FanoutLimiter(Arc<Mutex<LimiterState>>);

#[derive(Debug, Default)]
struct LimiterState {
    live_nodes: usize,
    /// Position of the next handshake in its round.
    position: usize,
    /// Addresses whose next handshake must not be dropped.
    exempt: BTreeSet<SocketAddr>,
}

impl FanoutLimiter {
    pub(crate) fn set_live_nodes(&self, count: usize) {
        self.0.lock().live_nodes = count;
    }

    /// Lets the next handshake with `address` through, in addition to the regular ones.
    pub(crate) fn exempt(&self, address: SocketAddr) {
        self.0.lock().exempt.insert(address);
    }

    fn admit(&self, address: SocketAddr) -> bool {
        let mut state = self.0.lock();
        if state.exempt.remove(&address) {
            return true;
        }
        let position = state.position;
        state.position = (position + 1) % FULL_FANOUT;
        position < fanout(state.live_nodes)
    }
}

/// A gossip transport or socket whose handshakes are subject to a [`FanoutLimiter`].
pub(crate) struct LimitedTransport<T> {
    pub(crate) inner: T,
    pub(crate) limiter: FanoutLimiter,
}

#[async_trait]
impl Transport for LimitedTransport<Box<dyn Transport>> {
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(LimitedTransport { inner: self.inner.open(address).await?, limiter: self.limiter.clone() }))
    }
}

#[async_trait]
impl Socket for LimitedTransport<Box<dyn Socket>> {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.inner.local_addr()
    }

    async fn send(&mut self, to: SocketAddr, envelope: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        if matches!(envelope.message, ChitchatMessage::Syn { .. }) && !self.limiter.admit(to) {
            return Ok(SendOutcome { num_bytes_sent: 0 });
        }
        self.inner.send(to, envelope).await
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        self.inner.recv().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_cluster_starts_fewer_handshakes_but_keeps_urgent_ones() {
        let peer = SocketAddr::from(([10, 0, 0, 1], 7002));
        for (live_nodes, per_round) in [(3, 3), (20, 2), (100, 1)] {
            let limiter = FanoutLimiter::default();
            limiter.set_live_nodes(live_nodes);
            let mut admitted = 0;
            for _ in 0..10 * FULL_FANOUT {
                limiter.exempt(peer);
                assert!(limiter.admit(peer));
                admitted += usize::from(limiter.admit(peer));
            }
            assert_eq!(admitted, 10 * per_round, "{live_nodes} nodes");
        }
    }
}
