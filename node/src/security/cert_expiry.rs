//! The lifetime of a connection. The certificates on it may expire, be replaced, or be trusted no more.

use std::{fmt, future::pending, sync::Arc, time::Duration};

use outpost_identity::mutual::{self, Credentials};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::{files::FileValue, tls::ClientListenerTls};
use crate::machine::clock;

/// The longest wait before a connection is renewed after a change of this end's files. Waits are random, so that not all
/// connections are made at once.
const SPREAD: Duration = Duration::from_secs(5);
/// The shortest wait before a connection is renewed. A connection that ends earlier would count as one that does not work.
const FIRST: Duration = Duration::from_secs(2);
/// The time that open calls have to finish after a certificate has expired, or is trusted no more.
const GRACE: Duration = Duration::from_secs(30);

/// The events in the life of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LifetimeEvent {
    /// This end's certificate, or another of its files, has changed: another connection should replace this one.
    Renew,
    /// A certificate is no longer valid: the connection takes no more calls. Open calls continue.
    NoMore,
    /// The connection ends, and so do its calls.
    Over,
}

/// The events that are ahead of a connection. The default has none, and lasts for ever.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConnectionLifetime {
    /// The times of the events. An event that was reported has none.
    renew: Option<Instant>,
    no_more: Option<Instant>,
    over: Option<Instant>,
    between: Option<PeerTrust>,
}

/// The files that say which certificates are trusted now.
trait TrustSource: fmt::Debug + Send + Sync {
    /// Returns whether a chain of certificates is trusted at `now`, a time since 1970.
    fn believes(&self, shown: &[CertificateDer<'_>], now: Duration) -> bool;
}

impl TrustSource for FileValue<Credentials> {
    fn believes(&self, shown: &[CertificateDer<'_>], now: Duration) -> bool {
        self.now().believes(shown, now)
    }
}

impl TrustSource for FileValue<ClientListenerTls> {
    fn believes(&self, shown: &[CertificateDer<'_>], now: Duration) -> bool {
        self.now().clients.as_ref().is_some_and(|clients| clients.believes(shown, now))
    }
}

/// The role of the other end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PeerRole {
    /// A node. Another connection replaces this one when this end's files change.
    Node,
    /// A client, which renews its connections itself.
    Client,
    /// An operator. The connection ends at once when the certificate is trusted no more, whatever calls are open.
    Operator,
}

/// The certificates that the other end has shown, and the files that decide whether they are trusted.
#[derive(Debug, Clone)]
struct PeerTrust {
    files: Arc<dyn TrustSource>,
    changes: watch::Receiver<()>,
    shown: Vec<CertificateDer<'static>>,
    other: PeerRole,
}

impl PeerTrust {
    fn new(
        files: Arc<dyn TrustSource>,
        changes: watch::Receiver<()>,
        shown: Option<&[CertificateDer<'_>]>,
        other: PeerRole,
    ) -> Option<Self> {
        let shown = shown.unwrap_or_default().iter().map(|certificate| certificate.clone().into_owned()).collect();
        Some(Self { files, changes, shown, other })
    }
}

impl ConnectionLifetime {
    /// Returns the life of a client's connection. It takes no more calls once the certificate `expires` (since 1970), or is
    /// trusted no more.
    pub(crate) fn client(
        config: &Arc<FileValue<ClientListenerTls>>,
        changes: watch::Receiver<()>,
        shown: &[CertificateDer<'_>],
        expires: Duration,
    ) -> Self {
        let between = PeerTrust::new(config.clone(), changes, Some(shown), PeerRole::Client);
        Self { no_more: Some(instant(expires)), between, ..Self::default() }
    }

    /// Returns the life of an operator's connection. It ends once the certificate has expired, or is trusted no more.
    pub(crate) fn shown(
        credentials: &Arc<FileValue<Credentials>>,
        changes: watch::Receiver<()>,
        shown: Option<&[CertificateDer<'_>]>,
    ) -> Self {
        let between = PeerTrust::new(credentials.clone(), changes, shown, PeerRole::Operator);
        Self { over: mutual::expires(shown).map(instant), between, ..Self::default() }
    }

    /// Returns the life of a connection between nodes. It lasts while the certificates of both ends are valid, and until
    /// this end's files change. `now` are the credentials that this end has shown, read after `changes` was created.
    pub(crate) fn between(
        credentials: &Arc<FileValue<Credentials>>,
        changes: watch::Receiver<()>,
        now: &Credentials,
        shown: Option<&[CertificateDer<'_>]>,
    ) -> Self {
        let expires = mutual::expires(shown).map_or(now.expires, |theirs| theirs.min(now.expires));
        let no_more = instant(expires);
        let between = PeerTrust::new(credentials.clone(), changes, shown, PeerRole::Node);
        Self { renew: None, no_more: Some(no_more), over: Some(no_more + GRACE), between }
    }

    /// Waits for the next event. Each event is reported once, but [`LifetimeEvent::Over`] again and again.
    ///
    /// # Cancel safety
    /// Safe: no event is lost.
    pub(crate) async fn passes(&mut self) -> LifetimeEvent {
        loop {
            let all = [
                (self.renew, LifetimeEvent::Renew),
                (self.no_more, LifetimeEvent::NoMore),
                (self.over, LifetimeEvent::Over),
            ];
            let next = all.into_iter().filter_map(|(at, passes)| Some((at?, passes))).min_by_key(|(at, _)| *at);
            let reached = async {
                let Some((at, passes)) = next else { return pending().await };
                sleep_until(at).await;
                passes
            };
            let replaced = async {
                let Some(between) = &mut self.between else { return pending().await };
                if between.changes.changed().await.is_err() {
                    pending().await
                }
            };
            tokio::select! {
                passes = reached => {
                    match passes {
                        LifetimeEvent::Renew => self.renew = None,
                        LifetimeEvent::NoMore => {
                            self.renew = None;
                            self.no_more = None;
                        }
                        LifetimeEvent::Over => {}
                    }
                    return passes;
                }
                () = replaced => self.look(),
            }
        }
    }

    /// Handles a change of this node's certificate, or of the certificates that it trusts.
    fn look(&mut self) {
        let Some(between) = &self.between else { return };
        let by = Instant::now() + FIRST + (SPREAD - FIRST).mul_f64(rand::random());
        let now = Duration::from_millis(clock::wall().0);
        let told = self.no_more.is_none();
        if between.other == PeerRole::Client && told {
            // The certificate has expired. Calls that began before may finish, whatever changes here.
            return;
        }
        if !between.files.believes(&between.shown, now) {
            let over = if between.other == PeerRole::Operator { Instant::now() } else { by + GRACE };
            // This event is reported only once.
            self.no_more = (!told).then(Instant::now);
            self.over = Some(self.over.map_or(over, |at| at.min(over)));
        } else if between.other == PeerRole::Node && !told {
            self.renew = Some(self.renew.map_or(by, |at| at.min(by)));
        }
    }
}

/// Converts a time since 1970 to an `Instant`. A time in the past becomes now.
fn instant(at: Duration) -> Instant {
    Instant::now() + at.saturating_sub(Duration::from_millis(clock::wall().0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn since_1970(ahead: u64) -> Duration {
        Duration::from_millis(clock::wall().0) + Duration::from_secs(ahead)
    }

    /// Returns the events, and the seconds after which each came. An hour without an event ends the list.
    async fn passing(mut until: ConnectionLifetime) -> Vec<(u64, LifetimeEvent)> {
        let began = Instant::now();
        let mut all = Vec::new();
        while all.last().is_none_or(|(_, passes)| *passes != LifetimeEvent::Over)
            && let Ok(passes) = tokio::time::timeout(Duration::from_secs(3600), until.passes()).await
        {
            all.push(((began.elapsed() + Duration::from_millis(500)).as_secs(), passes));
        }
        all
    }

    #[tokio::test(start_paused = true)]
    async fn expiry_events_come_once_and_in_order() {
        assert_eq!(passing(ConnectionLifetime::default()).await, []);
        let no_more = |at| ConnectionLifetime { no_more: Some(instant(at)), ..ConnectionLifetime::default() };
        assert_eq!(passing(no_more(since_1970(60))).await, [(60, LifetimeEvent::NoMore)]);
        let at = Instant::now() + Duration::from_secs(10);
        let soon = at - Duration::from_secs(5);
        let all = ConnectionLifetime { renew: Some(soon), no_more: Some(at), over: Some(at + GRACE), between: None };
        assert_eq!(
            passing(all).await,
            [(5, LifetimeEvent::Renew), (10, LifetimeEvent::NoMore), (40, LifetimeEvent::Over)]
        );
        let over = ConnectionLifetime { over: Some(at), ..ConnectionLifetime::default() };
        assert_eq!(passing(over).await, [(0, LifetimeEvent::Over)], "what has passed is now");
        assert_eq!(passing(no_more(Duration::ZERO)).await, [(0, LifetimeEvent::NoMore)]);
    }
}
