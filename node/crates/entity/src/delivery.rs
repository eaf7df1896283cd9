//! Reliable delivery of deferred calls: events, one-way calls and their replies, reminders and jobs.
//!
//! ```text
//! events:    next outbox entry ─┐                 ┌─ delivered
//! reminders: next due reminder ─┼─▶ one attempt ──┼─ failed: retried with backoff, eventually dead-lettered
//! jobs:      next claimed job ──┘                 └─ postponed: never reached the method, so it is not counted
//! ```
//!
//! Each source is only responsible for choosing the next due delivery and persisting its
//! [`Attempts`](outpost_proto::delivery::Attempts). Timeouts, retries and dead-lettering are implemented in
//! `attempt.rs` and shared by all sources.
//!
//! **Invariant:** every committed delivery is delivered at least once, reaches the deadline that its sender has set, or
//! ends in a reply or in a dead letter that is reported by `outpost status` (INV-13).

pub mod call;
pub(crate) mod events;
pub(crate) mod job_queue;
pub(crate) mod new_job;
pub(crate) mod outbox;
pub mod queue;
pub mod reminders;
pub mod reply;
pub mod routes;
pub mod sample;
pub(crate) mod sender;
