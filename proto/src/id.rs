//! Identifier and timestamp types shared across the cluster.
//!
//! Names are validated when they are parsed, so the rest of the code can assume that they are well formed.

use std::{
    borrow::Borrow,
    fmt,
    str::FromStr,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};

/// The name of a module, such as `cart` or `front-desk`.
///
/// A name consists of 1 to 63 lowercase letters, digits and hyphens. It must start with a letter and must not end with
/// a hyphen. This makes it a valid DNS label that is safe to use in keys, file names and labels.
///
/// Because shards are placed and moved just like modules, this type also represents shard names such as `cart/17`, or
/// `cart/17.0` after a further split.
///
/// Cloning a `ModuleName` is cheap.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ModuleName(Arc<str>);

impl ModuleName {
    /// Parses a module name. Use [`ModuleName::parse_shard`] to also accept shard names.
    ///
    /// # Errors
    /// Returns [`ParseModuleNameError`] if `name` is not a valid module name.
    pub fn parse(name: &str) -> Result<Self, ParseModuleNameError> {
        let is_allowed = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit() || *b == b'-';
        let bytes = name.as_bytes();
        let good = bytes.len() <= 63
            && bytes.first().is_some_and(u8::is_ascii_lowercase)
            && bytes.last() != Some(&b'-')
            && bytes.iter().all(is_allowed);
        if good { Ok(Self(name.into())) } else { Err(ParseModuleNameError(name.to_owned())) }
    }

    /// Parses a module name or a shard name.
    ///
    /// # Errors
    /// Returns [`ParseModuleNameError`] if `name` is not a valid module or shard name.
    pub fn parse_shard(name: &str) -> Result<Self, ParseModuleNameError> {
        let Some((module, path)) = name.split_once('/') else { return Self::parse(name) };
        // Only accept the canonical form of a number (not `017` or `+17`), so that each shard has exactly one name.
        let is_number = |text: &str| text.parse::<u16>().is_ok_and(|number| number.to_string() == text);
        let good = Self::parse(module).is_ok() && path.len() <= 63 && path.split('.').all(is_number);
        if good { Ok(Self(name.into())) } else { Err(ParseModuleNameError(name.to_owned())) }
    }

    /// Returns the module name without any shard suffix, such as `cart` for `cart/17`.
    #[must_use]
    pub fn module(&self) -> &str {
        self.0.split_once('/').map_or(&self.0, |(module, _)| module)
    }

    /// Returns `true` if this name refers to a shard.
    #[must_use]
    pub fn is_shard(&self) -> bool {
        self.0.contains('/')
    }

    /// Returns the module or shard that this shard was split from, or `None` if this is not a shard.
    #[must_use]
    pub fn parent(&self) -> Option<Self> {
        self.0.rsplit_once(['/', '.']).map(|(parent, _)| Self(parent.into()))
    }

    /// Returns the names of the shards that result from splitting this module or shard `count` ways.
    pub fn shards(&self, count: u16) -> impl Iterator<Item = Self> {
        let separator = if self.is_shard() { '.' } else { '/' };
        (0..count).map(move |index| Self(format!("{self}{separator}{index}").into()))
    }

    /// Returns the module name used for a node's built-in services, such as health and reflection.
    pub fn node() -> Self {
        Self("outpost".into())
    }

    /// Returns the name as a string slice.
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

/// Error returned when a string is not a valid [`ModuleName`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid module name `{0}`: expected 1 to 63 lowercase letters, digits and hyphens, \
     starting with a letter and not ending with a hyphen"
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

/// The name of a node, such as `node-1` or `shop-0`.
///
/// A node's name is unique within its cluster and stays the same across restarts. It consists of 1 to 63 lowercase
/// letters, digits and hyphens, and must not start or end with a hyphen. This makes it a valid DNS label, like a
/// Kubernetes pod name.
///
/// Cloning a `NodeId` is cheap.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NodeId(Arc<str>);

impl NodeId {
    /// Parses a node name.
    ///
    /// # Errors
    /// Returns [`ParseNodeIdError`] if `name` is not a valid node name.
    pub fn parse(name: &str) -> Result<Self, ParseNodeIdError> {
        let is_allowed = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit() || *b == b'-';
        let bytes = name.as_bytes();
        let good = (1..=63).contains(&bytes.len())
            && bytes.first() != Some(&b'-')
            && bytes.last() != Some(&b'-')
            && bytes.iter().all(is_allowed);
        if good { Ok(Self(name.into())) } else { Err(ParseNodeIdError(name.to_owned())) }
    }

    /// Returns the name as a string slice.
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

/// Error returned when a string is not a valid [`NodeId`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid node name `{0}`: expected 1 to 63 lowercase letters, digits and hyphens, \
     not starting or ending with a hyphen"
)]
pub struct ParseNodeIdError(pub String);

/// A single run of a node's process. Restarting a node creates a new incarnation with a higher generation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation {
    /// The name of the node.
    pub node: NodeId,
    /// Generation number, which increases every time the node starts.
    pub generation: u64,
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.node, self.generation)
    }
}

/// A module's fencing token.
///
/// The epoch is incremented every time the module changes owner and is never reused, so a higher epoch always
/// supersedes a lower one. A module that has never had an owner is at epoch 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Epoch(pub u64);

impl Epoch {
    /// Returns the next epoch.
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

/// A wall-clock time, in milliseconds since the Unix epoch.
///
/// Timestamps are used for display and expiry, but never for ordering events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// The earliest representable time, which is the Unix epoch.
    pub const MIN: Self = Self(0);
    /// The latest representable time, which can be used to mean "never".
    pub const MAX: Self = Self(u64::MAX);

    /// Adds a duration, truncated to whole milliseconds, saturating at [`Timestamp::MAX`].
    #[must_use]
    pub fn saturating_add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration.as_millis().try_into().unwrap_or(u64::MAX)))
    }

    /// Subtracts a duration, truncated to whole milliseconds, saturating at [`Timestamp::MIN`].
    #[must_use]
    pub fn saturating_sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration.as_millis().try_into().unwrap_or(u64::MAX)))
    }

    /// Returns the amount of time elapsed since `earlier`, or zero if `earlier` is later than `self`.
    #[must_use]
    pub fn saturating_duration_since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.millis_since(earlier))
    }

    /// Returns the number of milliseconds elapsed since `earlier`, or zero if `earlier` is later than `self`.
    #[must_use]
    pub fn millis_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Formats the timestamp as RFC 3339, such as `2026-12-01T00:00:00Z`. Times beyond the year 9999 are clamped.
impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The last millisecond of the year 9999. `humantime` fails to format anything later.
        const LAST: u64 = 253_402_300_799_999;
        humantime::format_rfc3339(UNIX_EPOCH + Duration::from_millis(self.0.min(LAST))).fmt(f)
    }
}

/// Parses an RFC 3339 timestamp. Only UTC is supported.
impl FromStr for Timestamp {
    type Err = ParseTimestampError;

    fn from_str(text: &str) -> Result<Self, ParseTimestampError> {
        let since = humantime::parse_rfc3339(text).ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        since.and_then(|since| u64::try_from(since.as_millis()).ok()).map(Self).ok_or(ParseTimestampError)
    }
}

/// Error returned when parsing a [`Timestamp`] fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid timestamp: expected an RFC 3339 time in UTC, such as 2026-12-01T00:00:00Z")]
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
