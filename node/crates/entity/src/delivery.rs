//! The stored calls that belong to entities: their outbox, and their reminders.
//!
//! Both are sources for the delivery engine of `outpost-jobs`.

pub(crate) mod events;
pub mod reminders;
pub(crate) mod sample;
mod sender;
