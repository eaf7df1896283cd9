//! A wrapper for sensitive configuration values.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, Visitor},
};

/// A sensitive configuration value, such as a password, key or token.
///
/// The value is redacted in `Debug` output and when serialized, which keeps it out of logs and `APP config`. Use
/// [`Secret::expose`] to access it.
///
/// ```
/// let password = outpost::Secret::new("open sesame");
/// assert_eq!(format!("{password:?}"), "***");
/// assert_eq!(password.expose(), "open sesame");
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

const REDACTED: &str = "***";

impl Secret {
    /// Creates a new secret.
    pub fn new(value: impl Into<String>) -> Self {
        Self(value.into())
    }

    /// Returns the underlying value. Take care not to include it in logs or error messages.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REDACTED)
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(if self.0.is_empty() { "" } else { REDACTED })
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_string(SecretVisitor)
    }
}

/// A string visitor whose type errors omit the value, unlike serde's default messages.
struct SecretVisitor;

macro_rules! reject_types {
    ($($method:ident($value:ty)),*) => {
        $(fn $method<E: Error>(self, _: $value) -> Result<Secret, E> {
            Err(E::custom("secret must be a string"))
        })*
    };
}

impl Visitor<'_> for SecretVisitor {
    type Value = Secret;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a secret string")
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Secret, E> {
        Ok(Secret::new(value))
    }

    reject_types!(visit_bool(bool), visit_i64(i64), visit_i128(i128), visit_u64(u64), visit_u128(u128), visit_f64(f64));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Deserialize)]
    struct Bank {
        password: Secret,
    }

    #[test]
    fn errors_do_not_reveal_the_value() {
        let read = |text: &str| toml::from_str::<Bank>(text).map_err(|error| error.message().to_owned());
        assert_eq!(read("password = 'open'").unwrap().password.expose(), "open");
        assert_eq!(read("").unwrap_err(), "missing field `password`");
        for value in ["1234", "12.34", "true"] {
            assert_eq!(read(&format!("password = {value}")).unwrap_err(), "secret must be a string");
        }
    }
}
