//! Versioning and upgrades for entity state. This module performs no I/O.
//!
//! Versions are declared at registration, because a state check has to read state without running the factory.

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, LazyLock, OnceLock},
};

use outpost_call::context::panics::panic_text;
use outpost_core::BoxError;
use outpost_module::state::{
    error::StateError,
    format::StateFormat,
    schema,
    unknown_fields::{self, Decoded, UnknownFields},
};
use outpost_placement::StateSchema;
use outpost_proto::shard::Key;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use twox_hash::XxHash3_64;

use crate::{
    error::EntityError,
    export::{self, LineHeader},
};

type VersionReader<T> = Arc<dyn Fn(StateFormat, &[u8]) -> Result<T, StateError> + Send + Sync>;

/// The version history of an entity state type, ending with the current type `T`.
///
/// Register the history with `Module::versions`.
///
/// Every state is stored with a version number, which is 1 if the module doesn't declare any versions. A state with an
/// older version is upgraded when it is loaded, and is written back in the new format the next time it changes. A state
/// with a newer version fails to load and is left untouched.
///
/// # When to add a version
///
/// Fields marked `#[serde(default)]` can be added or removed without a new version, because unknown fields are
/// preserved. Renaming a field or changing its type requires a new version. Since a new version cannot be rolled back,
/// deploying it requires an explicit override.
///
/// # Limitations of the schema check
///
/// The cluster detects incompatible changes by comparing schemas that it infers from the state's `Deserialize`
/// implementation. This also applies to [`SerdeState`](outpost_module::state::serde_state::SerdeState). The comparison does not cover:
///
/// - Structs with `flatten`, enums with `tag` or `untagged`, and tuple elements after the first. Unknown fields inside
///   these types are not preserved, and a change is only detected if it appears in the state that a new node samples
///   from a running one.
/// - The `skip_serializing`, `skip_deserializing` and `rename(serialize = "...")` attributes.
/// - Changes to the values that a type accepts, except for common string formats such as UUIDs, dates and IP addresses.
/// - A new field without a default that follows a required field for which no placeholder value can be generated, such
///   as a tuple of mixed types.
///
/// A debug build that restarts with the same version number is only checked for renamed fields.
///
/// # Examples
///
/// ```
/// use outpost::Versions;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Deserialize)]
/// struct MoneyV1 {
///     euros: u64,
/// }
///
/// #[derive(Clone, Default, Serialize, Deserialize)]
/// struct Money {
///     cents: u64,
/// }
///
/// fn versions() -> Versions<Money> {
///     Versions::since(1).then(|old: MoneyV1| Money { cents: old.euros * 100 })
/// }
///
/// // In a test, check that data exported from the previous release can still be read.
/// let wallets = versions().read_export(r#"{"key": "ada", "version": 1, "state": {"euros": 5}}"#)?;
/// assert_eq!(wallets[0].1.cents, 500);
/// # Ok::<_, outpost::BoxError>(())
/// ```
pub struct Versions<T> {
    /// Oldest version number that can be read.
    oldest: u32,
    /// The previous versions, oldest first.
    earlier: Vec<EarlierVersion<T>>,
    /// Schema of `T` and its fingerprint, computed on first use.
    traced: Arc<OnceLock<(StateSchema, u32)>>,
}

struct EarlierVersion<T> {
    /// Decodes the version and upgrades it.
    read: VersionReader<T>,
    /// Schema of the version's own type.
    schema: Arc<LazyLock<StateSchema>>,
}

impl<T> Clone for EarlierVersion<T> {
    fn clone(&self) -> Self {
        Self { read: Arc::clone(&self.read), schema: Arc::clone(&self.schema) }
    }
}

impl<T: DeserializeOwned + 'static> Versions<T> {
    /// Starts a version history in which `version` is the oldest supported version and has the type `T`.
    ///
    /// States stored with an earlier version will fail to load.
    #[must_use]
    pub fn since(version: u32) -> Self {
        Self { oldest: version, earlier: Vec::new(), traced: Arc::default() }
    }

    /// Appends the next version, using `upgrade` to convert from the previous type.
    ///
    /// `upgrade` may be called more than once for the same entity, so it must not have side effects. If it panics,
    /// calls to that entity fail.
    #[must_use]
    pub fn then<N: 'static>(self, upgrade: impl Fn(T) -> N + Send + Sync + 'static) -> Versions<N> {
        let upgrade = Arc::new(upgrade);
        let own = EarlierVersion::<T> {
            read: Arc::new(|format: StateFormat, encoded: &[u8]| format.decode(encoded)),
            schema: Arc::new(LazyLock::new(schema::of::<T>)),
        };
        let mut earlier: Vec<EarlierVersion<N>> = Vec::new();
        for EarlierVersion { read, schema } in self.earlier.into_iter().chain([own]) {
            let upgrade = Arc::clone(&upgrade);
            let read = Arc::new(move |format: StateFormat, encoded: &[u8]| read(format, encoded).map(&*upgrade));
            earlier.push(EarlierVersion { read, schema });
        }
        Versions { oldest: self.oldest, earlier, traced: Arc::default() }
    }
}

impl<T> Versions<T> {
    pub(crate) fn current(&self) -> u32 {
        self.oldest.saturating_add(self.earlier.len() as u32)
    }
}

impl<T: Serialize + DeserializeOwned> Versions<T> {
    /// Decodes and upgrades the output of `outpost entity export` in the same way that a node loads stored entities.
    ///
    /// Use this in tests to verify that existing data is compatible with the current state type. Collection rows are
    /// skipped, and can be checked with [`Collection::read_export`](crate::Collection::read_export).
    ///
    /// # Errors
    ///
    /// Returns an error for the first entity that cannot be decoded, including its line number and the offending field.
    /// An export with no entities is also an error, so that a test cannot pass vacuously.
    pub fn read_export(&self, lines: &str) -> Result<Vec<(Key, T)>, BoxError> {
        let entities = export::read_lines(lines, |header, line| self.read_line(header, line))?;
        if entities.is_empty() { Err("the export does not contain any entities".into()) } else { Ok(entities) }
    }

    fn read_line(&self, header: &LineHeader, line: &str) -> Result<Option<(Key, T)>, BoxError> {
        #[derive(Deserialize)]
        struct Line<'a> {
            version: i64,
            #[serde(borrow)]
            state: &'a RawValue,
        }
        if header.collection.is_some() {
            return Ok(None);
        }
        let Line { version, state } = serde_json::from_str(line)?;
        let key = header.key()?;
        match self.read(version, StateFormat::Json, state.get().as_bytes()) {
            Ok(decoded) => Ok(Some((key, decoded.state))),
            Err(error) => Err(format!("failed to decode entity {key:?}: {error}").into()),
        }
    }

    /// Decodes a state stored with the given version, upgrading it if necessary.
    pub(crate) fn read(&self, version: i64, format: StateFormat, encoded: &[u8]) -> Result<Decoded<T>, EntityError> {
        if let Some(earlier) = self.earlier_version(version)? {
            return Ok((earlier.read)(format, encoded)?.into());
        }
        match format {
            StateFormat::Json => Ok(unknown_fields::decode_lossless(self.schema(), encoded)?),
            StateFormat::MessagePack => Ok(unknown_fields::decode(self.schema(), format, encoded)?),
        }
    }

    /// Decodes a value like [`Versions::read`], but ignores unknown fields. A panic is returned as an error.
    pub(crate) fn read_known_fields(
        &self,
        version: i64,
        format: StateFormat,
        encoded: &[u8],
    ) -> Result<T, EntityError> {
        let earlier = self.earlier_version(version)?;
        let decoded = catch_unwind(AssertUnwindSafe(|| match earlier {
            Some(earlier) => (earlier.read)(format, encoded),
            None => format.decode(encoded),
        }));
        Ok(decoded.map_err(|panic| EntityError::Panicked(panic_text(&*panic)))??)
    }

    /// Returns the fields of a JSON value that `T` doesn't have, or an error if they cannot be preserved. Never panics.
    pub(crate) fn unknown_fields(&self, version: i64, json: &[u8]) -> Result<Option<Box<UnknownFields>>, EntityError> {
        let decoded = catch_unwind(AssertUnwindSafe(|| self.read(version, StateFormat::Json, json)));
        Ok(decoded.map_err(|panic| EntityError::Panicked(panic_text(&*panic)))??.unknown)
    }

    /// Returns the paths of the fields of a JSON value that the type of its version doesn't have. Never panics.
    pub(crate) fn unknown_paths(&self, version: i64, json: &[u8]) -> Result<Vec<String>, EntityError> {
        // An earlier type cannot be serialized, so only its schema tells which fields it ignores.
        if let Some(earlier) = self.earlier_version(version)? {
            let paths = catch_unwind(AssertUnwindSafe(|| unknown_fields::paths_outside(&earlier.schema, json)));
            return paths.map_err(|panic| EntityError::Panicked(panic_text(&*panic)));
        }
        match self.unknown_fields(version, json) {
            Ok(fields) => Ok(fields.map(|fields| fields.paths()).unwrap_or_default()),
            Err(EntityError::State(StateError::DroppedField { field })) => Ok(vec![field]),
            Err(error) => Err(error),
        }
    }

    /// Returns `None` for the current version.
    fn earlier_version(&self, version: i64) -> Result<Option<&EarlierVersion<T>>, EntityError> {
        let oldest = i64::from(self.oldest);
        let current = i64::from(self.current());
        if version > current {
            return Err(EntityError::NewerVersion { version, current });
        }
        if version < oldest {
            return Err(EntityError::OlderVersion { version, oldest });
        }
        Ok(self.earlier.get((version - oldest) as usize))
    }

    pub(crate) fn schema(&self) -> &StateSchema {
        &self.traced().0
    }

    /// Returns a non-zero hash of the state's version and schema.
    pub(crate) fn fingerprint(&self) -> u32 {
        self.traced().1
    }

    fn traced(&self) -> &(StateSchema, u32) {
        self.traced.get_or_init(|| {
            let schema = StateSchema { version: self.current(), ..schema::of::<T>() };
            let fingerprint = XxHash3_64::oneshot(format!("{schema:?}").as_bytes()) as u32;
            // Snapshots reserve a fingerprint of 0 for states that contain unknown fields.
            (schema, fingerprint.max(1))
        })
    }
}

#[doc(hidden)]
impl<T: Serialize + DeserializeOwned> outpost_module::data::StoredVersions for Versions<T> {
    fn schema_of(&self, version: i64) -> Option<StateSchema> {
        if version == i64::from(self.current()) {
            return Some(self.schema().clone());
        }
        let position = usize::try_from(version - i64::from(self.oldest)).ok()?;
        self.earlier.get(position).map(|earlier| StateSchema::clone(&earlier.schema))
    }

    fn check(&self, version: i64, json: &[u8]) -> Result<(), BoxError> {
        self.unknown_fields(version, json)?;
        Ok(())
    }
}

/// Creates a history with a single version, numbered 1.
impl<T> Default for Versions<T> {
    fn default() -> Self {
        Self { oldest: 1, earlier: Vec::new(), traced: Arc::default() }
    }
}

impl<T> Clone for Versions<T> {
    fn clone(&self) -> Self {
        Self { oldest: self.oldest, earlier: self.earlier.clone(), traced: Arc::clone(&self.traced) }
    }
}

impl<T> fmt::Debug for Versions<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.oldest, self.current())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upgrades_known_versions_and_rejects_others() {
        let versions = Versions::since(2).then(|flag: bool| u8::from(flag)).then(|count: u8| vec![count]);
        let read = |version, text: &str| {
            versions
                .read(version, StateFormat::Json, text.as_bytes())
                .map(|it| it.state)
                .map_err(|error| error.to_string())
        };
        assert_eq!([read(2, "true"), read(3, "7"), read(4, "[8]")], [Ok(vec![1]), Ok(vec![7]), Ok(vec![8])]);
        assert!(read(1, "[8]").unwrap_err().contains("oldest supported version (2)"));
        assert!(read(5, "[8]").unwrap_err().contains("latest supported version (4)"));
    }

    #[test]
    fn export_error_includes_line_and_key() {
        let lines = r#"{"key_base64": "/w==", "version": 1, "state": 1}

{"key": "bob", "version": 1, "state": "x"}"#;
        let error = Versions::<u8>::default().read_export(lines).unwrap_err().to_string();
        assert!(error.starts_with(r#"line 3: failed to decode entity "bob": invalid type"#), "{error}");
        Versions::<u8>::default().read_export("").unwrap_err();
    }
}
