//! What a node does for the entities of its program.

#[cfg(not(feature = "entities"))]
mod disabled;
#[cfg(feature = "entities")]
mod enabled;

#[cfg(not(feature = "entities"))]
pub(super) use disabled::{ProgramEntities, start_dispatcher, stored_reminders};
#[cfg(feature = "entities")]
pub(super) use enabled::{ProgramEntities, start_dispatcher, stored_reminders};
