//! Defines the reasons why an entity can't be read, written, loaded or saved.

use std::time::Duration;

use outpost_proto::text::with_causes;

use crate::{BoxError, state::error::StateError};

/// The reason why an entity can't be decoded or encoded.
#[derive(Debug, thiserror::Error)]
pub(super) enum EntityError {
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Reminders(#[from] prost::DecodeError),
    #[error("its state has version {version}, and this program knows only up to {current}; run the newer program")]
    NewerVersion { version: i64, current: i64 },
    #[error(
        "its state has version {version}, and this program begins with {oldest}; keep its upgrade in `Module::versions`"
    )]
    OlderVersion { version: i64, oldest: i64 },
    #[error("it panicked: {0}")]
    Panicked(String),
    #[error("the entity is {size} bytes; the limit is {limit}; divide it among more keys")]
    TooLarge { size: usize, limit: usize },
}

/// The reason why a load or a save has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error("it has not answered within {0:?} (`Entities::store_timeout`)")]
    Timeout(Duration),
    #[error("{}", with_causes(&**.0))]
    Failed(BoxError),
}
