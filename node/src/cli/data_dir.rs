//! Chooses a data directory for a node that has durable modules, and that nobody has given one.
//!
//! A database belongs to a cluster, and a cluster's id is in the data directory. Without one, each start would found a new
//! cluster, which the fence refuses.

use std::path::Path;

use outpost_placement::StateClass;

use crate::{App, Module, config::Settings, membership::identity};

/// The folder of such directories, in the working directory.
const DEFAULT_DIR: &str = ".outpost-data";

/// Sets `node.data_dir` for a node that founds its cluster alone. A second such node in one folder gets none, unless
/// its store would be there. Its start then fails, and says that the directory is in use.
pub(super) fn choose(app: &App, settings: &mut Settings) {
    let is_durable = app.modules.iter().any(|module| module.class() == StateClass::Durable);
    if !is_durable || settings.node.data_dir.is_some() {
        return;
    }
    let cluster = &settings.cluster;
    if cluster.has_seeds() || cluster.initial_voters.len() > 1 {
        return;
    }
    let dir = Path::new(DEFAULT_DIR).join(format!("{}-{}", app.name, settings.node.name));
    let holds_store = settings.store.url.expose().is_empty() && app.modules.iter().any(Module::uses_store);
    match identity::check_free(&dir) {
        Err(error) if !holds_store => tracing::warn!(
            %error,
            "the node has no data directory, and founds a new cluster: a database that another cluster has used refuses it"
        ),
        _ => {
            tracing::info!(data_dir = %dir.display(), "the node keeps its data here, since it has durable modules");
            settings.node.data_dir = Some(dir);
        }
    }
}
