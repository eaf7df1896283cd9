//! Delivers what was saved earlier: events, one-way calls, reminders and the runs of jobs.
//!
//! ```text
//! events:    the outbox's next entry ─┐                 ┌─ delivered
//! reminders: the schedule's next one ─┼─▶ one attempt ──┼─ failed: retried after a backoff, and at last a dead letter
//! jobs:      the log's next run ──────┘                 └─ postponed: it never reached the method, and costs nothing
//! ```
//!
//! A source only says what is due next, and stores the [`Attempts`](outpost_proto::delivery::Attempts) that it gets back.
//! `attempt.rs` decides everything else, in the same way for all of them.
//!
//! **Invariant:** whatever was committed is delivered at least once, or is a dead letter that `status` shows (INV-13).

pub(crate) mod attempt;
mod attempts;
pub(crate) mod call;
pub(crate) mod cron;
pub(crate) mod events;
pub(crate) mod jobs;
pub(crate) mod reminders;
pub(crate) mod routes;
mod source;
