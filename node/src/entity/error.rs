//! Error types for encoding, decoding, loading and saving entities.

use std::time::Duration;

use outpost_proto::text::with_causes;

use crate::{BoxError, state::error::StateError};

/// An error that occurred while encoding or decoding an entity.
#[derive(Debug, thiserror::Error)]
pub(super) enum EntityError {
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Reminders(#[from] prost::DecodeError),
    #[error(
        "state version {version} is newer than the latest supported version ({current}); run a newer version of the \
         application"
    )]
    NewerVersion { version: i64, current: i64 },
    #[error(
        "state version {version} is older than the oldest supported version ({oldest}); add an upgrade for it to \
         `Module::versions`"
    )]
    OlderVersion { version: i64, oldest: i64 },
    #[error("panicked while decoding or upgrading the state: {0}")]
    Panicked(String),
    #[error("entity is {size} bytes, which exceeds the limit of {limit}; split its state across multiple keys")]
    TooLarge { size: usize, limit: usize },
}

/// An error that occurred while loading or saving an entity.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoreRequestError {
    #[error("store request timed out after {0:?} (`Entities::store_timeout`)")]
    Timeout(Duration),
    #[error("{}", with_causes(&**.0))]
    Failed(BoxError),
}
