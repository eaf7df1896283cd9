//! Write one Rust program out of gRPC modules, and run it as a monolith.
//!
//! ```text
//!                        ┌──────────────────────── node ───────────────────────┐
//! any gRPC client ═════▶ │ ingress ─▶ table ─┬─▶ cart ────handle───▶ pricing   │
//! browser (gRPC-Web) ══▶ │                   ├─▶ checkout ─handle──▶ payment   │  a handle call is
//!                        │ channel ─────────▶└─▶ ...                           │  a call of the trait's method
//! outpost (operator) ──▶ │ admin                                               │
//!                        └─────────────────────────────────────────────────────┘
//! ```
//!
//! A **module** is a name and a factory that builds tonic services; any tonic server is one. A module gets **handles**
//! of the services that it calls as parameters of its factory: typed clients that call the service's trait directly
//! when it is in the same process. Everything else can use the node's in-process [`Channel`], or connect from outside.
//!
//! - [`App`] makes a program out of modules, with a command line of its own. Start here.
//! - [`Module`] describes a module. Its factory can take a [`Context`], a [`Config`] and a [`State`].
//! - A [`StateClass`] says what a move or a crash does to that state. A [`Budget`] limits the module's share of a node.
//! - [`Module::sharded`] spreads a module over nodes by key. [`Entities`] gives each key a state of its own.
//! - [`Module::durable`] keeps those in the node's store. [`Durable`] and [`DurableMap`] do that for any service.
//! - [`Handle`], [`Streaming`] and [`Channel`] make calls. An [`Interceptor`] runs around them, and a [`Trace`] follows them.
//! - [`Node`] is a running program, for tests and for programs with a `main` of their own.

/// Implements `Debug` for a type with some of its fields. The other fields have no `Debug`, or would print too much.
macro_rules! debug_fields {
    ($type:ident { $($field:ident),* }) => {
        impl std::fmt::Debug for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($type))$(.field(stringify!($field), &self.$field))*.finish_non_exhaustive()
            }
        }
    };
}

mod architecture;
mod call;
mod cli;
#[doc(hidden)]
pub mod codegen;
pub mod config;
mod consensus;
mod context;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzzing;
mod host;
mod link;
mod machine;
#[cfg(feature = "measure")]
#[doc(hidden)]
pub mod measure;
mod membership;
mod migration;
mod module;
mod node;
mod observe;
#[cfg(feature = "simulation")]
mod observer;
mod outbox;
mod routing;
mod security;
mod server;
mod store;
mod supervision;
mod topics;

/// The interface for this project's own simulation.
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub mod simulation {
    pub use crate::{machine::simulated::*, observer::*, store::simulated::*};
}

pub use call::{channel::Channel, handle::Handle, stream::Streaming};
pub use config::{Secret, Sources};
pub use context::{caller::Caller, deadline::remaining, trace::Trace};
pub use host::retryable::retryable;
pub use module::{
    Arguments, Broadcast, Budget, Config, Context, Durable, DurableMap, Entities, Entity, EntityState, Factory,
    KeyedService, Module, Outbox, OwnStore, Parameter, ProgramError, Publication, Reminder, Resource, Restart,
    SerdeState, ServiceSet, Services, Shards, Snapshot, SnapshotError, SnapshotReader, SnapshotWriter, StartError,
    State, StateClass, Store, StoredEntity, Subscription, Topic, Versions, fence, services,
};
#[doc(hidden)]
pub use node::testing;
pub use node::{App, Failure, NoService, Node, StopReport};
pub use observe::{
    interceptor::{CallInfo, Interceptor},
    own_metrics::Metrics,
};
pub use outbox::{
    call::Call,
    cron::{BadCron, Cron},
};
pub use outpost_proto::{
    id::{BadModuleName, BadNodeId, ModuleName, NodeId},
    shard::{AsKey, HashRange, Key},
};
/// The library of the metrics that [`Metrics`] takes.
pub use prometheus_client;
pub use security::{Client, Token, TrustError};
pub use topics::inbox::Gap;

/// What the router of a [web module](Module::web) gets from its node, and gives to it.
pub mod web {
    pub use crate::{
        context::web::{
            Remote,
            error::error,
            route::{Route, RouteLayer, RouteService, routes},
        },
        host::web::{Body, WebService},
    };
}

/// An error of any type.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The pages of documentation whose examples are compiled.
#[cfg(doctest)]
#[doc = include_str!("../../docs/state.md")]
#[doc = include_str!("../../docs/resources.md")]
#[doc = include_str!("../../docs/security.md")]
#[doc = include_str!("../../docs/supervision.md")]
#[doc = include_str!("../../docs/traces.md")]
struct Pages;
