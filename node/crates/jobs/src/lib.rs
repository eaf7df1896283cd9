//! Stored calls, which are saved now and run later: jobs, events, one-way calls, replies and cron runs.
//!
//! # The path of a job
//!
//! ```text
//! any node:  job_queue: enqueue_in ─▶ new_job ─▶ messages ─▶ the transaction commits the row ─▶ a notice
//!
//! a host:    runner::worker claims the row ─▶ runner::claimed_attempt ─▶ delivery::engine: ID and timeout
//!            ─▶ delivery::saved_call calls the method ─▶ runner::transition decides the next state
//!
//! any node:  runner::sweeper releases the claims of dead processes, and ends cancelled and expired jobs
//!            runner::backlog counts the jobs, and wakes the workers that have missed a notice
//! ```
//!
//! Every decision about a job is made in this crate. To follow one down to the database, continue in this order:
//!
//! 1. `outpost-sqlx` has the transactions at both ends. Its `commit` stores the messages of a `Tx`. Its `method` and
//!    `delivery` begin the `Tx` of a method, and end the job in the same commit.
//! 2. `outpost-store` has the row and the statements in `jobs`, the ID of an attempt in `delivery`, and the SQL functions
//!    `outpost_send` and `outpost_end_job` in `migrations`.
//!
//! The call to the method takes the same route as any other call, with that ID in a header.
//!
//! A job is a row in the store that belongs to no node. Notices are broadcasts, and only hints: whoever receives one
//! reads the store. The events and one-way calls of a SQL transaction are jobs too. Those of an entity wait in its shard's
//! outbox instead, which `outpost-entity` delivers with the same [`delivery`] engine, as it does reminders.
//!
//! # The states of a job
//!
//! ```text
//! blocked ───▶ scheduled ─── due ───▶ ready ◀────────── retry by hand ───────┐
//!                  ▲                  │   ▲                                  │
//!                  │            claimed   interrupted                        │
//!                  │                  ▼   │                                  │
//!                  └───── error ───── running ─── out of attempts ───▶ dead letter
//!                                        │
//!                                        └─── Ok ───▶ succeeded
//!
//! any unfinished state ─┬─── cancel ─────▶ cancelled
//!                       └─── deadline ───▶ failed
//! ```
//!
//! A new job is ready, unless it has a delay, or is blocked by an earlier job of its *sequence*. A job also fails if its
//! error is final. A cron job is scheduled again whenever it ends.
//!
//! This is an internal crate of `outpost-rs`, and has no stable API.
//! It may use `outpost-module` and the crates below that.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::new_without_default,
    reason = "`pub` means shared with the node's other crates"
)]

pub mod call;
pub mod cancellation;
pub mod cron;
pub mod deletion;
pub mod delivery;
pub mod description;
pub mod job_queue;
pub mod messages;
pub mod new_job;
pub mod operator;
pub mod outbox;
pub mod outbox_routes;
pub mod output;
pub mod queue;
pub mod queue_options;
pub mod reminder;
pub mod reply;
pub mod routes;
pub mod runner;
pub mod sample;
pub mod transaction;
