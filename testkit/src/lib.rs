//! Tests an Outpost program on a cluster in the test's own process.
//!
//! ```ignore
//! #[tokio::test]
//! async fn cart_survives_a_move() {
//!     let cluster = outpost_testkit::nodes(3).start(shop::app).await;
//!     let cart: CartHandle = cluster.handle("n1");
//!     cart.add(two_mugs()).await.unwrap();
//!     cluster.move_module("cart", "n2").await;
//!     assert_eq!(cart.get(ada()).await.unwrap().get_ref().lines.len(), 1);
//! }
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
