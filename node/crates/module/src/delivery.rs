//! The engine that runs the attempts of every stored call, and cron jobs, which need nothing else.
//!
//! The engine owns an attempt's ID, timeout, backoff and dead-lettering. A source only says what is due next. The
//! sources that need the store are in `outpost-entity`.

pub mod attempt;
pub mod attempts;
pub mod cron;
pub mod jobs;
pub mod running;
pub mod source;
