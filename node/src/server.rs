//! The node's listeners: `ingress` for clients and peer nodes, `admin` for operators, `health` for orchestrators, and
//! `metrics` for Prometheus.
//!
//! **Invariant:** listeners never modify cluster state directly. They read it through `view` and submit changes as
//! proposals to the placement log.

pub(crate) mod admin;
pub(crate) mod grpc_health;
pub(crate) mod health;
pub(crate) mod ingress;
pub(crate) mod metrics;
pub(crate) mod plain_http;
pub(crate) mod pool_service;
pub(crate) mod reflection;
pub(crate) mod reports;
pub(crate) mod view;

pub(crate) use grpc_health::GrpcHealth;
pub(crate) use health::NodePhase;
pub(crate) use ingress::{
    Frontend, Incoming, IngressServer, Intake,
    web::{WebRoute, sockets::SocketTracker},
};
pub(crate) use metrics::Telemetry;
pub(crate) use reflection::Reflection;
pub(crate) use view::{ClusterHandle, ModuleEntry, NodeInfo};
