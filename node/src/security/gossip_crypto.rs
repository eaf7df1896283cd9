//! Encrypts gossip, so that nobody without a key can read, change or add to it. Pure: messages to datagrams and back.
//!
//! ```text
//! datagram   "OPg1" ‖ key id 4 ‖ nonce 24 ‖ encrypted: head 70 ‖ piece of the message ‖ tag 16
//! head       boot 8 ‖ counter 8 ‖ seconds 8 ‖ message 8 ‖ piece 1 ‖ pieces 1 ‖ from, to: address 16, port 2, each
//! ```
//!
//! The cipher is XChaCha20-Poly1305 (draft-irtf-cfrg-xchacha-03). Its nonces are long enough to be random, so one key can
//! serve a whole cluster for good.
//!
//! Each datagram authenticates the cluster's name and its destination, so it is of no use anywhere else. The pieces of a
//! message are encrypted one by one, so only the holder of a key can make a node keep pieces in memory.
//!
//! A boot is one start of a node. A window for each boot refuses datagrams that have come before (as in RFC 4303, section
//! 3.4.3). The first datagram of a new boot has to carry the current time.
//!
//! **Invariant:** [`Opener::open`] returns only messages that were encrypted with a key of the ring, for this node of this
//! cluster. It returns each message at most once since this node's start.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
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
use outpost_identity::keyring::{GossipKey, KeyId};
use parking_lot::Mutex;
use tokio::time::Instant;

const MAGIC: [u8; 4] = *b"OPg1";
const NONCE: usize = 24;
const CLEAR: usize = 4 + 4 + NONCE;
const HEAD: usize = 70;
const TAG: usize = 16;
/// The most bytes of a datagram. No network fragments a datagram of this size.
const MAX_SIZE: usize = 1200;
/// The most bytes of a message in one datagram.
const PIECE: usize = MAX_SIZE - CLEAR - HEAD - TAG;
/// The most pieces of a message. Chitchat's messages have at most 65,507 bytes.
const MAX_PIECES: usize = 64;
/// The number of counters by which a datagram may come late.
const WINDOW: u64 = 1024;
/// The most seconds between the clocks of two nodes.
const SKEW: u64 = 60;
/// The most boots that are remembered.
const MAX_BOOTS: usize = 4096;
/// The seconds for which a silent boot is remembered: longer than its datagrams would pass for new.
const REMEMBERED: u64 = 2 * SKEW + 30;
/// The seconds for which the missing pieces of a message are awaited.
const REASSEMBLY_TIMEOUT_SECS: u64 = 2;
/// The most bytes of incomplete messages.
const MAX_WAITING: usize = 1 << 20;
/// The bytes that a missing piece takes.
const SLOT: usize = size_of::<Option<Vec<u8>>>();
/// The most incomplete messages of one boot.
const MAX_PARTIAL: usize = 64;

/// The keys, as ciphers. The first encrypts, and all of them decrypt.
pub(crate) struct Ring(Vec<(KeyId, XChaCha20Poly1305)>);

impl Ring {
    pub(crate) fn new(keys: &[GossipKey]) -> Self {
        Self(keys.iter().map(|key| (key.id(), XChaCha20Poly1305::new(key.bytes().into()))).collect())
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = KeyId> + '_ {
        self.0.iter().map(|(id, _)| *id)
    }
}

impl fmt::Debug for Ring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.ids()).finish()
    }
}

/// The encrypted header of a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Head {
    boot: [u8; 8],
    counter: u64,
    /// The sender's wall clock, in seconds since 1970.
    seconds: u64,
    message: u64,
    piece: u8,
    pieces: u8,
    /// The address at which the sender is answered.
    from: SocketAddr,
    to: SocketAddr,
}

fn wide(address: IpAddr) -> Ipv6Addr {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    }
}

impl Head {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.boot);
        for number in [self.counter, self.seconds, self.message] {
            out.extend(number.to_be_bytes());
        }
        out.extend([self.piece, self.pieces]);
        for address in [self.from, self.to] {
            out.extend(wide(address.ip()).octets());
            out.extend(address.port().to_be_bytes());
        }
    }

    /// Reads a header. Returns it with the bytes that follow.
    fn read(opened: &[u8]) -> Option<(Self, &[u8])> {
        let (mut head, piece) = opened.split_at_checked(HEAD)?;
        // The fields are in wire order, and add up to `HEAD` bytes, so the getters can't panic.
        let head = Self {
            boot: head.get_u64().to_be_bytes(),
            counter: head.get_u64(),
            seconds: head.get_u64(),
            message: head.get_u64(),
            piece: head.get_u8(),
            pieces: head.get_u8(),
            from: SocketAddr::new(Ipv6Addr::from(head.get_u128()).to_canonical(), head.get_u16()),
            to: SocketAddr::new(Ipv6Addr::from(head.get_u128()).to_canonical(), head.get_u16()),
        };
        (head.piece < head.pieces && usize::from(head.pieces) <= MAX_PIECES).then_some((head, piece))
    }
}

/// Encrypts the messages of one boot.
#[derive(Debug)]
pub(crate) struct Sealer {
    cluster: String,
    /// The address at which this node is answered.
    own: SocketAddr,
    boot: [u8; 8],
    counter: u64,
    message: u64,
}

/// A message that is too large to be encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a message of {0} bytes is too large to be sealed")]
pub(crate) struct OversizedMessage(usize);

impl Sealer {
    /// Creates a sealer. `boot` is random, and new at each start.
    pub(crate) fn new(cluster: &str, own: SocketAddr, boot: [u8; 8]) -> Self {
        Self { cluster: cluster.to_owned(), own, boot, counter: 0, message: 0 }
    }

    /// Encrypts a message as datagrams, at `seconds` of the wall clock. `nonce` returns random bytes, never the same twice.
    ///
    /// # Errors
    /// A message that is too large.
    pub(crate) fn seal(
        &mut self,
        ring: &Ring,
        message: &[u8],
        to: SocketAddr,
        seconds: u64,
        mut nonce: impl FnMut() -> [u8; NONCE],
    ) -> Result<Vec<Vec<u8>>, OversizedMessage> {
        let too_long = OversizedMessage(message.len());
        let pieces = u8::try_from(message.len().div_ceil(PIECE).max(1)).ok();
        let pieces = pieces.filter(|pieces| usize::from(*pieces) <= MAX_PIECES).ok_or(too_long)?;
        let (id, cipher) = &ring.0[0];
        self.message += 1;
        let mut datagrams = Vec::with_capacity(pieces.into());
        for piece in 0..pieces {
            self.counter += 1;
            let head = Head {
                boot: self.boot,
                counter: self.counter,
                seconds,
                message: self.message,
                piece,
                pieces,
                from: self.own,
                to,
            };
            let begin = usize::from(piece) * PIECE;
            let content = &message[begin..message.len().min(begin + PIECE)];
            let mut clear = Vec::with_capacity(HEAD + content.len());
            head.write(&mut clear);
            clear.extend_from_slice(content);
            let nonce = nonce();
            let payload = Payload { msg: &clear, aad: &associated(*id, &self.cluster) };
            let sealed = cipher.encrypt(&XNonce::from(nonce), payload).map_err(|_| too_long)?;
            datagrams.push([&MAGIC[..], &id.0, &nonce, &sealed].concat());
        }
        Ok(datagrams)
    }
}

fn associated(id: KeyId, cluster: &str) -> Vec<u8> {
    [&MAGIC[..], &id.0, cluster.as_bytes()].concat()
}

/// The reason why a datagram was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DropReason {
    /// The datagram is not encrypted: plain gossip, or a stranger's.
    NotSealed,
    /// The datagram's key is not in the ring.
    UnknownKey,
    /// The datagram was changed on its way, or is of another cluster.
    NotAuthentic,
    /// The datagram has come before, or is too late to tell.
    Replayed,
    /// The sender's boot is new, but the datagram's time is not now.
    OldOrClocksDiffer,
    /// The datagram was sent to another address.
    ForAnother,
    /// There is no room for more senders or pieces.
    TooMany,
    /// The sender has a key, but does not speak as chitchat does.
    NotGossip,
}

impl DropReason {
    /// Describes the reason to an operator.
    pub(crate) fn why(self) -> &'static str {
        match self {
            Self::NotSealed => "not sealed",
            Self::UnknownKey => "sealed with an unknown key",
            Self::NotAuthentic => "not authentic",
            Self::Replayed => "replayed",
            Self::OldOrClocksDiffer => "of another time: replayed, or the nodes' clocks differ",
            Self::ForAnother => "sent to another address: reflected, or cluster.advertise is not where others send to",
            Self::TooMany => "too many at a time",
            Self::NotGossip => "sealed, and no gossip",
        }
    }
}

/// The numbers of datagrams that were sent, received and dropped.
#[derive(Debug, Default)]
pub(crate) struct Datagrams {
    pub(crate) sent: AtomicU64,
    pub(crate) received: AtomicU64,
    /// The received datagrams that were dropped, by reason.
    dropped: [AtomicU64; Self::REASONS.len()],
    clock: Mutex<Option<(Instant, ClockDifference)>>,
}

/// A difference between the clocks of two nodes that is too large for gossip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClockDifference {
    /// The address of the other node.
    node: SocketAddr,
    /// The seconds by which the other node's clock is ahead of this node's. Negative if that clock is behind.
    ahead: i64,
}

impl fmt::Display for ClockDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, ahead } = self;
        let by = humantime::format_duration(Duration::from_secs(ahead.unsigned_abs()));
        let way = if *ahead > 0 { "ahead of" } else { "behind" };
        write!(
            f,
            "the clock of the node at {node} is {by} {way} this node's clock, and nodes ignore each other if their clocks \
             differ by more than {SKEW} s: set both clocks, for example by NTP"
        )
    }
}

impl Datagrams {
    /// The reasons to drop a datagram, with their names in metrics.
    pub(crate) const REASONS: [(DropReason, &str); 8] = [
        (DropReason::NotSealed, "unencrypted"),
        (DropReason::UnknownKey, "unknown_key"),
        (DropReason::NotAuthentic, "auth_failed"),
        (DropReason::Replayed, "replayed"),
        (DropReason::OldOrClocksDiffer, "stale_timestamp"),
        (DropReason::ForAnother, "wrong_recipient"),
        (DropReason::TooMany, "over_capacity"),
        (DropReason::NotGossip, "malformed"),
    ];

    pub(crate) fn count_dropped(&self, why: DropReason) {
        self.dropped[why as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Notes that another node's clock differs from this node's.
    pub(crate) fn tell_clock(&self, difference: ClockDifference) {
        *self.clock.lock() = Some((Instant::now(), difference));
    }

    /// Returns the last difference between clocks, if it was seen within a minute.
    pub(crate) fn clock_difference(&self) -> Option<ClockDifference> {
        let recent = self.clock.lock().filter(|(seen, _)| seen.elapsed() < Duration::from_secs(60));
        recent.map(|(_, difference)| difference)
    }

    pub(crate) fn dropped(&self, why: DropReason) -> u64 {
        self.dropped[why as usize].load(Ordering::Relaxed)
    }
}

/// The datagrams that have come from one boot.
struct Boot {
    /// The highest counter that has come. `seen` has a bit for this counter and for each below it; bit 0 is the highest.
    highest: u64,
    seen: [u64; (WINDOW / 64) as usize],
    last: u64,
    partial: BTreeMap<u64, PartialMessage>,
}

struct PartialMessage {
    since: u64,
    bytes: usize,
    pieces: Vec<Option<Vec<u8>>>,
}

impl Boot {
    fn new(last: u64) -> Self {
        Self { highest: 0, seen: [0; (WINDOW / 64) as usize], last, partial: BTreeMap::new() }
    }

    /// Returns whether a counter is new, and marks it as seen.
    fn admit(&mut self, counter: u64) -> bool {
        if counter > self.highest {
            self.shift(counter - self.highest);
            self.highest = counter;
            self.seen[0] |= 1;
            return true;
        }
        let back = self.highest - counter;
        if counter == 0 || back >= WINDOW {
            return false;
        }
        let word = (back / 64) as usize;
        let bit = 1 << (back % 64);
        let is_new = self.seen[word] & bit == 0;
        self.seen[word] |= bit;
        is_new
    }

    fn shift(&mut self, by: u64) {
        let words = usize::try_from(by / 64).unwrap_or(usize::MAX);
        let bits = (by % 64) as u32;
        for at in (0..self.seen.len()).rev() {
            let low = if bits == 0 { 0 } else { self.word_before(at, words.saturating_add(1)) >> (64 - bits) };
            self.seen[at] = self.word_before(at, words) << bits | low;
        }
    }

    /// Returns the word of the window that is `distance` places before the word `at`, or 0 if there is none.
    fn word_before(&self, at: usize, distance: usize) -> u64 {
        at.checked_sub(distance).map_or(0, |at| self.seen[at])
    }
}

/// A decrypted message, and the address at which its sender is answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PlainMessage {
    pub(crate) from: SocketAddr,
    pub(crate) message: Vec<u8>,
}

/// Decrypts the messages of other nodes.
pub(crate) struct Opener {
    cluster: String,
    /// The address to which other nodes send.
    own: SocketAddr,
    boots: HashMap<[u8; 8], Boot>,
    /// The bytes that incomplete messages take.
    waiting: usize,
    /// The time of the last [`forget`](Self::forget), in seconds.
    swept: u64,
    /// The difference between clocks because of which the last datagram was dropped.
    pub(crate) clock: Option<ClockDifference>,
}

debug_fields!(Opener { waiting });

impl Opener {
    pub(crate) fn new(cluster: &str, own: SocketAddr) -> Self {
        Self { cluster: cluster.to_owned(), own, boots: HashMap::new(), waiting: 0, swept: 0, clock: None }
    }

    /// Decrypts a datagram at `now` seconds of the wall clock. Returns the message that the datagram completes, if any.
    ///
    /// # Errors
    /// The reason why the datagram is dropped.
    pub(crate) fn open(&mut self, ring: &Ring, datagram: &[u8], now: u64) -> Result<Option<PlainMessage>, DropReason> {
        if datagram.len() > MAX_SIZE {
            return Err(DropReason::NotSealed);
        }
        let rest = datagram.strip_prefix(&MAGIC).ok_or(DropReason::NotSealed)?;
        let (id, rest) = rest.split_first_chunk::<4>().ok_or(DropReason::NotSealed)?;
        let (nonce, sealed) = rest.split_first_chunk::<NONCE>().ok_or(DropReason::NotSealed)?;
        let id = KeyId(*id);
        let (_, cipher) = ring.0.iter().find(|(known, _)| *known == id).ok_or(DropReason::UnknownKey)?;
        let payload = Payload { msg: sealed, aad: &associated(id, &self.cluster) };
        let opened = cipher.decrypt(&XNonce::from(*nonce), payload).map_err(|_| DropReason::NotAuthentic)?;
        let (head, piece) = Head::read(&opened).ok_or(DropReason::NotAuthentic)?;
        if head.to != SocketAddr::new(self.own.ip().to_canonical(), self.own.port()) {
            return Err(DropReason::ForAnother);
        }
        self.forget(now);
        let full = self.boots.len() >= MAX_BOOTS;
        let boot = match self.boots.entry(head.boot) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(_) if head.seconds.abs_diff(now) > SKEW => {
                let ahead = i64::try_from(i128::from(head.seconds) - i128::from(now)).unwrap_or(i64::MAX);
                self.clock = Some(ClockDifference { node: head.from, ahead });
                return Err(DropReason::OldOrClocksDiffer);
            }
            Entry::Vacant(_) if full => return Err(DropReason::TooMany),
            Entry::Vacant(new) => new.insert(Boot::new(now)),
        };
        if !boot.admit(head.counter) {
            return Err(DropReason::Replayed);
        }
        // The sender's clock may be ahead. The boot is remembered for as long as its datagrams would pass for new.
        boot.last = boot.last.max(now).max(head.seconds.min(now + SKEW));
        if head.pieces == 1 {
            return Ok(Some(PlainMessage { from: head.from, message: piece.to_vec() }));
        }
        let is_new = !boot.partial.contains_key(&head.message);
        let more = piece.len() + if is_new { usize::from(head.pieces) * SLOT } else { 0 };
        if self.waiting + more > MAX_WAITING || (boot.partial.len() >= MAX_PARTIAL && is_new) {
            return Err(DropReason::TooMany);
        }
        let pieces = usize::from(head.pieces);
        let partial = boot.partial.entry(head.message).or_insert_with(|| PartialMessage {
            since: now,
            bytes: pieces * SLOT,
            pieces: vec![None; pieces],
        });
        let slot = partial.pieces.get_mut(usize::from(head.piece)).filter(|slot| slot.is_none());
        // The sender has sent this piece before, or contradicts itself about the number of pieces.
        let Some(slot) = slot else { return Err(DropReason::NotAuthentic) };
        *slot = Some(piece.to_vec());
        partial.bytes += piece.len();
        self.waiting += more;
        if partial.pieces.iter().any(Option::is_none) {
            return Ok(None);
        }
        let Some(whole) = boot.partial.remove(&head.message) else { return Ok(None) };
        self.waiting -= whole.bytes;
        let message = whole.pieces.into_iter().flatten().flatten().collect();
        Ok(Some(PlainMessage { from: head.from, message }))
    }

    /// Forgets incomplete messages and boots whose time is over.
    fn forget(&mut self, now: u64) {
        if std::mem::replace(&mut self.swept, now) == now {
            return;
        }
        self.boots.retain(|_, boot| now.saturating_sub(boot.last) <= REMEMBERED);
        for boot in self.boots.values_mut() {
            boot.partial.retain(|_, partial| now.saturating_sub(partial.since) <= REASSEMBLY_TIMEOUT_SECS);
        }
        self.waiting = self.boots.values().flat_map(|boot| boot.partial.values()).map(|partial| partial.bytes).sum();
    }
}

#[cfg(test)]
mod tests;
