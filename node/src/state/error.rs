//! Defines [`StateError`].

/// A failure to encode or decode a state.
///
/// No variant has a `source`, since each message includes its cause.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateError {
    #[error("the state can't be written as JSON: {0}")]
    WriteJson(JsonError),
    #[error("{0}")]
    ReadJson(JsonError),
    #[error("{0}")]
    WriteMessagePack(rmp_serde::encode::Error),
    #[error("{0}")]
    ReadMessagePack(rmp_serde::decode::Error),
    /// The state's own JSON can't be decoded.
    #[error("the state could not be read back: {0}")]
    ReadBack(JsonError),
    #[error("the state would be read back with another value, in field `{field}`")]
    ChangedField { field: String },
    /// The stored state has an unknown field that the next change would drop.
    #[error(
        "this program would drop its field `{field}`; run the program that has written it, or remove the field by an \
         upgrade (`Module::versions`)"
    )]
    DroppedField { field: String },
    /// Two versions of the program write different fields into an opaque value.
    #[error("this could not be rolled back, since only one version would keep `{field}`")]
    OpaqueFieldDiffers { field: String },
}

/// An error of serde_json, with the path of its field if that is known.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JsonError {
    /// The field comes last, since its path may be longer than what `outpost status` shows.
    #[error("{}, in field `{}`", .0.inner(), .0.path())]
    InField(serde_path_to_error::Error<serde_json::Error>),
    #[error("{0}")]
    WithoutField(serde_json::Error),
}
