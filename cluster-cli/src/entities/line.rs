//! The export file format, which stores each entity as one line of JSON.

use data_encoding::BASE64;
use outpost_proto::{admin::v1::StoredEntity, shard::MAX_KEY};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// A single entity in an export file.
///
/// The state is kept as raw JSON so that large numbers are not rounded.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ExportLine {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The base64-encoded key, used instead of `key` if the key is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    version: i64,
    state: Box<RawValue>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    reminders: String,
    /// Time of the last update, in milliseconds since the Unix epoch. Ignored on import.
    #[serde(default)]
    changed_ms: u64,
}

impl ExportLine {
    pub(super) fn write(entity: &StoredEntity) -> String {
        let key = String::from_utf8(entity.key.clone()).ok();
        // The row may have been edited by hand. Valid JSON only contains newlines between tokens, so replacing them is
        // safe. If the state is not valid JSON, we export it as a string.
        let state = RawValue::from_string(entity.state().replace(['\n', '\r'], " "));
        let line = Self {
            key_base64: key.is_none().then(|| BASE64.encode(&entity.key)),
            key,
            version: entity.version,
            state: state.or_else(|_| serde_json::value::to_raw_value(entity.state())).unwrap_or_default(),
            reminders: BASE64.encode(&entity.reminders),
            changed_ms: entity.changed_ms,
        };
        serde_json::to_string(&line).expect("all fields are representable in JSON")
    }

    /// Parses a line into an entity, returning a human-readable message on failure.
    pub(super) fn read(text: &str) -> Result<StoredEntity, String> {
        let line: Self = serde_json::from_str(text).map_err(|error| describe_json_error(&error))?;
        let decode = |field, text: &str| {
            BASE64.decode(text.as_bytes()).map_err(|error| format!("invalid base64 in `{field}`: {error}"))
        };
        let key = match (line.key, line.key_base64) {
            (Some(key), None) => key.into_bytes(),
            (None, Some(key)) => decode("key_base64", &key)?,
            _ => return Err("expected exactly one of `key` and `key_base64`".to_owned()),
        };
        if !(1..=MAX_KEY).contains(&key.len()) {
            return Err(format!("invalid key length {}: expected 1 to {MAX_KEY} bytes", key.len()));
        }
        let state = Some(line.state.get().to_owned());
        let reminders = decode("reminders", &line.reminders)?;
        Ok(StoredEntity { key, version: line.version, state, reminders, ..StoredEntity::default() })
    }
}

/// Formats a parse error without its line number, which is always 1 because each line is parsed separately.
fn describe_json_error(error: &serde_json::Error) -> String {
    let problem = error.to_string().replace(" at line 1 ", " at ");
    if error.is_data() {
        return problem;
    }
    format!("{problem}; the file must contain one JSON object per line, as written by `outpost entity export`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_preserves_binary_keys_and_large_numbers() {
        for (key, state) in [(&b"ada\n"[..], r#"{"n":340282366920938463463374607431768211455}"#), (b"\xff", "null")] {
            let entity = StoredEntity {
                key: key.to_vec(),
                version: 2,
                state: Some(state.to_owned()),
                reminders: vec![1, 2],
                ..StoredEntity::default()
            };
            assert_eq!(ExportLine::read(&ExportLine::write(&entity)), Ok(entity));
        }
        assert!(ExportLine::read(r#"{"version": 1, "state": 1}"#).unwrap_err().contains("exactly one of `key`"));
    }
}
