//! The runtime of a module instance: its factory, context, tasks, resources and state, its broadcasts and its supervision.
//!
//! ```text
//! factory parameters ─▶ requirements, known before any module code runs
//!                   └─▶ start: run factories concurrently ─▶ slots: ready for calls
//! ```
//!
//! This is an internal crate of `outpost-rs`, and has no stable API.
//! It may use `outpost-call`, `outpost-store` and the crates below them.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::new_without_default,
    reason = "`pub` means shared with the node's other crates"
)]

pub(crate) mod error;

pub mod broadcast;
mod budget;
pub mod builder_call;
pub mod canonical;
mod context;
pub mod cron;
pub mod data;
mod direct_access;
pub mod factory;
pub mod fence;
mod periodic;
mod program_error;
mod provider;
mod resource;
pub mod service;
mod sharding;
mod shared;
mod start;
pub mod state;
pub mod state_class;
pub mod state_factory;
pub mod supervision;
mod tasks;

pub use broadcast::parameter::{Broadcast, CommitHooks, Subscription};
pub use budget::Budget;
pub(crate) use context::callable;
pub use context::{Config, Context, ContextParts, LocalProcess, Ownership};
pub(crate) use direct_access::direct_of;
pub use direct_access::{DirectAccess, Limits, built};
pub use error::StartError;
pub use factory::{
    BuiltService, ErasedFactory, Factory, FactoryInputs, Parameter, Requirements, ServiceSet, Services, services,
};
pub use program_error::ProgramError;
pub use provider::{Arguments, NodeFactoryInputs, NodeFunction, build_resources};
pub use resource::{Resource, Resources};
pub use sharding::Shards;
pub use shared::SharedValues;
pub use start::start;
pub use state_class::StateClass;
pub use state_factory::{EntityLimits, StateFactory, StateParameter};
pub use tasks::{Replacement, RestartPolicy, Tasks};

/// The name used in reports when a module's factory stalls a thread.
pub const FACTORY: &str = "the factory";
/// The name used in reports when a [`Context::on_activate`] hook stalls a thread.
pub const ACTIVATION: &str = "the activation";
