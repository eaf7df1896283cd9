//! Picks a default data directory for nodes that have durable modules.
//!
//! A database is bound to one cluster ID, and that ID is stored in the data directory. Without a data directory, every
//! restart would create a new cluster, which the database's fence would then reject. Diskless nodes don't have
//! this problem, because they keep the ID in the database.

use std::path::Path;

use outpost_cluster::identity;
use outpost_core::config::Settings;
use outpost_placement::StateClass;

use crate::{App, Module};

/// Parent of the default data directories, relative to the working directory.
const DEFAULT_DIR: &str = ".outpost-data";

/// Sets a default `node.data_dir` for a standalone node with durable modules.
///
/// If another node is already using the default directory, this node runs without a data directory. However, if this
/// node's store is located in that directory, the directory is set anyway so that startup fails with a "directory in
/// use" error.
pub(super) fn choose(app: &App, settings: &mut Settings) {
    let is_durable = app.modules.iter().any(|module| module.class() == StateClass::Durable);
    if !is_durable || settings.node.data_dir.is_some() || settings.is_diskless() {
        return;
    }
    let cluster = &settings.cluster;
    if cluster.has_seeds() || cluster.initial_voters.len() > 1 {
        return;
    }
    let dir = Path::new(DEFAULT_DIR).join(format!("{}-{}", app.name, settings.node.name));
    let holds_store = settings.store.url.expose().is_empty() && app.modules.iter().any(Module::uses_store);
    match identity::check_unused(&dir) {
        Err(error) if !holds_store => tracing::warn!(
            %error,
            "default data directory is unavailable, so this node will create a new cluster and cannot use another \
             cluster's database; set `node.data_dir`"
        ),
        _ => {
            tracing::info!(data_dir = %dir.display(), "using default data directory");
            settings.node.data_dir = Some(dir);
        }
    }
}
