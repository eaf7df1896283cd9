//! Checks indexes (INV-21), unique values (INV-22) and followers (INV-23) in real processes, while shards move and
//! split and nodes crash.
//!
//! `.ci/slow queries` runs the tests at full size.

mod followers;
mod indexes;
mod model;

use crate::histories::cluster::FaultyCluster;

const CURRENT: &str = "inventory";
/// The version of the application that doesn't declare the `tag` index.
const PREVIOUS: &str = "previous-inventory";

async fn start_cluster(url: &str) -> FaultyCluster {
    FaultyCluster::start(url, CURRENT, &["inventory"]).await
}
