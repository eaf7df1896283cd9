//! Authenticated encryption for gossip. This module converts between messages and datagrams, and performs no I/O.
//!
//! ```text
//! datagram   "OPg1" ‖ key ID 4 ‖ nonce 24 ‖ encrypted: header 70 ‖ message fragment ‖ tag 16
//! header     boot ID 8 ‖ counter 8 ‖ seconds 8 ‖ message 8 ‖ index 1 ‖ count 1 ‖ from, to: address 16, port 2 each
//! ```
//!
//! The cipher is XChaCha20-Poly1305 (draft-irtf-cfrg-xchacha-03). Its nonces are long enough to be chosen at random, so
//! an entire cluster can share one key indefinitely.
//!
//! The cluster name and destination address are authenticated, which prevents a datagram from being redirected to
//! another node or cluster. Fragments are encrypted individually, so an attacker without a key cannot make a node
//! buffer them.
//!
//! Each node picks a random boot ID at startup. Receivers keep a sliding anti-replay window per boot ID (as in RFC
//! 4303, section 3.4.3), and only accept a new boot ID if the datagram has a recent timestamp.
//!
//! **Invariant:** [`GossipDecryptor::open`] only returns messages that were encrypted with one of the node's keys and
//! addressed to this node in this cluster. Each message is returned at most once per process lifetime.

use std::{
    collections::{HashMap, hash_map::Entry},
    fmt,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use bytes::Buf as _;
use chacha20poly1305::{
    KeyInit as _, XChaCha20Poly1305, XNonce,
    aead::{Aead as _, Payload},
};
use indexmap::IndexMap;
use outpost_core::debug_fields;
use outpost_credentials::gossip::{GossipKey, KeyId};
use parking_lot::Mutex;
use tokio::time::Instant;

const MAGIC: [u8; 4] = *b"OPg1";
const NONCE_LEN: usize = 24;
/// Length of the unencrypted prefix, which consists of the magic bytes, the key ID and the nonce.
const PREFIX_LEN: usize = 4 + 4 + NONCE_LEN;
/// Length of an encoded [`DatagramHeader`].
const HEADER_LEN: usize = 70;
const TAG_LEN: usize = 16;
/// Maximum datagram size, in bytes. This is small enough to avoid IP fragmentation.
const MAX_SIZE: usize = 1200;
/// Maximum number of message bytes per datagram.
const MAX_FRAGMENT_SIZE: usize = MAX_SIZE - PREFIX_LEN - HEADER_LEN - TAG_LEN;
/// Maximum number of fragments per message. Chitchat messages are at most 65,507 bytes.
const MAX_FRAGMENTS: usize = 64;
/// Size of the anti-replay window, which limits how far out of order a datagram can arrive.
const WINDOW: u64 = 1024;
/// Maximum allowed clock skew between nodes, in seconds.
const MAX_SKEW_SECS: u64 = 60;
/// Maximum number of boot IDs to track.
const MAX_BOOTS: usize = 4096;
/// How long to track an inactive boot ID, in seconds. The ID must be remembered until its datagrams are too old to pass
/// the timestamp check. Otherwise, they could be replayed.
const SENDER_TTL_SECS: u64 = 2 * MAX_SKEW_SECS + 30;
/// How long to wait for the remaining fragments of a message, in seconds.
const REASSEMBLY_TIMEOUT_SECS: u64 = 2;
/// Maximum memory used by partially received messages, in bytes.
const MAX_REASSEMBLY_BYTES: usize = 1 << 20;
/// Bookkeeping overhead per fragment, in bytes.
const SLOT_SIZE: usize = size_of::<Option<Vec<u8>>>();
/// Maximum number of partially received messages per boot ID.
const MAX_PARTIAL: usize = 64;

/// Ciphers for the gossip keys. The first is used for encryption, and any of them can be used for decryption.
pub struct Ciphers(Vec<(KeyId, XChaCha20Poly1305)>);

impl Ciphers {
    pub fn new(keys: &[GossipKey]) -> Self {
        Self(keys.iter().map(|key| (key.id(), XChaCha20Poly1305::new(key.bytes().into()))).collect())
    }

    pub fn ids(&self) -> impl Iterator<Item = KeyId> + '_ {
        self.0.iter().map(|(id, _)| *id)
    }
}

impl fmt::Debug for Ciphers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.ids()).finish()
    }
}

/// The encrypted header of a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct DatagramHeader {
    boot: [u8; 8],
    counter: u64,
    /// The sender's wall clock time, in seconds since the Unix epoch.
    seconds: u64,
    message: u64,
    fragment: u8,
    fragments: u8,
    /// The address that replies should be sent to.
    from: SocketAddr,
    to: SocketAddr,
}

fn to_ipv6(address: IpAddr) -> Ipv6Addr {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    }
}

impl DatagramHeader {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.boot);
        for number in [self.counter, self.seconds, self.message] {
            out.extend(number.to_be_bytes());
        }
        out.extend([self.fragment, self.fragments]);
        for address in [self.from, self.to] {
            out.extend(to_ipv6(address.ip()).octets());
            out.extend(address.port().to_be_bytes());
        }
    }

    /// Parses a header, returning it along with the remaining bytes.
    fn read(decrypted: &[u8]) -> Option<(Self, &[u8])> {
        let (mut head, fragment) = decrypted.split_at_checked(HEADER_LEN)?;
        // Fields are listed in wire order and add up to `HEADER_LEN` bytes, so the getters cannot panic.
        let head = Self {
            boot: head.get_u64().to_be_bytes(),
            counter: head.get_u64(),
            seconds: head.get_u64(),
            message: head.get_u64(),
            fragment: head.get_u8(),
            fragments: head.get_u8(),
            from: SocketAddr::new(Ipv6Addr::from(head.get_u128()).to_canonical(), head.get_u16()),
            to: SocketAddr::new(Ipv6Addr::from(head.get_u128()).to_canonical(), head.get_u16()),
        };
        (head.fragment < head.fragments && usize::from(head.fragments) <= MAX_FRAGMENTS).then_some((head, fragment))
    }
}

/// Encrypts and fragments outgoing gossip messages.
#[derive(Debug)]
pub struct GossipEncryptor {
    cluster: String,
    /// This node's reply address.
    own: SocketAddr,
    boot: [u8; 8],
    counter: u64,
    message: u64,
}

/// Error returned when a message exceeds the maximum number of fragments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("gossip message of {0} bytes is too large to encrypt")]
pub struct OversizedMessage(usize);

impl GossipEncryptor {
    /// Creates a new encryptor. `boot` must be chosen at random each time the node starts.
    pub fn new(cluster: &str, own: SocketAddr, boot: [u8; 8]) -> Self {
        Self { cluster: cluster.to_owned(), own, boot, counter: 0, message: 0 }
    }

    /// Encrypts a message into one or more datagrams.
    ///
    /// `seconds` is the current Unix time. `nonce` must return a fresh random value on every call.
    ///
    /// # Errors
    /// Returns an error if the message is too large.
    pub fn seal(
        &mut self,
        ciphers: &Ciphers,
        message: &[u8],
        to: SocketAddr,
        seconds: u64,
        mut nonce: impl FnMut() -> [u8; NONCE_LEN],
    ) -> Result<Vec<Vec<u8>>, OversizedMessage> {
        let too_long = OversizedMessage(message.len());
        // An empty message still takes one datagram.
        let fragments = u8::try_from(message.len().div_ceil(MAX_FRAGMENT_SIZE).max(1)).ok();
        let fragments = fragments.filter(|fragments| usize::from(*fragments) <= MAX_FRAGMENTS).ok_or(too_long)?;
        let (id, cipher) = &ciphers.0[0];
        self.message += 1;
        let mut datagrams = Vec::with_capacity(fragments.into());
        for fragment in 0..fragments {
            self.counter += 1;
            let head = DatagramHeader {
                boot: self.boot,
                counter: self.counter,
                seconds,
                message: self.message,
                fragment,
                fragments,
                from: self.own,
                to,
            };
            let begin = usize::from(fragment) * MAX_FRAGMENT_SIZE;
            let content = &message[begin..message.len().min(begin + MAX_FRAGMENT_SIZE)];
            let mut clear = Vec::with_capacity(HEADER_LEN + content.len());
            head.write(&mut clear);
            clear.extend_from_slice(content);
            let nonce = nonce();
            let payload = Payload { msg: &clear, aad: &associated(*id, &self.cluster) };
            let encrypted = cipher.encrypt(&XNonce::from(nonce), payload).map_err(|_| too_long)?;
            datagrams.push([&MAGIC[..], &id.0, &nonce, &encrypted].concat());
        }
        Ok(datagrams)
    }
}

/// Returns the associated data, which binds a datagram to its key ID and cluster.
fn associated(id: KeyId, cluster: &str) -> Vec<u8> {
    [&MAGIC[..], &id.0, cluster.as_bytes()].concat()
}

/// The reason an incoming datagram was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DropReason {
    /// The datagram is plaintext gossip or unrelated traffic.
    Unencrypted,
    /// The datagram was encrypted with a key that this node does not have.
    UnknownKey,
    /// Authentication failed because the datagram was tampered with or belongs to a different cluster.
    AuthFailed,
    /// The datagram is a duplicate, or is too old for the anti-replay window.
    Replayed,
    /// The datagram has an unknown boot ID and a timestamp outside the allowed clock skew.
    StaleTimestamp,
    /// The datagram was addressed to a different node.
    WrongRecipient,
    /// The limit on tracked senders or buffered fragments was reached.
    OverCapacity,
    /// The datagram was decrypted successfully, but is not a valid chitchat message.
    Malformed,
}

impl DropReason {
    /// Returns a human-readable description for log messages.
    pub fn description(self) -> &'static str {
        match self {
            Self::Unencrypted => "not encrypted",
            Self::UnknownKey => "encrypted with an unknown key",
            Self::AuthFailed => "authentication failed",
            Self::Replayed => "replayed",
            Self::StaleTimestamp => "stale timestamp (replayed datagram or clock skew)",
            Self::WrongRecipient => "wrong recipient (reflected datagram or incorrect `cluster.advertise`)",
            Self::OverCapacity => "too many senders or incomplete messages",
            Self::Malformed => "malformed gossip message",
        }
    }
}

/// Counters for sent, received and dropped gossip datagrams.
#[derive(Debug, Default)]
pub struct DatagramStats {
    pub sent: AtomicU64,
    pub received: AtomicU64,
    /// Number of dropped datagrams, by reason.
    dropped: [AtomicU64; Self::REASONS.len()],
    clock: Mutex<Option<(Instant, ClockSkew)>>,
}

/// A clock difference between this node and a peer that is too large for gossip to work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockSkew {
    /// Address of the other node.
    node: SocketAddr,
    /// Offset of the other node's clock from ours, in seconds. Positive if its clock is ahead.
    ahead: i64,
}

impl fmt::Display for ClockSkew {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, ahead } = self;
        let by = humantime::format_duration(Duration::from_secs(ahead.unsigned_abs()));
        let direction = if *ahead > 0 { "ahead of" } else { "behind" };
        write!(
            f,
            "clock on the node at {node} is {by} {direction} this node's clock, which exceeds the maximum skew of \
             {MAX_SKEW_SECS}s for gossip; synchronize the clocks, for example with NTP"
        )
    }
}

impl DatagramStats {
    /// All drop reasons and their metric label values.
    pub const REASONS: [(DropReason, &str); 8] = [
        (DropReason::Unencrypted, "unencrypted"),
        (DropReason::UnknownKey, "unknown_key"),
        (DropReason::AuthFailed, "auth_failed"),
        (DropReason::Replayed, "replayed"),
        (DropReason::StaleTimestamp, "stale_timestamp"),
        (DropReason::WrongRecipient, "wrong_recipient"),
        (DropReason::OverCapacity, "over_capacity"),
        (DropReason::Malformed, "malformed"),
    ];

    pub fn count_dropped(&self, reason: DropReason) {
        self.dropped[reason as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Records excessive clock skew with another node.
    pub fn record_clock_skew(&self, difference: ClockSkew) {
        *self.clock.lock() = Some((Instant::now(), difference));
    }

    /// Returns the most recent clock skew, if any was recorded within the last minute.
    pub fn clock_difference(&self) -> Option<ClockSkew> {
        let recent = self.clock.lock().filter(|(seen, _)| seen.elapsed() < Duration::from_secs(60));
        recent.map(|(_, difference)| difference)
    }

    pub fn dropped(&self, reason: DropReason) -> u64 {
        self.dropped[reason as usize].load(Ordering::Relaxed)
    }
}

/// Anti-replay and reassembly state for one boot ID.
struct SenderState {
    /// Highest counter received so far. Bit `n` of `seen` is set if counter `highest - n` has been received.
    highest: u64,
    seen: [u64; (WINDOW / 64) as usize],
    /// Unix time at which this entry's time to live ([`SENDER_TTL_SECS`]) starts.
    last: u64,
    partial: IndexMap<u64, PartialMessage>,
}

struct PartialMessage {
    since: u64,
    bytes: usize,
    fragments: Vec<Option<Vec<u8>>>,
}

impl SenderState {
    fn new(last: u64) -> Self {
        Self { highest: 0, seen: [0; (WINDOW / 64) as usize], last, partial: IndexMap::new() }
    }

    /// Marks a counter as seen. Returns `false` if it is a duplicate or falls outside the window.
    fn admit(&mut self, counter: u64) -> bool {
        if counter > self.highest {
            self.shift(counter - self.highest);
            self.highest = counter;
            self.seen[0] |= 1;
            return true;
        }
        let back = self.highest - counter;
        // Counters start at 1, so 0 is never valid.
        if counter == 0 || back >= WINDOW {
            return false;
        }
        let word = (back / 64) as usize;
        let bit = 1 << (back % 64);
        let is_new = self.seen[word] & bit == 0;
        self.seen[word] |= bit;
        is_new
    }

    /// Shifts the multi-word `seen` bitmap left by `by` bits.
    fn shift(&mut self, by: u64) {
        let words = usize::try_from(by / 64).unwrap_or(usize::MAX);
        let bits = (by % 64) as u32;
        for at in (0..self.seen.len()).rev() {
            let low = if bits == 0 { 0 } else { self.word_before(at, words.saturating_add(1)) >> (64 - bits) };
            self.seen[at] = self.word_before(at, words) << bits | low;
        }
    }

    /// Returns the bitmap word at index `at - distance`, or 0 if that is out of range.
    fn word_before(&self, at: usize, distance: usize) -> u64 {
        at.checked_sub(distance).map_or(0, |at| self.seen[at])
    }
}

/// A decrypted message and its sender's reply address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlainMessage {
    pub from: SocketAddr,
    pub message: Vec<u8>,
}

/// Decrypts and reassembles incoming gossip messages.
pub struct GossipDecryptor {
    cluster: String,
    /// This node's advertised address, which incoming datagrams must be addressed to.
    own: SocketAddr,
    boots: HashMap<[u8; 8], SenderState>,
    /// Memory used by partially received messages, in bytes.
    waiting: usize,
    /// Unix time of the last call to [`evict_expired`](Self::evict_expired).
    swept: u64,
    /// The clock skew that caused the last datagram to be dropped, if any.
    pub clock: Option<ClockSkew>,
}

debug_fields!(GossipDecryptor { waiting });

impl GossipDecryptor {
    pub fn new(cluster: &str, own: SocketAddr) -> Self {
        Self { cluster: cluster.to_owned(), own, boots: HashMap::new(), waiting: 0, swept: 0, clock: None }
    }

    /// Decrypts a datagram, returning the full message if this was its last missing fragment. `now` is the current Unix
    /// time.
    ///
    /// # Errors
    /// Returns a [`DropReason`] if the datagram must be dropped.
    pub fn open(&mut self, ciphers: &Ciphers, datagram: &[u8], now: u64) -> Result<Option<PlainMessage>, DropReason> {
        if datagram.len() > MAX_SIZE {
            return Err(DropReason::Unencrypted);
        }
        let rest = datagram.strip_prefix(&MAGIC).ok_or(DropReason::Unencrypted)?;
        let (id, rest) = rest.split_first_chunk::<4>().ok_or(DropReason::Unencrypted)?;
        let (nonce, encrypted) = rest.split_first_chunk::<NONCE_LEN>().ok_or(DropReason::Unencrypted)?;
        let id = KeyId(*id);
        let (_, cipher) = ciphers.0.iter().find(|(known, _)| *known == id).ok_or(DropReason::UnknownKey)?;
        let payload = Payload { msg: encrypted, aad: &associated(id, &self.cluster) };
        let decrypted = cipher.decrypt(&XNonce::from(*nonce), payload).map_err(|_| DropReason::AuthFailed)?;
        let (head, fragment) = DatagramHeader::read(&decrypted).ok_or(DropReason::AuthFailed)?;
        if head.to != SocketAddr::new(self.own.ip().to_canonical(), self.own.port()) {
            return Err(DropReason::WrongRecipient);
        }
        // The datagram is authentic at this point, so only a sender with a key can make us allocate state.
        self.evict_expired(now);
        let full = self.boots.len() >= MAX_BOOTS;
        let boot = match self.boots.entry(head.boot) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(_) if head.seconds.abs_diff(now) > MAX_SKEW_SECS => {
                let ahead = i64::try_from(i128::from(head.seconds) - i128::from(now)).unwrap_or(i64::MAX);
                self.clock = Some(ClockSkew { node: head.from, ahead });
                return Err(DropReason::StaleTimestamp);
            }
            Entry::Vacant(_) if full => return Err(DropReason::OverCapacity),
            Entry::Vacant(new) => new.insert(SenderState::new(now)),
        };
        if !boot.admit(head.counter) {
            return Err(DropReason::Replayed);
        }
        // The sender's clock may be ahead of ours. Keep tracking the boot ID for as long as this datagram would pass
        // the timestamp check.
        boot.last = boot.last.max(now).max(head.seconds.min(now + MAX_SKEW_SECS));
        if head.fragments == 1 {
            return Ok(Some(PlainMessage { from: head.from, message: fragment.to_vec() }));
        }
        let is_new = !boot.partial.contains_key(&head.message);
        let more = fragment.len() + if is_new { usize::from(head.fragments) * SLOT_SIZE } else { 0 };
        if self.waiting + more > MAX_REASSEMBLY_BYTES || (boot.partial.len() >= MAX_PARTIAL && is_new) {
            return Err(DropReason::OverCapacity);
        }
        let fragments = usize::from(head.fragments);
        let partial = boot.partial.entry(head.message).or_insert_with(|| PartialMessage {
            since: now,
            bytes: fragments * SLOT_SIZE,
            fragments: vec![None; fragments],
        });
        let slot = partial.fragments.get_mut(usize::from(head.fragment)).filter(|slot| slot.is_none());
        // The sender either repeated a fragment or changed the fragment count.
        let Some(slot) = slot else { return Err(DropReason::AuthFailed) };
        *slot = Some(fragment.to_vec());
        partial.bytes += fragment.len();
        self.waiting += more;
        if partial.fragments.iter().any(Option::is_none) {
            return Ok(None);
        }
        let Some(whole) = boot.partial.swap_remove(&head.message) else { return Ok(None) };
        self.waiting -= whole.bytes;
        let message = whole.fragments.into_iter().flatten().flatten().collect();
        Ok(Some(PlainMessage { from: head.from, message }))
    }

    /// Evicts expired boot IDs and partial messages. This does nothing if it has already run during the same second.
    fn evict_expired(&mut self, now: u64) {
        if std::mem::replace(&mut self.swept, now) == now {
            return;
        }
        self.boots.retain(|_, boot| now.saturating_sub(boot.last) <= SENDER_TTL_SECS);
        for boot in self.boots.values_mut() {
            boot.partial.retain(|_, partial| now.saturating_sub(partial.since) <= REASSEMBLY_TIMEOUT_SECS);
        }
        self.waiting = self.boots.values().flat_map(|boot| boot.partial.values()).map(|partial| partial.bytes).sum();
    }
}

#[cfg(test)]
mod tests;
