//! Writes and reads the line of one entity in an export. Pure.

use data_encoding::BASE64;
use outpost_proto::{admin::v1::StoredEntity, shard::MAX_KEY};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// A line of an export. The state keeps its text, so that no large number is rounded.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Line {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// A key that is no text.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    version: i64,
    state: Box<RawValue>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    reminders: String,
    /// An import ignores the time.
    #[serde(default)]
    changed_ms: u64,
}

impl Line {
    pub(super) fn write(entity: &StoredEntity) -> String {
        let key = String::from_utf8(entity.key.clone()).ok();
        // Somebody may have edited the row. JSON has line ends only between its values. Any other text becomes a string.
        let state = RawValue::from_string(entity.state().replace(['\n', '\r'], " "));
        let line = Self {
            key_base64: key.is_none().then(|| BASE64.encode(&entity.key)),
            key,
            version: entity.version,
            state: state.or_else(|_| serde_json::value::to_raw_value(entity.state())).unwrap_or_default(),
            reminders: BASE64.encode(&entity.reminders),
            changed_ms: entity.changed_ms,
        };
        serde_json::to_string(&line).expect("a line has nothing that JSON lacks")
    }

    /// Returns the entity of a line. The error is for people.
    pub(super) fn read(text: &str) -> Result<StoredEntity, String> {
        let line: Self =
            serde_json::from_str(text).map_err(|error| error.to_string().replace(" at line 1 ", " at "))?;
        let decode = |field, text: &str| BASE64.decode(text.as_bytes()).map_err(|error| format!("`{field}`: {error}"));
        let key = match (line.key, line.key_base64) {
            (Some(key), None) => key.into_bytes(),
            (None, Some(key)) => decode("key_base64", &key)?,
            _ => return Err("it must have either `key` or `key_base64`".to_owned()),
        };
        if !(1..=MAX_KEY).contains(&key.len()) {
            return Err(format!("its key has {} bytes, and must have 1 to {MAX_KEY}", key.len()));
        }
        let state = Some(line.state.get().to_owned());
        let reminders = decode("reminders", &line.reminders)?;
        Ok(StoredEntity { key, version: line.version, state, reminders, ..StoredEntity::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_keeps_any_key_and_each_digit() {
        for (key, state) in [(&b"ada\n"[..], r#"{"n":340282366920938463463374607431768211455}"#), (b"\xff", "null")] {
            let entity = StoredEntity {
                key: key.to_vec(),
                version: 2,
                state: Some(state.to_owned()),
                reminders: vec![1, 2],
                ..StoredEntity::default()
            };
            assert_eq!(Line::read(&Line::write(&entity)), Ok(entity));
        }
        assert!(Line::read(r#"{"version": 1, "state": 1}"#).unwrap_err().contains("either `key`"));
    }
}
