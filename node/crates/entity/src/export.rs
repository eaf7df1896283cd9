//! Reads the output of `outpost entity export` in an application's tests. This module performs no I/O.

use data_encoding::BASE64;
use outpost_core::BoxError;
use outpost_proto::shard::Key;
use outpost_store::{batch::RowValue, range_read::RangeRow};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::query::{
    collection::{Collection, CollectionValue},
    ordered::IndexValue,
    value_text,
};

/// The fields that identify the owner of a line.
#[derive(Deserialize)]
pub(crate) struct LineHeader {
    key: Option<String>,
    #[serde(default)]
    key_base64: String,
    /// The collection that a row belongs to, or `None` if the line contains an entity.
    pub(crate) collection: Option<String>,
}

impl LineHeader {
    pub(crate) fn key(&self) -> Result<Key, BoxError> {
        match &self.key {
            Some(text) => Ok(Key::new(text)),
            None => Ok(Key::new(&BASE64.decode(self.key_base64.as_bytes())?)),
        }
    }
}

/// Returns the items that `read` finds in the lines of an export. Errors are prefixed with their line number.
pub(crate) fn read_lines<I>(
    lines: &str,
    read: impl Fn(&LineHeader, &str) -> Result<Option<I>, BoxError>,
) -> Result<Vec<I>, BoxError> {
    let mut items = Vec::new();
    for (number, line) in (1..).zip(lines.lines()) {
        if !line.trim().is_empty() {
            let item = serde_json::from_str(line).map_err(BoxError::from).and_then(|header| read(&header, line));
            items.extend(item.map_err(|error| format!("line {number}: {error}"))?);
        }
    }
    Ok(items)
}

impl<T: 'static, P: IndexValue, V: CollectionValue> Collection<T, P, V> {
    /// Decodes and upgrades this collection's rows in the output of `outpost entity export`. Returns the entity key,
    /// position and value of each row.
    ///
    /// Use this in tests to verify that existing rows are compatible with the current types. To read the entities
    /// themselves, use [`Versions::read_export`](crate::Versions::read_export).
    ///
    /// # Errors
    ///
    /// Returns an error for the first row that cannot be decoded, including its line number. An export with no rows in
    /// this collection is also an error, so that a test cannot pass vacuously.
    ///
    /// # Examples
    ///
    /// ```
    /// const MESSAGES: outpost::Collection<(), u64, String> = outpost::Collection::new("messages");
    ///
    /// let export = r#"{"key": "lobby", "collection": "messages", "position": 1, "version": 1, "value": "hello"}"#;
    /// let (key, position, text) = MESSAGES.read_export(export)?.remove(0);
    /// assert_eq!((key.as_bytes(), position, &*text), (&b"lobby"[..], 1, "hello"));
    /// # Ok::<_, outpost::BoxError>(())
    /// ```
    pub fn read_export(self, lines: &str) -> Result<Vec<(Key, P, V)>, BoxError> {
        #[derive(Deserialize)]
        struct RowLine<'a> {
            #[serde(borrow)]
            position: &'a RawValue,
            version: i64,
            #[serde(borrow)]
            value: &'a RawValue,
        }
        let decode = self.decoder();
        let rows = read_lines(lines, |header, line| {
            if header.collection.as_deref() != Some(self.name) {
                return Ok(None);
            }
            let RowLine { position, version, value } = serde_json::from_str(line)?;
            let row = RangeRow { entry: value_text::parse(position.get(), P::KINDS)?, key: header.key()?, value: None };
            match decode(&row, &RowValue { version, json: value.get().to_owned().into() }) {
                Ok((position, value)) => Ok(Some((row.key, position, value))),
                Err(error) => Err(format!("failed to decode row {position} of entity {:?}: {error}", row.key).into()),
            }
        })?;
        if rows.is_empty() {
            return Err(format!("the export does not contain any rows of collection `{}`", self.name).into());
        }
        Ok(rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Versions;

    const EXPORT: &str = r#"{"key": "ada", "version": 1, "state": 7, "last_positions": {"lines": 2, "tags": "x"}}
{"key": "ada", "collection": "lines", "position": 2, "version": 1, "value": 5}
{"key": "ada", "collection": "tags", "position": "x", "version": 1, "value": null}"#;

    #[test]
    fn entities_and_rows_are_read_separately() {
        assert_eq!(Versions::<u8>::default().read_export(EXPORT).unwrap(), [(Key::new("ada"), 7)]);
        let lines = Collection::<u8, u64, u32>::new("lines").versions(|| Versions::since(1).then(|old: u32| old * 100));
        assert_eq!(lines.read_export(EXPORT).unwrap(), [(Key::new("ada"), 2, 500)]);

        let error = Collection::<u8, String, u32>::new("tags").read_export(EXPORT).unwrap_err().to_string();
        assert!(error.starts_with(r#"line 3: failed to decode row "x" of entity "ada""#), "{error}");
        Collection::<u8, u64, u32>::new("other").read_export(EXPORT).unwrap_err();
    }
}
