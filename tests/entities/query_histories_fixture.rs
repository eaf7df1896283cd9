//! The cluster that checks indexes (INV-21), unique values (INV-22) and followers (INV-23) in real processes, while
//! shards move and split and nodes crash.
//!
//! `.ci/slow faults/queries` runs the tests at full size.

use crate::faulty_cluster::FaultyCluster;

pub(crate) const CURRENT: &str = "inventory";
/// The version of the application that doesn't declare the `tag` index.
pub(crate) const PREVIOUS: &str = "previous-inventory";

pub(crate) async fn start_cluster(url: &str) -> FaultyCluster {
    FaultyCluster::start(url, CURRENT, &["inventory"]).await
}
