//! A bounded model checker for the move and failover protocol.
//!
//! ```text
//!  world ──▶ protocol ──▶ (step, world) ...      the enabled steps; each rule can be turned off
//!    ▲                          │
//!    └── check ◀── canonical ───┘                breadth first, until no new states remain or an invariant fails
//! ```
//!
//! The model consists of one module, three hosts and one log. Like a real cluster, it is fully asynchronous:
//!
//! - A host's view of the log may be stale, and may skip versions.
//! - Proposals and messages may be delayed or lost.
//! - A host may pause for any length of time between steps.
//!
//! Time is not modeled numerically. A lease is either valid or expired, and the leader is assumed to wait longer than
//! the host considers its lease valid.
//!
//! # Invariants
//!
//! The checker searches for a step that violates any of the following properties. Each property is labeled with the
//! invariant in `ARCHITECTURE.md` that it supports.
//!
//! - INV-1: Each epoch has exactly one owner.
//! - INV-1: No two hosts admit calls at the same time.
//! - INV-1: A host sends no responses after it has been failed over, and a caller never accepts a pre-failover response
//!   after a post-failover one.
//! - INV-2: No call takes effect twice.
//! - INV-3: The effect of an acknowledged call is present in the served state. It may only be lost in the failover of
//!   an `ephemeral` module.
//! - INV-3: An owner only serves the state specified by the assignment.
//! - INV-12: The store accepts no writes below its fence.
//!
//! In addition, a state in which the owner is serving must be reachable from every state without relying on a fault.
//!
//! The protocol requires a single log, and leases that have ended before a failover commits. Both come from the store,
//! which is modeled separately in [`coordination`]. Shards follow the same protocol as modules, and [`splits`],
//! [`entities`] and [`suspicion`] cover their additional behavior. All models use the same checker.
//!
//! # Why not stateright?
//!
//! The recovery property has the form "always possibly", and is checked by searching backward from the healthy states.
//! stateright only supports `always` and `eventually`, the latter with known gaps where paths join. It also stores only
//! 64-bit fingerprints of states, and pulls in an HTTP server and forty crates. Our checker is small, stores complete
//! states so that collisions are impossible, and prints the shortest counterexample.
//!
//! # Production code in the model
//!
//! Each host runs the `MoveCore` from `outpost-placement`, and the log is that crate's `State` (see [`real`]), so
//! a bug in either one fails the check. Only their environment is modeled by hand: the driver, gates, leases, the
//! leader and the network.

pub mod check;
pub mod configuration;
pub mod coordination;
pub mod described_step;
pub mod entities;
pub mod protocol;
pub mod real;
pub mod rule;
pub mod splits;
pub mod step;
pub mod suspicion;
pub mod world;
