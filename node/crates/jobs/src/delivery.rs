//! The engine that runs the attempts of every stored call.
//!
//! ```text
//! events:    next outbox entry ─┐                 ┌─ delivered
//! reminders: next due reminder ─┼─▶ one attempt ──┼─ failed: retried with backoff, eventually dead-lettered
//! jobs:      next claimed job ──┘                 └─ postponed: never reached the method, so it is not counted
//! ```
//!
//! The engine owns an attempt's ID, timeout, backoff and dead-lettering. A source only chooses the next due delivery, and
//! persists its [`Attempts`](outpost_proto::delivery::Attempts). Those that belong to entities are in `outpost-entity`.
//!
//! **Invariant:** every committed delivery is delivered at least once, reaches the deadline that its sender has set, or
//! ends in a reply or in a dead letter that is reported by `outpost status` (INV-13).

pub mod engine;
pub mod outcome;
pub mod permits;
pub mod retries;
pub mod running;
pub mod saved_call;
pub mod source;
