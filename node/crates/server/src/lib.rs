//! The node's listeners: `ingress` for clients and peer nodes, `admin` for operators, `health` for orchestrators, and
//! `metrics` for Prometheus.
//!
//! **Invariant:** listeners never modify cluster state directly. They read it through `view` and submit changes as
//! proposals to the placement log.
//!
//! This is an internal crate of `outpost-rs`, and has no stable API.
//! It may use `outpost-module`, `outpost-cluster` and the crates below them, but not entities.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::new_without_default,
    reason = "`pub` means shared with the node's other crates"
)]

pub mod admin;
pub(crate) mod grpc_health;
pub mod health;
pub mod ingress;
pub mod metrics;
pub mod moves;
pub(crate) mod plain_http;
pub mod pool_service;
pub(crate) mod reflection;
pub mod reports;
pub(crate) mod routing;
pub(crate) mod view;

pub use grpc_health::GrpcHealth;
pub use health::NodePhase;
pub use ingress::{
    Frontend, IngressServer, Intake,
    web::{WebRoute, sockets::SocketTracker},
};
pub use metrics::Telemetry;
pub use reflection::Reflection;
pub use view::{ClusterHandle, ModuleEntry, NodeInfo};
