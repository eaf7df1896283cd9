//! Human-readable durations, sizes and addresses for use in configuration.

use std::{
    fmt,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use toml::Value;

/// A duration that is serialized as a human-readable string, such as `"10s"`, `"1m 30s"` or `"250ms"`.
///
/// ```
/// # use outpost::config::HumanDuration;
/// let delay: HumanDuration = serde_json::from_str(r#""1m 30s""#)?;
/// assert_eq!(delay.get().as_secs(), 90);
/// # Ok::<_, serde_json::Error>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HumanDuration(Duration);

impl HumanDuration {
    /// Creates a duration from a number of seconds.
    #[must_use]
    pub const fn seconds(seconds: u64) -> Self {
        Self(Duration::from_secs(seconds))
    }

    /// Creates a duration from a number of milliseconds.
    #[must_use]
    pub const fn milliseconds(milliseconds: u64) -> Self {
        Self(Duration::from_millis(milliseconds))
    }

    pub(crate) const fn microseconds(microseconds: u64) -> Self {
        Self(Duration::from_micros(microseconds))
    }

    /// Returns the value as a [`Duration`].
    #[must_use]
    pub const fn get(self) -> Duration {
        self.0
    }
}

impl fmt::Display for HumanDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        humantime::format_duration(self.0).fmt(f)
    }
}

/// A size in bytes that can be deserialized from an integer or from a string with a unit, such as `"4MiB"` or
/// `"64KiB"`.
///
/// ```
/// # use outpost::config::ByteSize;
/// let limit: ByteSize = serde_json::from_str(r#""64KiB""#)?;
/// assert_eq!(limit.bytes(), 65_536);
/// # Ok::<_, serde_json::Error>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ByteSize(u64);

impl ByteSize {
    /// Creates a size from a number of kibibytes (1,024 bytes each).
    #[must_use]
    pub const fn kibibytes(count: u64) -> Self {
        Self(count << 10)
    }

    /// Creates a size from a number of mebibytes (1,048,576 bytes each).
    #[must_use]
    pub const fn mebibytes(count: u64) -> Self {
        Self(count << 20)
    }

    /// Returns the size in bytes.
    #[must_use]
    pub const fn bytes(self) -> u64 {
        self.0
    }

    /// Returns the size in bytes, saturating at `usize::MAX`.
    #[doc(hidden)]
    pub fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Use the largest unit that divides the size exactly, so that the output parses back to the same value.
        for (shift, unit) in [(30, "GiB"), (20, "MiB"), (10, "KiB")] {
            if self.0 != 0 && self.0.trailing_zeros() >= shift {
                return write!(f, "{}{unit}", self.0 >> shift);
            }
        }
        write!(f, "{}B", self.0)
    }
}

/// An address to listen on, such as `"127.0.0.1:7000"` or `"[::]:7000"`. Port 0 requests an ephemeral port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListenAddr(SocketAddr);

impl ListenAddr {
    /// Creates an IPv4 loopback address with the given port.
    #[must_use]
    pub fn loopback(port: u16) -> Self {
        Self((Ipv4Addr::LOCALHOST, port).into())
    }

    /// Returns the underlying socket address.
    #[must_use]
    pub const fn address(self) -> SocketAddr {
        self.0
    }

    pub fn is_loopback(self) -> bool {
        self.0.ip().is_loopback()
    }
}

impl fmt::Display for ListenAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Implements `Serialize` and `Deserialize` for a type that is written as a string. `$expected` is the parse error
/// message.
macro_rules! as_text {
    ($type:ty, $parse:expr, $expected:literal) => {
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let value = Value::deserialize(deserializer)?;
                let parse: fn(&Value) -> Option<$type> = $parse;
                parse(&value).ok_or_else(|| D::Error::custom($expected))
            }
        }
    };
}

as_text!(
    HumanDuration,
    |value| humantime::parse_duration(value.as_str()?).ok().map(HumanDuration),
    "expected a duration string, such as \"10s\", \"1m 30s\" or \"250ms\""
);
as_text!(
    ByteSize,
    |value| match value {
        Value::Integer(bytes) => u64::try_from(*bytes).ok().map(ByteSize),
        other => other.as_str()?.parse::<bytesize::ByteSize>().ok().map(|size| ByteSize(size.as_u64())),
    },
    "expected a number of bytes or a size string, such as \"4MiB\" or \"64KiB\""
);
as_text!(
    ListenAddr,
    |value| value.as_str()?.parse().ok().map(ListenAddr),
    "expected a string with an IP address and port, such as \"127.0.0.1:7000\" or \"[::]:7000\""
);

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip<T: Serialize + for<'de> Deserialize<'de> + fmt::Debug>(text: &str) -> String {
        let value = Value::String(text.to_owned());
        let read: T = value.try_into().unwrap_or_else(|error| panic!("{text}: {error}"));
        Value::try_from(&read).unwrap().as_str().unwrap().to_owned()
    }

    #[test]
    fn values_with_units_round_trip() {
        for text in ["10s", "1m 30s", "250ms", "1h"] {
            assert_eq!(round_trip::<HumanDuration>(text), text);
        }
        for (text, printed) in [("4MiB", "4MiB"), ("1024", "1KiB"), ("1500B", "1500B"), ("1GB", "1000000000B")] {
            assert_eq!(round_trip::<ByteSize>(text), printed);
        }
        assert_eq!(round_trip::<ListenAddr>("[::1]:0"), "[::1]:0");
    }

    #[test]
    fn invalid_value_error_shows_a_valid_example() {
        let error = Value::Integer(10).try_into::<HumanDuration>().unwrap_err();
        assert!(error.to_string().contains("\"10s\""), "{error}");
        let error = Value::String("lots".into()).try_into::<ByteSize>().unwrap_err();
        assert!(error.to_string().contains("\"4MiB\""), "{error}");
        let error = Value::String("localhost:80".into()).try_into::<ListenAddr>().unwrap_err();
        assert!(error.to_string().contains("127.0.0.1:7000"), "{error}");
    }
}
