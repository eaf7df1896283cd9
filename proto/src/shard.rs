//! Shard keys, key hashing and hash ranges.
//!
//! The mapping from keys to hashes must never change, because stored data and all nodes and tools depend on it.
//!
//! ```text
//! user_id = "ada" ─▶ key ─ XXH3, upper 16 bits ─▶ hash ─▶ shard whose range contains the hash
//! ```

use std::{collections::BTreeMap, fmt, str::FromStr, sync::Arc};

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::admin::v1::{Cluster, ClusterModule};

/// Maximum number of shards per module.
pub const MAX_SHARDS: u16 = 1024;
/// Maximum length of a key, in bytes.
pub const MAX_KEY: usize = 1024;
/// Maximum length of a key that is stored inline, chosen so that a [`Key`] fits in 24 bytes.
const MAX_INLINE_LEN: usize = 22;

/// A value that can be used as a shard or entity key.
///
/// Integers are converted to their decimal representation, and booleans to `true` or `false`. This means that widening
/// an integer field does not change which shard a key maps to, and that keys can be typed on a command line. A UUID is
/// converted to its hyphenated, lowercase form.
///
/// # Examples
///
/// ```
/// # use outpost_proto::shard::{AsKey, Key};
/// struct TicketId(u64);
///
/// impl AsKey for TicketId {
///     fn with_bytes<T>(&self, read: impl FnOnce(&[u8]) -> T) -> T {
///         self.0.with_bytes(read)
///     }
/// }
///
/// assert_eq!(Key::new(&TicketId(17)).to_string(), "17");
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be used as a key",
    note = "a key is a string, an integer, a UUID, or a type that implements `outpost::AsKey`"
)]
pub trait AsKey {
    /// Calls `read` with the key's byte representation.
    fn with_bytes<T>(&self, read: impl FnOnce(&[u8]) -> T) -> T;

    /// Returns the hash used to select the key's shard, which is the upper 16 bits of XXH3-64 with a seed of 0.
    #[inline]
    fn key_hash(&self) -> u16 {
        self.with_bytes(|bytes| (XxHash3_64::oneshot(bytes) >> 48) as u16)
    }
}

macro_rules! as_key {
    ($($type:ty),* => |$value:ident| $bytes:expr) => {$(
        impl AsKey for $type {
            #[inline]
            fn with_bytes<T>(&self, read: impl FnOnce(&[u8]) -> T) -> T {
                let $value = self;
                read($bytes)
            }
        }
    )*};
}

as_key!(str, String, Key => |text| text.as_bytes());
as_key!([u8], Vec<u8>, prost::bytes::Bytes => |bytes| bytes);
as_key!(i16, i32, i64, u16, u32, u64, usize => |number| itoa::Buffer::new().format(*number).as_bytes());
as_key!(uuid::Uuid => |id| id.hyphenated().encode_lower(&mut uuid::Uuid::encode_buffer()).as_bytes());
as_key!(bool => |flag| if *flag { b"true" } else { b"false" });

#[diagnostic::do_not_recommend]
impl<K: AsKey + ?Sized> AsKey for &K {
    #[inline]
    fn with_bytes<T>(&self, read: impl FnOnce(&[u8]) -> T) -> T {
        (**self).with_bytes(read)
    }
}

/// The key of an entity.
///
/// Cloning a `Key` is cheap. The `Display` implementation escapes keys that are not valid UTF-8, so use
/// [`Key::as_bytes`] when persisting a key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(KeyBytes);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum KeyBytes {
    Inline([u8; MAX_INLINE_LEN], u8),
    Shared(Arc<[u8]>),
}

impl Key {
    /// Creates a key from a value.
    #[inline]
    pub fn new(value: &(impl AsKey + ?Sized)) -> Self {
        value.with_bytes(|bytes| {
            let mut inline = [0; MAX_INLINE_LEN];
            let Some(used) = inline.get_mut(..bytes.len()) else { return Self(KeyBytes::Shared(bytes.into())) };
            used.copy_from_slice(bytes);
            Self(KeyBytes::Inline(inline, bytes.len() as u8))
        })
    }

    /// Parses the key as text, for example to get back the number or UUID that it was made from.
    ///
    /// # Errors
    /// Returns the parser's error. A client can choose any key, so this is not necessarily a bug.
    pub fn parse<T: FromStr>(&self) -> Result<T, T::Err> {
        String::from_utf8_lossy(self.as_bytes()).parse()
    }

    /// Returns the key as a byte slice.
    #[inline]
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            KeyBytes::Inline(bytes, length) => &bytes[..usize::from(*length)],
            KeyBytes::Shared(bytes) => bytes,
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match str::from_utf8(self.as_bytes()) {
            Ok(text) => f.write_str(text),
            Err(_) => self.as_bytes().escape_ascii().fmt(f),
        }
    }
}

/// Serializes the key as the string that its `Display` implementation produces.
impl Serialize for Key {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.as_bytes().escape_ascii())
    }
}

/// A non-empty, inclusive range of key hashes owned by a shard.
///
/// Ranges are formatted in hexadecimal, as in `1100-11ff`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct HashRange {
    first: u16,
    last: u16,
}

impl HashRange {
    /// The range containing every hash, which is used for unsharded modules.
    pub const ALL: Self = Self { first: 0, last: u16::MAX };

    /// Creates a range containing only `hash`.
    #[must_use]
    pub fn of(hash: u16) -> Self {
        Self { first: hash, last: hash }
    }

    /// Returns the lowest hash in the range.
    #[must_use]
    pub fn first(self) -> u16 {
        self.first
    }

    /// Returns the highest hash in the range.
    #[must_use]
    pub fn last(self) -> u16 {
        self.last
    }

    /// Returns the number of hashes in the range.
    #[inline]
    #[must_use]
    pub fn size(self) -> u32 {
        u32::from(self.last - self.first) + 1
    }

    /// Returns `true` if the hash of `key` falls within this range.
    pub fn contains(self, key: &(impl AsKey + ?Sized)) -> bool {
        self.overlaps(Self::of(key.key_hash()))
    }

    /// Returns `true` if the two ranges have at least one hash in common.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// Returns the smallest range that covers both ranges.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        Self { first: self.first.min(other.first), last: self.last.max(other.last) }
    }

    /// Divides the range into `count` subranges whose sizes differ by at most one.
    ///
    /// If the range contains fewer than `count` hashes, each hash becomes a separate subrange.
    pub fn divide(self, count: u16) -> impl Iterator<Item = Self> {
        let count = u32::from(count).min(self.size());
        // Round up so that the boundaries agree with `index_of`, which rounds down.
        let start = move |index: u32| u32::from(self.first) + (index * self.size()).div_ceil(count);
        (0..count).map(move |index| Self { first: start(index) as u16, last: (start(index + 1) - 1) as u16 })
    }

    /// Returns the index of the subrange that contains `hash` when this range is [divided](HashRange::divide) `count`
    /// ways.
    ///
    /// A hash outside of this range is clamped to the nearest end.
    #[inline]
    #[must_use]
    pub fn index_of(self, hash: u16, count: usize) -> usize {
        (u32::from(hash.min(self.last).saturating_sub(self.first)) * count as u32 / self.size()) as usize
    }
}

impl fmt::Display for HashRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04x}-{:04x}", self.first, self.last)
    }
}

/// Error returned when parsing a [`HashRange`] fails.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid hash range `{0}`: expected two hexadecimal bounds, such as 1100-11ff")]
pub struct ParseRangeError(String);

impl FromStr for HashRange {
    type Err = ParseRangeError;

    fn from_str(text: &str) -> Result<Self, ParseRangeError> {
        let hash = |digits| u16::from_str_radix(digits, 16).ok();
        let range =
            text.split_once('-').and_then(|(first, last)| Some(Self { first: hash(first)?, last: hash(last)? }));
        range.filter(|range| range.first <= range.last).ok_or_else(|| ParseRangeError(text.to_owned()))
    }
}

impl TryFrom<String> for HashRange {
    type Error = ParseRangeError;

    fn try_from(text: String) -> Result<Self, ParseRangeError> {
        text.parse()
    }
}

impl From<HashRange> for String {
    fn from(range: HashRange) -> Self {
        range.to_string()
    }
}

impl Cluster {
    /// Returns an iterator over the units of placement, that is, all shards and all unsharded modules.
    pub fn placed(&self) -> impl Iterator<Item = &ClusterModule> {
        self.modules
            .iter()
            .flat_map(|module| if module.shards.is_empty() { std::slice::from_ref(module) } else { &module.shards })
    }

    /// Returns the module or shard with the given name.
    #[must_use]
    pub fn module(&self, name: &str) -> Option<&ClusterModule> {
        self.modules.iter().chain(self.placed()).find(|module| module.name == name)
    }
}

impl ClusterModule {
    /// Returns the names of this module's shards that are hosted on `node`.
    pub fn shards_on(&self, node: &str) -> impl Iterator<Item = &str> {
        self.shards
            .iter()
            .filter(move |shard| shard.hosts.iter().any(|host| host.node == node))
            .map(|shard| &*shard.name)
    }

    /// Returns the shard that owns `key`, or the module itself if it is not sharded.
    pub fn shard_of(&self, key: &(impl AsKey + ?Sized)) -> &Self {
        self.shards
            .iter()
            .find(|shard| shard.range.parse().is_ok_and(|range: HashRange| range.contains(key)))
            .unwrap_or(self)
    }
}

/// Formats a list of module and shard names, collapsing consecutive shards into ranges, as in `cart/0-84,90.1, orders`.
pub fn abbreviate<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let mut modules: BTreeMap<&str, Vec<Vec<u32>>> = BTreeMap::new();
    for name in names {
        let (module, path) = name.split_once('/').map_or((name, None), |(module, path)| (module, Some(path)));
        let numbers = path.map(|path| path.split('.').map(|number| number.parse().unwrap_or_default()).collect());
        modules.entry(module).or_default().extend(numbers);
    }
    let follows = |a: &Vec<u32>, b: &Vec<u32>| {
        a.split_last().zip(b.split_last()).is_some_and(|(a, b)| a.1 == b.1 && a.0.checked_add(1) == Some(*b.0))
    };
    let dotted = |path: &[u32]| path.iter().map(u32::to_string).collect::<Vec<_>>().join(".");
    let list = modules.into_iter().map(|(module, mut paths)| {
        paths.sort_unstable();
        let runs = paths.chunk_by(follows).map(|run| match run {
            [first, .., last] => format!("{}-{}", dotted(first), dotted(last)),
            _ => dotted(&run[0]),
        });
        if paths.is_empty() { module.to_owned() } else { format!("{module}/{}", runs.collect::<Vec<_>>().join(",")) }
    });
    list.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values come from the XXH3 reference implementation. Changing them would remap stored keys to
    /// different shards.
    #[test]
    fn hashes_never_change() {
        assert_eq!(["ada".key_hash(), (-42_i32).key_hash(), true.key_hash()], [0x691d, 0x72a2, 0x40bb]);
        assert_eq!(42_u32.key_hash(), "42".key_hash());
    }

    #[test]
    fn each_hash_is_in_exactly_one_part() {
        for (range, count) in [("0000-ffff", 256), ("0000-ffff", 1023), ("fffd-ffff", 3), ("0100-01ff", 7)] {
            let range: HashRange = range.parse().unwrap();
            let parts: Vec<_> = range.divide(count).collect();
            assert_eq!(parts.iter().map(|part| part.size()).sum::<u32>(), range.size());
            for hash in range.first..=range.last {
                assert!(parts[range.index_of(hash, parts.len())].overlaps(HashRange::of(hash)), "{range} {hash}");
            }
        }
    }

    #[test]
    fn inline_and_heap_keys_preserve_their_length() {
        for length in [0, MAX_INLINE_LEN, MAX_INLINE_LEN + 1] {
            assert_eq!(Key::new(&vec![0_u8; length]).as_bytes().len(), length);
        }
        assert_eq!(size_of::<Key>(), 24);
    }

    #[test]
    fn runs_of_shards_are_abbreviated() {
        let names = ["orders", "cart/10", "cart/9", "cart/11.0", "cart/11.1", "cart/2"];
        assert_eq!(abbreviate(names), "cart/2,9-10,11.0-11.1, orders");
    }
}
