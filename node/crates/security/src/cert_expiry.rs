//! Limits the lifetime of a connection when its certificates expire, are rotated or are no longer trusted.

use std::{fmt, future::pending, sync::Arc, time::Duration};

use outpost_core::machine::clock;
use outpost_credentials::mutual::{self, Credentials};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use tokio_rustls::rustls::pki_types::CertificateDer;

use crate::{files::FileValue, tls::ClientListenerTls};

/// Maximum delay before renewing a connection after the local credentials change. The delay is randomized to avoid
/// reconnecting everything at once.
const MAX_RENEW_DELAY: Duration = Duration::from_secs(5);
/// Minimum delay before renewing a connection. A connection that is closed too soon would be treated as a connection
/// failure.
const MIN_RENEW_DELAY: Duration = Duration::from_secs(2);
/// Grace period for in-flight calls after a certificate expires or is no longer trusted.
const GRACE: Duration = Duration::from_secs(30);

/// An event in the lifetime of a TLS connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LifetimeEvent {
    /// The local credentials have changed, and the connection should be replaced with a new one.
    Renew,
    /// A certificate is no longer valid. The connection must stop accepting new calls, but in-flight calls can
    /// continue.
    Drain,
    /// The connection must be closed, aborting any remaining calls.
    Close,
}

/// The schedule of lifetime events for a connection. The default value never expires.
#[derive(Debug, Clone, Default)]
pub struct ConnectionLifetime {
    /// Deadline for each event, or `None` if the event is not scheduled or has already been reported.
    renew: Option<Instant>,
    drain: Option<Instant>,
    close: Option<Instant>,
    peer_trust: Option<PeerTrust>,
}

/// A reloadable source of trusted CAs.
trait TrustSource: fmt::Debug + Send + Sync {
    /// Returns `true` if the certificate chain is trusted at time `now` (relative to the Unix epoch).
    fn accepts_chain(&self, presented: &[CertificateDer<'_>], now: Duration) -> bool;
}

impl TrustSource for FileValue<Credentials> {
    fn accepts_chain(&self, presented: &[CertificateDer<'_>], now: Duration) -> bool {
        self.now().accepts_chain(presented, now)
    }
}

impl TrustSource for FileValue<ClientListenerTls> {
    fn accepts_chain(&self, presented: &[CertificateDer<'_>], now: Duration) -> bool {
        self.now().clients.as_ref().is_some_and(|clients| clients.accepts_chain(presented, now))
    }
}

/// The kind of peer on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PeerRole {
    /// Another node. The connection is replaced when the local credentials change.
    Node,
    /// An external client, which is responsible for renewing its own connections.
    Client,
    /// An operator. The connection is closed without a grace period as soon as the certificate is no longer trusted.
    Operator,
}

/// A peer's certificate chain, retained so that it can be verified again when the CAs change.
#[derive(Debug, Clone)]
struct PeerTrust {
    files: Arc<dyn TrustSource>,
    changes: watch::Receiver<()>,
    presented: Vec<CertificateDer<'static>>,
    role: PeerRole,
}

impl PeerTrust {
    fn new(
        files: Arc<dyn TrustSource>,
        changes: watch::Receiver<()>,
        presented: Option<&[CertificateDer<'_>]>,
        role: PeerRole,
    ) -> Option<Self> {
        let presented =
            presented.unwrap_or_default().iter().map(|certificate| certificate.clone().into_owned()).collect();
        Some(Self { files, changes, presented, role })
    }
}

impl ConnectionLifetime {
    /// Creates the lifetime for a client connection, which stops accepting calls once the certificate expires or is no
    /// longer trusted. `expires` is relative to the Unix epoch.
    pub(crate) fn client(
        config: &Arc<FileValue<ClientListenerTls>>,
        changes: watch::Receiver<()>,
        presented: &[CertificateDer<'_>],
        expires: Duration,
    ) -> Self {
        let peer_trust = PeerTrust::new(config.clone(), changes, Some(presented), PeerRole::Client);
        Self { drain: Some(instant(expires)), peer_trust, ..Self::default() }
    }

    /// Creates the lifetime for an operator connection, which is closed once the certificate expires or is no longer
    /// trusted.
    pub(crate) fn operator(
        credentials: &Arc<FileValue<Credentials>>,
        changes: watch::Receiver<()>,
        presented: Option<&[CertificateDer<'_>]>,
    ) -> Self {
        let peer_trust = PeerTrust::new(credentials.clone(), changes, presented, PeerRole::Operator);
        Self { close: mutual::expires(presented).map(instant), peer_trust, ..Self::default() }
    }

    /// Creates the lifetime for a node-to-node connection, which lasts until either certificate becomes invalid or the
    /// local credentials change.
    ///
    /// `handshake` is the set of credentials used for the handshake. It must have been loaded after subscribing to
    /// `changes`, or a reload could be missed.
    pub(crate) fn node(
        credentials: &Arc<FileValue<Credentials>>,
        changes: watch::Receiver<()>,
        handshake: &Credentials,
        presented: Option<&[CertificateDer<'_>]>,
    ) -> Self {
        let expires = mutual::expires(presented).map_or(handshake.expires, |theirs| theirs.min(handshake.expires));
        let drain = instant(expires);
        let peer_trust = PeerTrust::new(credentials.clone(), changes, presented, PeerRole::Node);
        Self { renew: None, drain: Some(drain), close: Some(drain + GRACE), peer_trust }
    }

    /// Waits for the next event. [`LifetimeEvent::Close`] is returned repeatedly, while the other events are only
    /// returned once.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn next_event(&mut self) -> LifetimeEvent {
        loop {
            let all = [
                (self.renew, LifetimeEvent::Renew),
                (self.drain, LifetimeEvent::Drain),
                (self.close, LifetimeEvent::Close),
            ];
            let next = all.into_iter().filter_map(|(at, event)| Some((at?, event))).min_by_key(|(at, _)| *at);
            let reached = async {
                let Some((at, event)) = next else { return pending().await };
                sleep_until(at).await;
                event
            };
            let replaced = async {
                let Some(peer_trust) = &mut self.peer_trust else { return pending().await };
                // Once the sender is gone, there can be no more reloads, and completing here would spin the loop.
                if peer_trust.changes.changed().await.is_err() {
                    pending().await
                }
            };
            tokio::select! {
                event = reached => {
                    match event {
                        LifetimeEvent::Renew => self.renew = None,
                        LifetimeEvent::Drain => {
                            // A connection that is draining no longer needs to be renewed.
                            self.renew = None;
                            self.drain = None;
                        }
                        LifetimeEvent::Close => {}
                    }
                    return event;
                }
                () = replaced => self.on_reload(),
            }
        }
    }

    /// Reschedules the events after this node's certificate or CAs have been reloaded.
    fn on_reload(&mut self) {
        let Some(peer_trust) = &self.peer_trust else { return };
        let deadline = Instant::now() + MIN_RENEW_DELAY + (MAX_RENEW_DELAY - MIN_RENEW_DELAY).mul_f64(rand::random());
        let now = Duration::from_millis(clock::wall().0);
        // `drain` is cleared once it has been reported, and is never set for operator connections.
        let is_draining = self.drain.is_none();
        if peer_trust.role == PeerRole::Client && is_draining {
            // The certificate is already invalid and the connection is draining. Let in-flight calls finish regardless
            // of the reload.
            return;
        }
        if !peer_trust.files.accepts_chain(&peer_trust.presented, now) {
            let close = if peer_trust.role == PeerRole::Operator { Instant::now() } else { deadline + GRACE };
            // Don't schedule the event again if it has already been reported.
            self.drain = (!is_draining).then(Instant::now);
            self.close = Some(self.close.map_or(close, |at| at.min(close)));
        } else if peer_trust.role == PeerRole::Node && !is_draining {
            self.renew = Some(self.renew.map_or(deadline, |at| at.min(deadline)));
        }
    }
}

/// Converts a time relative to the Unix epoch into an `Instant`. Times in the past are clamped to now.
fn instant(at: Duration) -> Instant {
    Instant::now() + at.saturating_sub(Duration::from_millis(clock::wall().0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unix_time(ahead: u64) -> Duration {
        Duration::from_millis(clock::wall().0) + Duration::from_secs(ahead)
    }

    /// Collects the events and their times in seconds, stopping after an hour without one.
    async fn collect_events(mut lifetime: ConnectionLifetime) -> Vec<(u64, LifetimeEvent)> {
        let started_at = Instant::now();
        let mut all = Vec::new();
        while all.last().is_none_or(|(_, event)| *event != LifetimeEvent::Close)
            && let Ok(event) = tokio::time::timeout(Duration::from_secs(3600), lifetime.next_event()).await
        {
            all.push(((started_at.elapsed() + Duration::from_millis(500)).as_secs(), event));
        }
        all
    }

    #[tokio::test(start_paused = true)]
    async fn expiry_events_fire_once_and_in_order() {
        assert_eq!(collect_events(ConnectionLifetime::default()).await, []);
        let drain = |at| ConnectionLifetime { drain: Some(instant(at)), ..ConnectionLifetime::default() };
        assert_eq!(collect_events(drain(unix_time(60))).await, [(60, LifetimeEvent::Drain)]);
        let at = Instant::now() + Duration::from_secs(10);
        let soon = at - Duration::from_secs(5);
        let all = ConnectionLifetime { renew: Some(soon), drain: Some(at), close: Some(at + GRACE), peer_trust: None };
        assert_eq!(
            collect_events(all).await,
            [(5, LifetimeEvent::Renew), (10, LifetimeEvent::Drain), (40, LifetimeEvent::Close)]
        );
        let close = ConnectionLifetime { close: Some(at), ..ConnectionLifetime::default() };
        assert_eq!(collect_events(close).await, [(0, LifetimeEvent::Close)], "past deadlines should fire immediately");
        assert_eq!(collect_events(drain(Duration::ZERO)).await, [(0, LifetimeEvent::Drain)]);
    }
}
