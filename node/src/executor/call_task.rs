//! The task that a call runs in: its own, or that of its connection. [`quickness`](super::inline_tracker) decides between them.

use std::mem;

use super::{StreamExecutor, StreamPlace};
use crate::util::requeue;

/// The place in which a call runs.
#[derive(Debug, Default)]
pub(crate) enum CallTask {
    /// The call has a task of its own, as each call of its door has.
    #[default]
    Own,
    /// The call has a task of its own, and its time counts for the next calls of its method.
    OnTrial,
    /// The call is in the task of its connection until it first waits, and may run its module there.
    Aside,
    /// The call is a part of the connection that has these streams, and may only be forwarded there.
    WithConnection(StreamExecutor),
}

impl CallTask {
    /// Places the stream that a connection begins next.
    pub(crate) fn of_stream(streams: &StreamExecutor, place: StreamPlace) -> Self {
        streams.place_next(place);
        match place {
            StreamPlace::OwnTask => Self::OnTrial,
            StreamPlace::Aside => Self::Aside,
            StreamPlace::WithConnection => Self::WithConnection(streams.clone()),
        }
    }

    /// Returns whether the call has to be timed.
    pub(crate) fn is_watched(&self) -> bool {
        !matches!(self, Self::Own)
    }

    /// Goes to a place where a quick method may run.
    pub(crate) async fn step_aside(&mut self) {
        if let Self::WithConnection(streams) = self {
            streams.clone().move_to(StreamPlace::Aside).await;
            *self = Self::Aside;
        }
    }

    /// Gives the call a task of its own, unless it has one.
    pub(crate) async fn leave(&mut self) {
        match mem::take(self) {
            Self::Own | Self::OnTrial => {}
            Self::Aside => requeue().await,
            Self::WithConnection(streams) => streams.move_to(StreamPlace::OwnTask).await,
        }
    }
}
