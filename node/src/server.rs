//! Runs the listeners of a node: for clients and other nodes (`ingress`), operators (`admin`), orchestrators (`health`)
//! and Prometheus (`metrics`).
//!
//! **Invariant:** no listener changes the cluster by itself. Listeners read it through `view`, and propose changes to
//! the log.

pub(crate) mod admin;
pub(crate) mod grpc_health;
pub(crate) mod health;
pub(crate) mod ingress;
pub(crate) mod metrics;
pub(crate) mod plain_http;
pub(crate) mod reflection;
pub(crate) mod reports;
pub(crate) mod seats;
pub(crate) mod view;

pub(crate) use grpc_health::GrpcHealth;
pub(crate) use health::Phase;
pub(crate) use ingress::{
    Front, Intake, Server,
    web::{Site, sockets::Sockets},
};
pub(crate) use metrics::Telemetry;
pub(crate) use reflection::Reflection;
pub(crate) use view::{Facts, ModuleEntry, View};
