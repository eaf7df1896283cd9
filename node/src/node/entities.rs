//! Selects the node's support for entities, or its stand-in without the `entities` feature.

#[cfg(not(feature = "entities"))]
mod disabled;
#[cfg(feature = "entities")]
mod enabled;

#[cfg(not(feature = "entities"))]
pub(super) use disabled::{ProgramEntities, start_dispatcher, stored_reminders};
#[cfg(feature = "entities")]
pub(super) use enabled::{ProgramEntities, start_dispatcher, stored_reminders};
