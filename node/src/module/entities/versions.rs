//! Defines [`Versions`]: the forms that a state has had, and how each becomes the next. Pure.

use std::{fmt, sync::Arc};

use data_encoding::BASE64;
use outpost_proto::shard::Key;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;

use crate::{BoxError, module::json};

/// A state as it was written.
#[derive(Debug, Clone, Copy)]
pub(super) enum Encoded<'a> {
    /// The form in the node's store.
    Json(&'a [u8]),
    /// The form in a snapshot.
    MessagePack(&'a [u8]),
}

impl Encoded<'_> {
    /// Reads the state, and ignores the fields that `T` lacks.
    fn read<T: DeserializeOwned>(self) -> Result<T, String> {
        match self {
            Self::Json(text) => json::decode(text),
            Self::MessagePack(bytes) => {
                let mut reader = rmp_serde::Deserializer::from_read_ref(bytes).with_human_readable();
                T::deserialize(&mut reader).map_err(|error| error.to_string())
            }
        }
    }
}

type Reader<T> = Arc<dyn Fn(Encoded<'_>) -> Result<T, String> + Send + Sync>;

/// The versions of an entity's state, whose present form is `T`. The argument of [`Module::versions`](crate::Module::versions).
///
/// Each state is stored with the number of its version, which is 1 for a module that declares none. An older state is
/// upgraded when it is loaded, and stored in its new form with its next change. A newer state is refused, and stays as it is.
///
/// A new field with `#[serde(default)]` needs no new version. A field that goes, or that changes its name or its type, does.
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
/// #[derive(Default, Serialize, Deserialize)]
/// struct Money {
///     cents: u64,
/// }
///
/// fn versions() -> Versions<Money> {
///     Versions::since(1).then(|old: MoneyV1| Money { cents: old.euros * 100 })
/// }
///
/// // A test reads what `outpost entities export` has written with the last release.
/// let wallets = versions().read_export(r#"{"key": "ada", "version": 1, "state": {"euros": 5}}"#)?;
/// assert_eq!(wallets[0].1.cents, 500);
/// # Ok::<_, outpost::BoxError>(())
/// ```
pub struct Versions<T> {
    /// The number of the oldest version that can be read.
    oldest: u32,
    /// A reader for each version before the present one, the oldest first.
    earlier: Vec<Reader<T>>,
}

impl<T: DeserializeOwned + 'static> Versions<T> {
    /// Begins with the oldest version that may still be stored, whose form is `T`.
    #[must_use]
    pub fn since(version: u32) -> Self {
        Self { oldest: version, earlier: Vec::new() }
    }

    /// Adds the next version. `upgrade` may run many times for one entity, so it must have no effect. A panic fails the calls
    /// of that entity.
    #[must_use]
    pub fn then<N: 'static>(self, upgrade: impl Fn(T) -> N + Send + Sync + 'static) -> Versions<N> {
        let upgrade = Arc::new(upgrade);
        let own: Reader<T> = Arc::new(|encoded: Encoded<'_>| encoded.read());
        let upgraded = |read: Reader<T>| -> Reader<N> {
            let upgrade = Arc::clone(&upgrade);
            Arc::new(move |encoded: Encoded<'_>| read(encoded).map(&*upgrade))
        };
        Versions { oldest: self.oldest, earlier: self.earlier.into_iter().chain([own]).map(upgraded).collect() }
    }
}

impl<T> Versions<T> {
    pub(super) fn current(&self) -> u32 {
        self.oldest.saturating_add(self.earlier.len() as u32)
    }
}

impl<T: Serialize + DeserializeOwned> Versions<T> {
    /// Reads the lines of `outpost entities export` as a node would read their rows. For a program's own tests.
    ///
    /// # Errors
    /// The first entity that a node would refuse, with its line and its field. A text without entities is an error too.
    pub fn read_export(&self, lines: &str) -> Result<Vec<(Key, T)>, BoxError> {
        #[derive(Deserialize)]
        struct Line<'a> {
            key: Option<String>,
            #[serde(default)]
            key_base64: String,
            version: i64,
            #[serde(borrow)]
            state: &'a RawValue,
        }
        let read = |line: &str| -> Result<(Key, T), BoxError> {
            let Line { key, key_base64, version, state } = serde_json::from_str(line)?;
            let key = Key::new(&key.map_or_else(|| BASE64.decode(key_base64.as_bytes()), |key| Ok(key.into_bytes()))?);
            let state = self.read(version, Encoded::Json(state.get().as_bytes()));
            Ok((key.clone(), state.map_err(|error| format!("can't read entity {key:?}: {error}"))?))
        };
        let numbered = (1..).zip(lines.lines()).filter(|(_, line)| !line.trim().is_empty());
        let entities = numbered.map(|(number, line)| read(line).map_err(|error| format!("line {number}: {error}")));
        let entities: Vec<(Key, T)> = entities.collect::<Result<_, _>>()?;
        if entities.is_empty() { Err("the export has no entity, so it proves nothing".into()) } else { Ok(entities) }
    }

    /// Reads a state of any version that this program knows. The error is for people.
    pub(super) fn read(&self, version: i64, encoded: Encoded<'_>) -> Result<T, String> {
        let oldest = i64::from(self.oldest);
        let current = i64::from(self.current());
        match encoded {
            _ if version > current => Err(format!(
                "its state has version {version}, and this program knows only up to {current}; run the newer program"
            )),
            _ if version < oldest => Err(format!(
                "its state has version {version}, and this program begins with {oldest}; keep its upgrade in `Module::versions`"
            )),
            _ if version < current => self.earlier[(version - oldest) as usize](encoded),
            Encoded::Json(text) => json::decode_whole(text),
            Encoded::MessagePack(_) => encoded.read(),
        }
    }
}

/// A state that has had only one form: version 1.
impl<T> Default for Versions<T> {
    fn default() -> Self {
        Self { oldest: 1, earlier: Vec::new() }
    }
}

impl<T> Clone for Versions<T> {
    fn clone(&self) -> Self {
        Self { oldest: self.oldest, earlier: self.earlier.clone() }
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
        let read = |version, text: &str| versions.read(version, Encoded::Json(text.as_bytes()));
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
