//! Tracks whether a call runs on its own task or on the task of its connection.
//!
//! The decision is made by [`inline_tracker`](super::inline_tracker).

use std::mem;

use outpost_core::util::requeue;

use super::{StreamExecutor, StreamPlacement};

/// The task on which a call is currently running.
#[derive(Debug, Default)]
pub enum CallTask {
    /// The call runs on its own task and is not a candidate for inlining.
    #[default]
    Own,
    /// The call runs on its own task, and is timed to decide whether later calls to the method can run inline.
    Timed,
    /// The call runs inline on the connection's task until it first yields. Module code is allowed to run here.
    Inline,
    /// The call is polled together with its connection. It can be forwarded from here, but must not run module code.
    WithConnection(StreamExecutor),
}

impl CallTask {
    /// Sets the placement of the connection's next stream and returns the corresponding state.
    pub fn of_stream(streams: &StreamExecutor, place: StreamPlacement) -> Self {
        streams.place_next(place);
        match place {
            StreamPlacement::OwnTask => Self::Timed,
            StreamPlacement::Inline => Self::Inline,
            StreamPlacement::WithConnection => Self::WithConnection(streams.clone()),
        }
    }

    /// Returns `true` if the call should be timed.
    pub fn is_watched(&self) -> bool {
        !matches!(self, Self::Own)
    }

    /// Detaches the call from its connection so that it can run module code inline.
    pub async fn run_inline(&mut self) {
        if let Self::WithConnection(streams) = self {
            streams.clone().move_to(StreamPlacement::Inline).await;
            *self = Self::Inline;
        }
    }

    /// Moves the call to its own task, if it does not already have one.
    pub async fn leave(&mut self) {
        match mem::take(self) {
            Self::Own | Self::Timed => {}
            // An inline stream is spawned as soon as it returns `Pending`, so yielding once is enough to move it.
            Self::Inline => requeue().await,
            Self::WithConnection(streams) => streams.move_to(StreamPlacement::OwnTask).await,
        }
    }
}
