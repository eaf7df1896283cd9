//! Defines [`Versions`]: the forms that a state has had, and how each becomes the next. Pure.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use data_encoding::BASE64;
use outpost_placement::StateSchema;
use outpost_proto::shard::Key;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use twox_hash::XxHash3_64;

use super::error::EntityError;
use crate::{
    BoxError,
    state::{
        error::StateError,
        format::Format,
        schema,
        unknown_fields::{self, Decoded},
    },
};

type Reader<T> = Arc<dyn Fn(Format, &[u8]) -> Result<T, StateError> + Send + Sync>;

/// The versions of an entity's state, whose present form is `T`. The argument of [`Module::versions`](crate::Module::versions).
///
/// Each state is stored with the number of its version, which is 1 for a module that declares none. An older state is
/// upgraded when it is loaded, and stored in its new form with its next change. A newer state is refused, and stays as it is.
///
/// A field with `#[serde(default)]` can come or go without a new version: a program keeps the fields that it does not know. A
/// field that changes its name or its type needs one. A new version can't be rolled back, so its rollout needs an override.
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
/// // A test reads what `outpost entity export` has written with the last release.
/// let wallets = versions().read_export(r#"{"key": "ada", "version": 1, "state": {"euros": 5}}"#)?;
/// assert_eq!(wallets[0].1.cents, 500);
/// # Ok::<_, outpost::BoxError>(())
/// ```
pub struct Versions<T> {
    /// The number of the oldest version that can be read.
    oldest: u32,
    /// A reader for each version before the present one, the oldest first.
    earlier: Vec<Reader<T>>,
    /// The schema of `T`, and its fingerprint.
    traced: Arc<OnceLock<(StateSchema, u32)>>,
}

impl<T: DeserializeOwned + 'static> Versions<T> {
    /// Begins with the oldest version that may still be stored, whose form is `T`.
    #[must_use]
    pub fn since(version: u32) -> Self {
        Self { oldest: version, earlier: Vec::new(), traced: Arc::default() }
    }

    /// Adds the next version. `upgrade` may run many times for one entity, so it must have no effect. A panic fails the calls
    /// of that entity.
    #[must_use]
    pub fn then<N: 'static>(self, upgrade: impl Fn(T) -> N + Send + Sync + 'static) -> Versions<N> {
        let upgrade = Arc::new(upgrade);
        let own: Reader<T> = Arc::new(|format: Format, encoded: &[u8]| format.decode(encoded));
        let mut earlier: Vec<Reader<N>> = Vec::new();
        for read in self.earlier.into_iter().chain([own]) {
            let upgrade = Arc::clone(&upgrade);
            earlier.push(Arc::new(move |format: Format, encoded: &[u8]| read(format, encoded).map(&*upgrade)));
        }
        Versions { oldest: self.oldest, earlier, traced: Arc::default() }
    }
}

impl<T> Versions<T> {
    pub(super) fn current(&self) -> u32 {
        self.oldest.saturating_add(self.earlier.len() as u32)
    }
}

impl<T: Serialize + DeserializeOwned> Versions<T> {
    /// Reads the lines of `outpost entity export` as a node would read their rows. For a program's own tests.
    ///
    /// # Errors
    /// The first entity that a node would refuse, with its line and its field. A text without entities is an error too.
    pub fn read_export(&self, lines: &str) -> Result<Vec<(Key, T)>, BoxError> {
        let mut entities = Vec::new();
        for (number, line) in (1..).zip(lines.lines()) {
            if !line.trim().is_empty() {
                entities.push(self.read_line(line).map_err(|error| format!("line {number}: {error}"))?);
            }
        }
        if entities.is_empty() { Err("the export has no entity, so it proves nothing".into()) } else { Ok(entities) }
    }

    fn read_line(&self, line: &str) -> Result<(Key, T), BoxError> {
        #[derive(Deserialize)]
        struct Line<'a> {
            key: Option<String>,
            #[serde(default)]
            key_base64: String,
            version: i64,
            #[serde(borrow)]
            state: &'a RawValue,
        }
        let Line { key, key_base64, version, state } = serde_json::from_str(line)?;
        let key = match key {
            Some(text) => Key::new(&text),
            None => Key::new(&BASE64.decode(key_base64.as_bytes())?),
        };
        match self.read(version, Format::Json, state.get().as_bytes()) {
            Ok(decoded) => Ok((key, decoded.state)),
            Err(error) => Err(format!("can't read entity {key:?}: {error}").into()),
        }
    }

    /// Reads a state of any version that this program knows.
    pub(super) fn read(&self, version: i64, format: Format, encoded: &[u8]) -> Result<Decoded<T>, EntityError> {
        let oldest = i64::from(self.oldest);
        let current = i64::from(self.current());
        if version > current {
            return Err(EntityError::NewerVersion { version, current });
        }
        if version < oldest {
            return Err(EntityError::OlderVersion { version, oldest });
        }
        if version < current {
            return Ok(self.earlier[(version - oldest) as usize](format, encoded)?.into());
        }
        match format {
            Format::Json => Ok(unknown_fields::decode_whole(self.schema(), encoded)?),
            Format::MessagePack => Ok(unknown_fields::decode(self.schema(), format, encoded)?),
        }
    }

    pub(super) fn schema(&self) -> &StateSchema {
        &self.traced().0
    }

    /// Returns a number that is not 0, and that two programs share if their states have the same version and form.
    pub(super) fn fingerprint(&self) -> u32 {
        self.traced().1
    }

    fn traced(&self) -> &(StateSchema, u32) {
        self.traced.get_or_init(|| {
            let schema = StateSchema { version: self.current(), ..schema::of::<T>() };
            let fingerprint = XxHash3_64::oneshot(format!("{schema:?}").as_bytes()) as u32;
            (schema, fingerprint.max(1))
        })
    }
}

/// A state that has had only one form: version 1.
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
    fn each_known_version_is_upgraded_and_any_other_is_refused() {
        let versions = Versions::since(2).then(|flag: bool| u8::from(flag)).then(|count: u8| vec![count]);
        let read = |version, text: &str| {
            versions.read(version, Format::Json, text.as_bytes()).map(|it| it.state).map_err(|error| error.to_string())
        };
        assert_eq!([read(2, "true"), read(3, "7"), read(4, "[8]")], [Ok(vec![1]), Ok(vec![7]), Ok(vec![8])]);
        assert!(read(1, "[8]").unwrap_err().contains("begins with 2"));
        assert!(read(5, "[8]").unwrap_err().contains("only up to 4"));
    }

    #[test]
    fn export_that_would_be_refused_names_its_line_and_key() {
        let lines = r#"{"key_base64": "/w==", "version": 1, "state": 1}

{"key": "bob", "version": 1, "state": "x"}"#;
        let error = Versions::<u8>::default().read_export(lines).unwrap_err().to_string();
        assert!(error.starts_with(r#"line 3: can't read entity "bob": invalid type"#), "{error}");
        Versions::<u8>::default().read_export("").unwrap_err();
    }
}
