//! Names, generations, epochs and times. A name is checked once, when it is parsed.

use std::{
    borrow::Borrow,
    fmt,
    str::FromStr,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};

/// The name of a module: `cart`, `front-desk`. Cheap to clone.
///
/// A name has 1 to 63 lower-case letters, digits and dashes. It begins with a letter, and does not end with a dash. So each
/// name is a DNS label, and can be a part of keys, files and labels.
///
/// A shard is placed and moved like a module, so this type names shards too: `cart/17`, and `cart/17.0` after a split.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ModuleName(Arc<str>);

impl ModuleName {
    /// Parses a name.
    ///
    /// # Errors
    /// [`ParseModuleNameError`] with the name.
    pub fn parse(name: &str) -> Result<Self, ParseModuleNameError> {
        let letters = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit() || *b == b'-';
        let bytes = name.as_bytes();
        let good = bytes.len() <= 63
            && bytes.first().is_some_and(u8::is_ascii_lowercase)
            && bytes.last() != Some(&b'-')
            && bytes.iter().all(letters);
        if good { Ok(Self(name.into())) } else { Err(ParseModuleNameError(name.to_owned())) }
    }

    /// Parses the name of a module, or of one of its shards.
    ///
    /// # Errors
    /// [`ParseModuleNameError`] with the name.
    pub fn parse_shard(name: &str) -> Result<Self, ParseModuleNameError> {
        let Some((module, path)) = name.split_once('/') else { return Self::parse(name) };
        let is_number = |text: &str| text.parse::<u16>().is_ok_and(|number| number.to_string() == text);
        let good = Self::parse(module).is_ok() && path.len() <= 63 && path.split('.').all(is_number);
        if good { Ok(Self(name.into())) } else { Err(ParseModuleNameError(name.to_owned())) }
    }

    /// Returns the name without its shard: `cart` for `cart/17`.
    #[must_use]
    pub fn module(&self) -> &str {
        self.0.split_once('/').map_or(&self.0, |(module, _)| module)
    }

    /// Returns whether this is the name of a shard.
    #[must_use]
    pub fn is_shard(&self) -> bool {
        self.0.contains('/')
    }

    /// Returns the module or shard that this shard was split from.
    #[must_use]
    pub fn parent(&self) -> Option<Self> {
        self.0.rsplit_once(['/', '.']).map(|(parent, _)| Self(parent.into()))
    }

    /// Returns the names that a split into `count` shards gives.
    pub fn shards(&self, count: u16) -> impl Iterator<Item = Self> {
        let separator = if self.is_shard() { '.' } else { '/' };
        (0..count).map(move |index| Self(format!("{self}{separator}{index}").into()))
    }

    /// Returns the module name under which a node's own services (health, reflection) are counted.
    pub fn node() -> Self {
        Self("outpost".into())
    }

    /// Returns the name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for ModuleName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ModuleName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for ModuleName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// A text that can't name a module.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` can't name a module: use 1 to 63 lower-case letters, digits and dashes, \
     beginning with a letter and not ending with a dash"
)]
pub struct ParseModuleNameError(pub String);

impl TryFrom<String> for ModuleName {
    type Error = ParseModuleNameError;

    fn try_from(name: String) -> Result<Self, ParseModuleNameError> {
        Self::parse_shard(&name)
    }
}

impl From<ModuleName> for String {
    fn from(name: ModuleName) -> Self {
        name.0.as_ref().to_owned()
    }
}

/// The name of a node: `node-1`, `shop-0`. Stable over restarts, and unique in a cluster. Cheap to clone.
///
/// A name has 1 to 63 lower-case letters, digits and dashes. It neither begins nor ends with a dash. So each name is a DNS
/// label, as the name of a pod is.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NodeId(Arc<str>);

impl NodeId {
    /// Parses a name.
    ///
    /// # Errors
    /// [`ParseNodeIdError`] with the name.
    pub fn parse(name: &str) -> Result<Self, ParseNodeIdError> {
        let letters = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit() || *b == b'-';
        let bytes = name.as_bytes();
        let good = (1..=63).contains(&bytes.len())
            && bytes.first() != Some(&b'-')
            && bytes.last() != Some(&b'-')
            && bytes.iter().all(letters);
        if good { Ok(Self(name.into())) } else { Err(ParseNodeIdError(name.to_owned())) }
    }

    /// Returns the name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl TryFrom<String> for NodeId {
    type Error = ParseNodeIdError;

    fn try_from(name: String) -> Result<Self, ParseNodeIdError> {
        Self::parse(&name)
    }
}

impl From<NodeId> for String {
    fn from(name: NodeId) -> Self {
        name.0.as_ref().to_owned()
    }
}

/// A text that can't name a node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` can't name a node: use 1 to 63 lower-case letters, digits and dashes, \
     neither beginning nor ending with a dash"
)]
pub struct ParseNodeIdError(pub String);

/// A process under a node's name. Each restart of the node makes a new incarnation, with a higher generation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation {
    /// The name of the node.
    pub node: NodeId,
    /// The generation, which grows with each start of the node.
    pub generation: u64,
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.node, self.generation)
    }
}

/// The fencing token of a module. An epoch grows by one with each change of the module's owner, and is never used again.
/// The higher epoch wins. A module that never had an owner has epoch 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Epoch(pub u64);

impl Epoch {
    /// Returns the epoch after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The id of a member of the consensus group: a random 63-bit number, made once with a data directory and never used again.
pub type RaftId = u64;

/// Wall-clock time, in milliseconds since 1970. People read it, and expiry depends on it. The order of events never does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// The start of 1970, which is before all other times.
    pub const MIN: Self = Self(0);
    /// A time that never comes.
    pub const MAX: Self = Self(u64::MAX);

    /// Adds the whole milliseconds of a duration, up to [`Timestamp::MAX`].
    #[must_use]
    pub fn saturating_add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration.as_millis().try_into().unwrap_or(u64::MAX)))
    }

    /// Subtracts the whole milliseconds of a duration, down to [`Timestamp::MIN`].
    #[must_use]
    pub fn saturating_sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration.as_millis().try_into().unwrap_or(u64::MAX)))
    }

    /// Returns the time that has passed since `earlier`, or zero if `earlier` is later.
    #[must_use]
    pub fn saturating_duration_since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.millis_since(earlier))
    }

    /// Returns the milliseconds that have passed since `earlier`, or zero if `earlier` is later.
    #[must_use]
    pub fn millis_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Times are written by RFC 3339: `2026-12-01T00:00:00Z`. A time after the year 9999 is written as the end of that year.
impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const LAST: u64 = 253_402_300_799_999;
        humantime::format_rfc3339(UNIX_EPOCH + Duration::from_millis(self.0.min(LAST))).fmt(f)
    }
}

/// Times are read by RFC 3339, in UTC only.
impl FromStr for Timestamp {
    type Err = ParseTimestampError;

    fn from_str(text: &str) -> Result<Self, ParseTimestampError> {
        let since = humantime::parse_rfc3339(text).ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        since.and_then(|since| u64::try_from(since.as_millis()).ok()).map(Self).ok_or(ParseTimestampError)
    }
}

/// A text that is no time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a time in UTC; write it as 2026-12-01T00:00:00Z")]
pub struct ParseTimestampError;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_id_accepts_pod_names() {
        for good in ["node-1", "shop-0", "0", "a", &"x".repeat(63)] {
            assert_eq!(NodeId::parse(good).unwrap().as_str(), good);
        }
        for bad in ["", "Node", "-a", "a-", "a_b", "a.b", &"x".repeat(64)] {
            assert_eq!(NodeId::parse(bad), Err(ParseNodeIdError(bad.to_owned())));
        }
    }

    #[test]
    fn timestamp_round_trips_through_text() {
        assert_eq!(Timestamp(u64::MAX).to_string(), "9999-12-31T23:59:59.999000000Z");
        for time in [0, 1, 1_800_000_000_000, 253_402_300_799_999].map(Timestamp) {
            assert_eq!(time.to_string().parse(), Ok(time));
        }
        for bad in
            ["", "tomorrow", "2026-12-01", "2026-12-01T00:00:00", "2026-12-01T00:00:00+01:00", "1969-12-31T23:59:59Z"]
        {
            assert_eq!(bad.parse::<Timestamp>(), Err(ParseTimestampError), "{bad}");
        }
    }

    #[test]
    fn module_names_are_dns_labels() {
        for good in ["a", "cart", "front-desk", "v2", &"x".repeat(63)] {
            assert_eq!(ModuleName::parse(good).unwrap().as_str(), good);
        }
        for bad in ["", "Cart", "2nd", "-a", "a-", "a_b", "a.b", "käse", &"x".repeat(64)] {
            assert_eq!(ModuleName::parse(bad), Err(ParseModuleNameError(bad.to_owned())));
        }
    }
}
