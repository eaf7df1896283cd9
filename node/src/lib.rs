//! A framework for building modular monoliths that can scale out into a cluster.
//!
//! With Outpost, you write a single Rust program made up of modules, each of which has [Rust services](macro@service),
//! [tonic] services or an HTTP router. Run it as one process, and calls between modules are plain function calls. Run it
//! on several nodes, and you can move modules between them at runtime, without changing any code.
//!
//! Outpost provides:
//!
//! - **Location-transparent calls.** A typed [`Handle`] calls a module directly when it is in the same process, and
//!   over gRPC when it is not.
//! - **Your own SQL.** One sqlx transaction commits rows, jobs and events, and their handlers take effect exactly once.
//! - **Live migration.** Modules and their in-memory [`State`] move between nodes while serving traffic.
//! - **Virtual actors.** [Entities](Module::entities) are addressed by key, loaded on demand and sharded across the
//!   cluster.
//! - **Durable state.** Entity methods are transactional, and their changes can be persisted to SQLite or PostgreSQL.
//! - **Queries.** An [`Index`] lists entities or keeps a value unique, and a [`Collection`] holds an entity's history.
//!   Both are written in the entity's transaction, and can be watched for changes.
//! - **A transactional outbox.** Events published to a [`Topic`] are committed atomically with the state change, and
//!   then delivered with retries and dead-lettering.
//! - **Timers and pub/sub.** Schedule work with a [`Reminder`] or a [`CronJob`], and push live updates to subscribers
//!   with [`Broadcast`].
//!
//! # Example
//!
//! The following is a complete program that stores a durable counter for each name. You can generate a similar project
//! with `outpost new NAME --entities`, or one that uses SQL tables with `outpost new NAME`.
//!
//! ```no_run
//! use outpost::prelude::*;
//!
//! struct Counter;
//!
//! #[outpost::service]
//! impl Counter {
//!     pub async fn get(&self, count: &Entity<u64>) -> u64 {
//!         **count
//!     }
//!
//!     pub async fn add(&self, count: &mut Entity<u64>, amount: u64) -> u64 {
//!         **count = count.saturating_add(amount);
//!         **count
//!     }
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     let counter = Module::entities("counter", || Counter).public_methods(["get", "add"]);
//!     App::new("app", "1.0.0").add(counter).main()
//! }
//! ```
//!
//! `cargo run` serves the counter over gRPC and JSON on port 7000. To try it as a cluster, run `outpost dev` to start
//! three local nodes, then `outpost move counter --to node-2` to move the module while it is serving requests.
//!
//! # Concepts
//!
//! | Term | Description | See |
//! |---|---|---|
//! | Application | A set of modules, together with a command-line interface | [`App`] |
//! | Module | A named unit of placement, with a factory that builds services or a router | [`Module`] |
//! | Node | A running instance of the application. Every node runs the same program | [`Node`] |
//! | Handle | A typed client that calls a module wherever it is running | [`Handle`] |
//! | State | Data that moves with a module. Its class determines what survives a crash | [`State`], [`StateClass`] |
//! | Entity | A virtual actor: the state for one key, with a single writer at a time | [`Module::entities`], [`Entity`] |
//! | Index | Values of entities, kept sorted for queries | [`Index`], [`Queries`] |
//! | Collection | Ordered rows that belong to one entity | [`Collection`] |
//! | Event | A message that is committed with a state change and delivered afterwards | [`Topic`], [`Outbox`] |
//! | Broadcast | Pub/sub messages that are only sent to current subscribers | [`Broadcast`] |
//!
//! A module declares its dependencies as parameters of its factory. See [`Module::new`] for the supported types.
//!
//! # Feature flags
//!
//! | Name | Description | Default |
//! |---|---|---|
//! | `axum` | Lets axum handlers return [`web::Error`], and enables `web::sse` | Yes |
//! | `sqlite` | Enables storing durable state in SQLite | Yes |
//! | `postgres` | Enables storing durable state in PostgreSQL | Yes |
//! | `sqlx` | Enables `Db`, `Tx` and migrations, for applications that use sqlx with PostgreSQL | No |
//! | `otlp` | Enables exporting traces to an OpenTelemetry collector | No |
//! | `aws-lc` | Uses AWS-LC instead of ring, which adds post-quantum key exchange to TLS | No |
//! | `kubernetes` | Enables pools that scale a Deployment | No |
//! | `kubernetes-client` | Like `kubernetes`, but lets the application select the `k8s-openapi` version | No |
//! | `dns` | Enables resolving external modules through SRV records or a specific name server | No |
//!
//! A node doesn't start if its configuration requires a feature that is disabled, and the error names the feature.

mod architecture;
mod cli;
#[doc(hidden)]
pub mod codegen;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzzing;
mod macros;
#[cfg(feature = "measure")]
#[doc(hidden)]
pub mod measure;
mod module;
mod node;
#[cfg(outpost_simulation)]
mod observer;
mod trace_layer;

/// Hooks for Outpost's deterministic simulation tests. Not part of the public API.
#[cfg(outpost_simulation)]
#[doc(hidden)]
pub mod simulation {
    pub use crate::observer::*;
    pub use outpost_core::machine::simulated::*;
    pub use outpost_sqlite::simulated::*;
}

pub use cli::ServeError;
#[cfg(feature = "sqlx")]
pub use macros::migrate;
pub use macros::{Dependencies, Event, Refusal, service};
pub use module::Module;
#[doc(hidden)]
pub use node::testing;
pub use node::{App, Node, NodeFailure, StopReport, UnknownServiceError};
pub use outpost_call::auth::client::{ClientIdentity, Token};
pub use outpost_call::context::error_marks::{commit_anyway, retry_after};
pub use outpost_call::context::{caller::Caller, deadline::remaining, trace::Trace, wire::Event};
pub use outpost_call::observe::{
    app_metrics::Metrics,
    interceptor::{CallInfo, Interceptor},
};
pub use outpost_call::routing::receivers::{Receivers, Receives};
pub use outpost_call::routing::{channel::Channel, handle::Handle, stream::Streaming};
pub use outpost_core::config::{ConfigSources, Secret};
pub use outpost_entity::{
    AsComponent, Collection, CollectionValue, Component, DeletionProgress, DetachedEntity, Entity, EntityState, Index,
    IndexValue, Page, PrefixDeleter, Queries, Query, Versions, WithServices,
};
pub use outpost_jobs::delivery::outcome::Outcome;
pub use outpost_jobs::queue_options::{JobLimits, Rate};
pub use outpost_jobs::reminder::Reminder;
pub use outpost_jobs::{
    call::Call,
    queue::Queue,
    reply::{Reply, ReplyMethod},
};
pub use outpost_jobs::{
    description::{Job, JobAttempt, JobId},
    output::{JobOutput, OutputWriter},
};
pub use outpost_jobs::{
    job_queue::JobQueue,
    outbox::{Outbox, Topic},
    transaction::Transaction,
};
#[cfg(feature = "axum")]
pub use outpost_live::{Presence, PresenceGuard};
pub use outpost_module::broadcast::inbox::Gap;
pub use outpost_module::cron::CronJob;
pub use outpost_module::cron::{Cron, ParseCronError};
pub use outpost_module::service::{
    envelope::MethodArgs,
    error::{Error, Result},
    metadata::CallMetadata,
    refusal::{Refusal, ServiceError},
    server::RustServer,
};
pub use outpost_module::state::snapshot::{SerdeState, Snapshot, SnapshotError, SnapshotReader, SnapshotWriter, State};
pub use outpost_module::{
    Arguments, Broadcast, Budget, Config, Context, Factory, Parameter, ProgramError, Resource, RestartPolicy,
    ServiceSet, Services, Shards, StartError, StateClass, Subscription, fence, services,
};
pub use outpost_proto::{
    delivery::JobState,
    id::{ModuleName, NodeId, ParseModuleNameError, ParseNodeIdError},
    shard::{AsKey, HashRange, Key},
};
pub use outpost_security::TrustError;
#[cfg(feature = "sqlx")]
pub use outpost_sqlx::{Db, Tx};
/// Re-export of the metrics library used by [`Metrics`].
pub use prometheus_client;
pub use tonic::{Code, Status};
pub use trace_layer::trace_layer;

/// The items that most modules use, for importing with `use outpost::prelude::*;`.
pub mod prelude {
    pub use tonic::Status;

    pub use crate::{
        App, Broadcast, Collection, Config, Context, Cron, Dependencies, Entity, Handle as _, Index, JobQueue, Module,
        Outbox, Outcome, Queries, Refusal, Reply, ServiceError, Shards, StateClass, Topic, WithServices, web,
    };
    #[cfg(feature = "sqlx")]
    pub use crate::{Db, Tx};
    #[cfg(feature = "axum")]
    pub use crate::{Presence, web::Live};
    pub use outpost_core::BoxError;
}

/// Types for applications that have their own tables, apart from `Db` and `Tx`.
pub mod sql {
    pub use outpost_jobs::messages::{DbTransaction, Messages, Ordered};
    #[cfg(feature = "sqlx")]
    pub use outpost_sqlx::{IdempotencyKey, Migrations};
}

/// Types and middleware for the HTTP router of a [web module](Module::web).
pub mod web {
    #[cfg(feature = "axum")]
    pub use outpost_call::web::sse::sse;
    pub use outpost_call::web::{
        ConnectionInfo,
        error_page::{Error, Result},
        route::{Route, RouteLayer, RouteService, routes},
        router::{Body, WebService},
        scheme::expects_https,
    };
    #[cfg(feature = "axum")]
    pub use outpost_live::Live;
}

pub use outpost_core::{BoxError, config};
