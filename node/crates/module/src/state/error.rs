//! State serialization errors.

/// An error encoding or decoding state.
///
/// Each message already includes its cause, so none of the variants has a `source`.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    #[error("failed to serialize state as JSON: {0}")]
    WriteJson(JsonError),
    #[error("{0}")]
    ReadJson(JsonError),
    #[error("{0}")]
    WriteMessagePack(rmp_serde::encode::Error),
    #[error("{0}")]
    ReadMessagePack(rmp_serde::decode::Error),
    /// The state was serialized to JSON, but the result could not be deserialized.
    #[error("serialized state cannot be deserialized again: {0}")]
    ReadBack(JsonError),
    #[error("state does not survive a serialization round trip: value changed in field `{field}`")]
    ChangedField { field: String },
    /// The stored state contains an unknown field that would be lost on the next write.
    #[error(
        "stored state has an unknown field `{field}` that this version cannot preserve; run the version that wrote \
         it, or remove the field in an upgrade (`Module::versions`, or `Collection::versions` for a row)"
    )]
    DroppedField { field: String },
    /// Two versions of the program serialize different fields inside an opaque value.
    #[error(
        "cannot roll back this state change: field `{field}` would be lost when switching between the old and new \
         versions"
    )]
    OpaqueFieldDiffers { field: String },
}

/// A `serde_json` error, with the path to the offending field if it is known.
#[derive(Debug, thiserror::Error)]
pub enum JsonError {
    /// The path is printed last because it can be long and `outpost status` truncates messages.
    #[error("{}{}", .0.inner(), in_field(.0.path()))]
    InField(serde_path_to_error::Error<serde_json::Error>),
    #[error("{0}")]
    WithoutField(serde_json::Error),
}

fn in_field(path: &serde_path_to_error::Path) -> String {
    if path.iter().next().is_none() { String::new() } else { format!(", in field `{path}`") }
}
