//! The engine that runs the attempts of every stored call.
//!
//! The engine owns an attempt's ID, timeout, backoff and dead-lettering. A source only says what is due next. Jobs are
//! one such source, and those that belong to entities are in `outpost-entity`.

pub mod attempt;
pub mod attempts;
pub mod cron;
pub mod outcome;
pub mod routes;
pub mod running;
pub mod saved_call;
pub mod source;
