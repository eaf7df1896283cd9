//! The built tool, as a shell sees it.

#![expect(clippy::unwrap_used, reason = "the helpers are tests too")]

mod cli;
mod cluster;
mod deliveries;
mod dev;
mod entities;
mod fake;
mod json;
mod moving;
mod tool;
mod traffic;
