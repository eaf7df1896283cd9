//! Tests an Outpost program on a cluster in the test's own process.
//!
//! ```
//! # use outpost_docs::{app, v1::{CounterHandle, Name}};
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), tonic::Status> {
//! // `app` is the function that returns your program's `App`.
//! let cluster = outpost_testkit::nodes(3).start(app).await;
//! let counter: CounterHandle = cluster.handle("n1");
//! counter.add(Name { name: "ada".into() }).await?;
//! cluster.move_module("counter", "n2").await;
//! assert_eq!(counter.get(Name { name: "ada".into() }).await?.get_ref().value, 1);
//! # Ok(()) }
//! ```
//!
//! - [`nodes`] begins a [`Setup`]: settings, [fakes](Setup::fake), and [calls through the codec](Setup::encode_all_calls).
//! - [`TestCluster`] moves modules, kills nodes, and cuts the network. [`TestStore`] fails or slows the store.
//! - [`until`] and [`within`] wait. A wait that fails panics with its reason, and with what it saw last.
//!
//! The nodes are real, and talk over loopback. `RUST_LOG=info` shows their logs.

mod cluster;
mod network;
mod port;
mod setup;
mod start;
mod store;
mod time;
pub mod view;
mod wait;

pub use cluster::TestCluster;
pub use outpost_proto::admin::v1 as admin;
pub use port::Port;
pub use setup::{Setup, connection, nodes};
pub use store::TestStore;
pub use wait::{until, within};
