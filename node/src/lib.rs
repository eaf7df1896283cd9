//! Transactional jobs, live pages and movable modules, on top of axum and sqlx.
//!
//! Keep your routers, your queries and your PostgreSQL, and add:
//!
//! - **Transactional jobs.** One transaction commits a row and its jobs, and a job's own transaction commits exactly
//!   once. You don't need a queue server.
//! - **Live pages.** A `GET` handler runs again when its data changes, and every open page updates.
//! - **Modules that can move.** Write one program and run it as a monolith, in which calls between modules are plain
//!   function calls. When a module needs its own machine, move it there while it runs.
//! - **Entities**, for a key that everyone writes at once, or for a stateful session.
//!
//! # Example
//!
//! This program takes orders, brews each of them in a background job, and shows the count on a live page. It needs the
//! `sqlx` feature. `outpost new NAME` generates a similar project.
//!
//! ```no_run
//! use axum::extract::State;
//! use axum::response::{Html, Redirect};
//! use axum::{Router, routing::get};
//! use outpost::prelude::*;
//!
//! #[derive(Clone, Dependencies)]
//! struct Site {
//!     db: Db,
//!     jobs: JobQueue<BaristaHandle>,
//!     changes: Broadcast<()>,
//! }
//!
//! /// Runs again whenever "orders" changes, on any node.
//! async fn show(live: Live, site: State<Site>) -> web::Result<Html<String>> {
//!     live.depends_on(&site.changes, "orders");
//!     let count = sqlx::query_scalar("SELECT count(served_by) FROM orders");
//!     let served: i64 = count.fetch_one(&site.db).await?;
//!     Ok(Html(format!(
//!         r#"<script src="/outpost-live.js" defer></script>
//!         <h1>Coffees served: {served}</h1>
//!         <form method="post" hx-boost="true"><button>Order</button></form>"#
//!     )))
//! }
//!
//! /// Commits the row and its job together.
//! async fn order(site: State<Site>) -> web::Result<Redirect> {
//!     let mut tx = site.db.begin().await?;
//!     let insert = sqlx::query_scalar("INSERT INTO orders (drink) VALUES ('Coffee') RETURNING id");
//!     let id = insert.fetch_one(&mut *tx).await?;
//!     site.jobs.enqueue_in(&mut tx, BaristaCall::brew(id))?;
//!     tx.commit().await?;
//!     Ok(Redirect::to("/"))
//! }
//!
//! struct Barista {
//!     changes: Broadcast<()>,
//! }
//!
//! #[outpost::service]
//! impl Barista {
//!     /// Its changes in `tx` take effect exactly once, even if a node crashes.
//!     pub async fn brew(&self, tx: &mut Tx, order: i64) -> outpost::Result<()> {
//!         let update = sqlx::query("UPDATE orders SET served_by = 'Ada' WHERE id = $1");
//!         update.bind(order).execute(&mut **tx).await?;
//!         self.changes.send_in(tx, "orders", ())?;
//!         Ok(())
//!     }
//! }
//!
//! async fn site(site: Site) -> Result<Router, BoxError> {
//!     Ok(Router::new().route("/", get(show).post(order)).with_state(site))
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     App::new("cafe", "1.0.0")
//!         .add(Module::web("site", site))
//!         .add(Module::service("barista", |changes| Barista { changes }))
//!         .main()
//! }
//! ```
//!
//! Run `outpost dev` to start three local nodes, and `outpost move barista --to node-2` to move a module while it is
//! working.
//!
//! # Concepts
//!
//! | Term | Description | See |
//! |---|---|---|
//! | Application | A set of modules, together with a command-line interface | [`App`] |
//! | Module | A named unit of placement, with a factory that builds services or a router | [`Module`], [`macro@service`] |
//! | Node | A running instance of the application. Every node runs the same program | [`Node`] |
//! | Transaction | SQL that commits jobs and events along with its rows | `Db`, `Tx`, [`sql`] |
//! | Job | A call that is saved now and run later, with retries | [`JobQueue`], [`Queue`], [`CronJob`] |
//! | Event | A message that is committed with a change, and then delivered to each subscriber | [`Topic`], [`Outbox`] |
//! | Live page | A page that updates when what it has read changes | `web::Live`, `Presence` |
//! | Broadcast | Pub/sub messages that are only sent to current subscribers | [`Broadcast`] |
//! | Handle | A typed client that calls a module wherever it is running | [`Handle`] |
//! | State | Data that moves with a module. Its class determines what survives a crash | [`State`], [`StateClass`] |
//! | Entity | The state of one key, with a single writer, its indexes and its reminders | [`Module::entities`], [`Entity`] |
//!
//! A module declares its dependencies as parameters of its factory. See [`Module::new`] for the supported types.
//!
//! # Feature flags
//!
//! | Name | Description | Default |
//! |---|---|---|
//! | `axum` | Lets axum handlers return [`web::Error`], and enables live pages, presence and `web::sse` | Yes |
//! | `entities` | Enables entities, with their queries and reminders | Yes |
//! | `sqlite` | Enables a store in SQLite | Yes |
//! | `postgres` | Enables a store in PostgreSQL | Yes |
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
#[cfg(feature = "entities")]
pub use outpost_entity::{
    AsComponent, Collection, CollectionValue, Component, DetachedEntity, Entity, EntityState, Index, IndexValue, Page,
    Queries, Query, Versions, WithServices,
};
pub use outpost_jobs::{
    call::Call,
    deletion::{DeletionProgress, PrefixDeleter},
    delivery::outcome::Outcome,
    description::{Job, JobAttempt, JobId},
    job_queue::JobQueue,
    outbox::{Outbox, Topic},
    output::{JobOutput, OutputWriter},
    queue::Queue,
    queue_options::{JobLimits, Rate},
    reminder::Reminder,
    reply::{Reply, ReplyMethod},
    transaction::Transaction,
};
#[cfg(feature = "axum")]
pub use outpost_live::{Presence, PresenceGuard};
pub use outpost_module::broadcast::inbox::Gap;
pub use outpost_module::cron::{Cron, CronJob, ParseCronError};
pub use outpost_module::service::{
    envelope::MethodArgs,
    error::{Error, Result},
    metadata::CallMetadata,
    refusal::{Refusal, ServiceError},
    server::RustServer,
};
pub use outpost_module::state::{
    chunks::{SnapshotError, SnapshotReader, SnapshotWriter},
    serde_state::SerdeState,
    snapshot::{Snapshot, State},
};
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
        App, Broadcast, Config, Context, Cron, Dependencies, Handle as _, JobQueue, Module, Outbox, Outcome, Refusal,
        Reply, ServiceError, Shards, StateClass, Topic, web,
    };
    #[cfg(feature = "entities")]
    pub use crate::{Collection, Entity, Index, Queries, WithServices};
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
