//! Tests of the whole shop, in one program: each program that holds a node takes long to build.

#![expect(clippy::unwrap_used, reason = "the helpers are tests too")]

mod architecture;
mod cluster;
