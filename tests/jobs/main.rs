//! Integration tests for job queues, limits, retries, schedules and job output.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod attempts;
mod cron;
mod database_copies;
mod database_takeovers;
mod fairness;
mod fixture;
mod handovers;
mod job_queue;
mod limits;
mod order;
mod output;
mod protobuf;
mod result_expiry;
mod retries;
mod schedules;
