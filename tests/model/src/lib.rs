//! Models the protocol of moves and take-overs, and checks every state that it can reach within bounds.
//!
//! ```text
//!  world ──▶ protocol ──▶ (step, world) ...      the possible next steps; each rule has a switch
//!    ▲                          │
//!    └── check ◀── canonical ───┘                breadth first, until there is no new state or an invariant breaks
//! ```
//!
//! The model has one module, three hosts and one log. Three things make it as unfriendly as a real cluster:
//!
//! - A host may know an old version of the log, and may skip versions.
//! - Proposals and messages arrive late, or never.
//! - A host may pause anywhere, since nothing says when its next step comes.
//!
//! Time is not a number. A lease holds or has ended, and the leader waits for longer than the host believes in its
//! lease.
//!
//! **Invariants.** The checker looks for a step that breaks one of these:
//!
//! - I1: each epoch has one owner.
//! - I2: no two hosts admit calls at the same time.
//! - I3: the effect of an answered call is in the state that is served. Only a take-over of an `ephemeral` module may
//!   lose it.
//! - I4: no call has its effect twice.
//! - I5: no reply leaves a host after a take-over from it. No caller takes an answer from before a take-over after an
//!   answer from behind it.
//! - I6: the store accepts no write below its fence.
//! - I9: an owner opens only the state that the assignment names.
//!
//! From each state, the cluster must also be able to reach a state in which the owner serves, without the help of a
//! fault.
//!
//! The protocol needs one log, and leaders that grant nothing after they were replaced. Both depend on the voters,
//! which have a model of their own: [`voters`]. A shard follows the protocol as a module does. [`splits`] and
//! [`entities`] model what shards add. The same checker searches all models.
//!
//! **Why the search is our own.** The last property is "always, possibly": the search follows the steps backwards from
//! the good states. Rust's model checker, stateright, can't check that. It checks `always` and, with known gaps where
//! paths meet, `eventually`. It also keeps only 64-bit fingerprints of states, and brings an HTTP server and forty
//! crates. Our search is short, keeps whole states, so that it never takes one for another, and prints the shortest way
//! to a problem.
//!
//! **The model runs the node's own decisions.** Each host has a `migration::Core` of `outpost-placement`, and the log is that
//! crate's `State`: see [`real`]. So a wrong rule in either fails the model. The model writes down only what is around them:
//! the driver, gates, leases, the leader and the network.

pub mod check;
pub mod configuration;
pub mod entities;
pub mod protocol;
pub mod real;
pub mod rule;
pub mod splits;
pub mod step;
pub mod voters;
pub mod world;
