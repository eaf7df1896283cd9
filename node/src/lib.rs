//! Write one Rust program out of gRPC modules, run it as a monolith, and place its modules on other nodes while it runs.
//!
//! # A whole program
//!
//! `outpost new NAME` writes a project like this one. Its `build.rs` calls `outpost_build::compile` on one file:
//!
//! ```proto
//! syntax = "proto3";
//! package app.v1;
//! import "outpost/v1/options.proto";
//!
//! service Counter {
//!   option (outpost.v1.key) = "name";
//!   option (outpost.v1.entities) = true;
//!
//!   rpc Get(Name) returns (Count) { option idempotency_level = NO_SIDE_EFFECTS; }
//!   rpc Add(Name) returns (Count);
//! }
//!
//! message Name { string name = 1; }
//! message Count { uint32 value = 1; }
//! ```
//!
//! Each name has a counter, which survives moves and crashes:
//!
//! ```no_run
//! use outpost::{App, BoxError, Entities, Entity, KeyedService, Module, Shards};
//! use tonic::Status;
//! use v1::counter_server::{CounterServer, KeyedCounter};
//! use v1::{Count, Name};
//!
//! # use outpost_docs::v1;
//! # #[cfg(any())]
//! mod v1 {
//!     tonic::include_proto!("app.v1");
//! }
//!
//! struct Counter;
//!
//! impl KeyedCounter for Counter {
//!     type State = u32;
//!
//!     async fn get(&self, count: &Entity<u32>, _: Name) -> Result<Count, Status> {
//!         Ok(Count { value: **count })
//!     }
//!
//!     async fn add(&self, count: &mut Entity<u32>, _: Name) -> Result<Count, Status> {
//!         **count += 1;
//!         Ok(Count { value: **count })
//!     }
//! }
//!
//! async fn counter(counts: Entities<u32>) -> Result<CounterServer<KeyedService<Counter, u32>>, BoxError> {
//!     Ok(CounterServer::new(counts.serve(Counter)))
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     let counter = Module::new("counter", counter).sharded(Shards::default()).durable();
//!     App::new("app", "1.0.0").add(counter).main()
//! }
//! ```
//!
//! `cargo run` serves it on port 7000, by gRPC and as JSON. `outpost dev` runs it on three nodes, and
//! `outpost move counter --to node-2` moves it while it serves.
//!
//! # Concepts
//!
//! | word | meaning | begin at |
//! |---|---|---|
//! | program | the modules, with a command line | [`App`] |
//! | module | a name, and a factory that builds tonic services or a router | [`Module`] |
//! | node | one process of the program; all nodes are alike | [`Node`] |
//! | handle | a typed client: a plain call within a node, and gRPC between two | [`Handle`] |
//! | state | what moves with a module; its class says what a crash does to it | [`State`], [`StateClass`] |
//! | entity | the state of one key, with one writer at a time | [`Entities`], [`Reminder`] |
//! | event | a message that is saved with a change, and delivered afterwards | [`Topic`], [`Outbox`] |
//! | live topic | messages for those who listen now | [`Broadcast`] |
//!
//! A factory takes what its module needs as parameters. [`Module::new`] lists them.
//!
//! # Features
//!
//! | feature | default | what it adds |
//! |---|---|---|
//! | `sqlite` | yes | the store in a file |
//! | `postgres` | yes | the store in PostgreSQL |
//! | `otlp` | yes | the export of traces to OpenTelemetry |
//! | `kubernetes` | | discovery by EndpointSlices, and pools that scale a Deployment |
//! | `kubernetes-client` | | the same, for a program that chooses its own version of k8s-openapi |
//! | `s3` | | checkpoints in S3 |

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
mod broadcast;
mod call;
mod cli;
#[doc(hidden)]
pub mod codegen;
pub mod config;
mod consensus;
mod context;
mod delivery;
mod entity;
mod executor;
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
#[cfg(outpost_simulation)]
mod observer;
mod routing;
mod security;
mod server;
mod state;
mod store;
mod supervision;
mod util;

/// The interface for this project's own simulation.
#[cfg(outpost_simulation)]
#[doc(hidden)]
pub mod simulation {
    pub use crate::{machine::simulated::*, observer::*, store::simulated::*};
}

pub use broadcast::inbox::Gap;
pub use call::{channel::Channel, handle::Handle, stream::Streaming};
pub use config::{ConfigSources, Secret};
pub use context::error_marks::{commit_anyway, retryable};
pub use context::{caller::Caller, deadline::remaining, trace::Trace};
pub use delivery::{
    call::Call,
    cron::{Cron, ParseCronError},
    jobs::Job,
    reminders::reminder::Reminder,
};
pub use entity::{
    DetachedEntity, Durable, DurableMap, Entities, Entity, EntityState, KeyedService, Outbox, Publication, Topic,
    Versions,
};
pub use module::{
    Arguments, Broadcast, Budget, Config, Context, Factory, Module, Parameter, ProgramError, Resource, RestartPolicy,
    ServiceSet, Services, Shards, StartError, StateClass, Subscription, fence, services,
};
#[doc(hidden)]
pub use node::testing;
pub use node::{App, Node, NodeFailure, StopReport, UnknownServiceError};
pub use observe::{
    interceptor::{CallInfo, Interceptor},
    own_metrics::Metrics,
};
pub use outpost_proto::{
    id::{ModuleName, NodeId, ParseModuleNameError, ParseNodeIdError},
    shard::{AsKey, HashRange, Key},
};
/// The library of the metrics that [`Metrics`] takes.
pub use prometheus_client;
pub use security::{ClientIdentity, Token, TrustError};
pub use state::snapshot::{SerdeState, Snapshot, SnapshotError, SnapshotReader, SnapshotWriter, State};

/// What the router of a [web module](Module::web) gets from its node, and gives to it.
pub mod web {
    pub use crate::{
        context::web::{
            ConnectionInfo,
            error_page::error,
            route::{Route, RouteLayer, RouteService, routes},
        },
        host::web::{Body, WebService},
    };
}

/// An error of any type.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
