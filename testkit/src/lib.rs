//! Utilities for testing an Outpost application on an in-process cluster.
//!
//! ```
//! # use outpost_docs::{app, v1::{CounterHandle, Name}};
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), tonic::Status> {
//! // `app` is the function that builds your application's `App`.
//! let cluster = outpost_testkit::nodes(3).start(app).await;
//! let counter: CounterHandle = cluster.handle("n1");
//! counter.add(Name { name: "ada".into() }).await?;
//! cluster.move_module("counter", "n2").await;
//! assert_eq!(counter.get(Name { name: "ada".into() }).await?.get_ref().value, 1);
//! # Ok(()) }
//! ```
//!
//! - [`nodes`] creates a [`Setup`], which you can use to change settings, install [fakes](Setup::fake) or [force
//!   serialization](Setup::encode_all_calls) of all calls.
//! - [`TestCluster`] can move modules, kill nodes, partition the network and [upgrade](TestCluster::upgrade) the
//!   application. [`TestStore`] injects store failures and latency.
//! - With the `sqlx` feature, `Setup::postgres` gives the test a migrated PostgreSQL database of its own.
//! - [`LivePage`] follows a live page without a browser.
//! - [`until`] and [`within`] wait for a condition, and panic with a descriptive message if they time out.
//!
//! The cluster consists of real nodes that communicate over loopback. Set `RUST_LOG=info` to see their logs.

mod cluster;
mod data;
#[cfg(feature = "sqlx")]
mod database;
mod http;
mod live_page;
mod network;
mod pause;
mod port;
mod setup;
mod start;
mod store;
mod time;
pub mod view;
mod wait;

pub use cluster::TestCluster;
pub use live_page::LivePage;
pub use outpost_proto::admin::v1 as admin;
pub use port::Port;
pub use setup::{Setup, connection, nodes};
pub use store::TestStore;
pub use wait::{until, within};
