//! Defines `Secret`, a value that is never shown.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, Visitor},
};

/// A password, key or token from the configuration. It is never printed, logged or serialized.
///
/// ```
/// let password = outpost::Secret::new("open sesame");
/// assert_eq!(format!("{password:?}"), "***");
/// assert_eq!(password.expose(), "open sesame");
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

const HIDDEN: &str = "***";

impl Secret {
    /// Wraps a value.
    pub fn new(value: impl Into<String>) -> Self {
        Self(value.into())
    }

    /// Returns the value itself. Keep it out of logs and errors.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(if self.0.is_empty() { "" } else { HIDDEN })
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_string(SecretVisitor)
    }
}

/// Reads a string. serde's own message for another type would show the value.
struct SecretVisitor;

macro_rules! refuse {
    ($($method:ident($value:ty)),*) => {
        $(fn $method<E: Error>(self, _: $value) -> Result<Secret, E> {
            Err(E::custom("a secret is a string"))
        })*
    };
}

impl Visitor<'_> for SecretVisitor {
    type Value = Secret;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a secret, which is a string")
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Secret, E> {
        Ok(Secret::new(value))
    }

    refuse!(visit_bool(bool), visit_i64(i64), visit_i128(i128), visit_u64(u64), visit_u128(u128), visit_f64(f64));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Deserialize)]
    struct Bank {
        password: Secret,
    }

    #[test]
    fn error_names_a_missing_key_and_hides_a_wrong_value() {
        let read = |text: &str| toml::from_str::<Bank>(text).map_err(|error| error.message().to_owned());
        assert_eq!(read("password = 'open'").unwrap().password.expose(), "open");
        assert_eq!(read("").unwrap_err(), "missing field `password`");
        for value in ["1234", "12.34", "true"] {
            assert_eq!(read(&format!("password = {value}")).unwrap_err(), "a secret is a string");
        }
    }
}
