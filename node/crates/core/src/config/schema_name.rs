//! The name of a PostgreSQL schema.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// Maximum length of a name in bytes. PostgreSQL would truncate a longer one.
const MAX_LENGTH: usize = 63;

/// The name of the PostgreSQL schema that holds the store. It can be quoted without escaping.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct SchemaName(String);

/// Error returned when a schema name is invalid.
#[derive(Debug, thiserror::Error)]
#[error(
    "invalid schema name `{0}`; expected 1 to {MAX_LENGTH} letters, digits, `_` and `-`, without the reserved prefix `pg_`"
)]
pub struct SchemaNameError(String);

impl Default for SchemaName {
    fn default() -> Self {
        Self("outpost".to_owned())
    }
}

impl TryFrom<String> for SchemaName {
    type Error = SchemaNameError;

    fn try_from(name: String) -> Result<Self, SchemaNameError> {
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
        if !is_plain || !(1..=MAX_LENGTH).contains(&name.len()) || name.starts_with("pg_") {
            return Err(SchemaNameError(name));
        }
        Ok(Self(name))
    }
}

impl FromStr for SchemaName {
    type Err = SchemaNameError;

    fn from_str(name: &str) -> Result<Self, SchemaNameError> {
        name.to_owned().try_into()
    }
}

impl fmt::Display for SchemaName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
