//! Builds a node's command line, using only flags that every Outpost application supports.

use super::ports::PortBlock;
use crate::args::dev::Setting;

/// Number of initial voters. Three is the smallest number that tolerates the loss of a node.
const INITIAL_VOTERS: usize = 3;

/// Default `log.filter`, which shows the application's info logs but only Outpost's warnings and errors.
///
/// Targets are matched by prefix, so a plain `outpost` would also silence an application named `outpost_demo`.
const LOG_FILTER: &str = "info,outpost::=warn,outpost_call=warn,outpost_cluster=warn,outpost_core=warn,\
    outpost_entity=warn,outpost_module=warn,outpost_postgres=warn,outpost_raft=warn,outpost_security=warn,\
    outpost_server=warn,outpost_sqlite=warn,outpost_store=warn";

#[derive(Debug)]
pub(super) struct NodeFlags<'a> {
    /// Zero-based index of the node.
    pub(super) node: usize,
    /// Port blocks of all nodes.
    pub(super) ports: &'a [PortBlock],
    /// The cluster's working directory, which contains a subdirectory for each node.
    pub(super) dir: &'a str,
    /// Number of nodes to bootstrap a new cluster with. Has no effect on an existing cluster.
    pub(super) initial_nodes: usize,
    pub(super) settings: &'a [Setting],
}

/// Returns the name of the node at the given index, such as `node-1` for index 0.
pub(super) fn name(node: usize) -> String {
    format!("node-{}", node + 1)
}

/// Returns the path of a node's data directory.
pub(super) fn data_dir(dir: &str, node: usize) -> String {
    format!("{dir}/{}", name(node))
}

impl NodeFlags<'_> {
    pub(super) fn arguments(&self) -> Vec<String> {
        let ports = self.ports[self.node];
        let others = self.ports.iter().enumerate().filter(|(index, _)| *index != self.node);
        let mut arguments = ["--listen", &ports.ingress().to_string(), "--admin-listen", &ports.admin().to_string()]
            .map(str::to_owned)
            .to_vec();
        // All nodes must share one store. These are passed with `--default` so that the project's configuration file,
        // environment and flags take precedence.
        let store = quoted(&format!("sqlite:{}/store.db", self.dir));
        arguments.extend(["--default".to_owned(), format!("store.url={store}")]);
        arguments.extend(["--default".to_owned(), format!("log.filter={}", quoted(LOG_FILTER))]);
        let mut set = |setting: String| arguments.extend(["--set".to_owned(), setting]);
        set(format!("cluster.listen={}", ports.cluster()));
        set(format!("health.listen={}", ports.health()));
        // Let a node become ready even if a module fails to start, so that we can report the failure and roll out the
        // next build.
        set("health.check_modules=false".to_owned());
        set(format!("node.name={}", name(self.node)));
        set(format!("node.data_dir={}", quoted(&data_dir(self.dir, self.node))));
        set(format!("cluster.seeds={}", array(others.map(|(_, ports)| ports.cluster().to_string()))));
        // With two voters, both have to be up, which is less available than a single voter.
        let voters = if self.initial_nodes < INITIAL_VOTERS { 1 } else { INITIAL_VOTERS };
        set(format!("cluster.initial_voters={}", array((0..voters).map(name))));
        // The user's settings go last so that they override ours.
        for Setting(setting) in self.settings {
            set(setting.clone());
        }
        arguments
    }
}

/// Formats a TOML array.
fn array(items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.map(|item| quoted(&item)).collect();
    format!("[{}]", items.join(","))
}

/// Formats `text` as a TOML string. JSON escape sequences are also valid in TOML.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::ports::blocks;

    fn arguments(node: usize, nodes: usize, initial_nodes: usize) -> Vec<String> {
        let ports: Vec<PortBlock> = blocks(7000).take(nodes).collect();
        let settings = [Setting("log.filter=debug".to_owned())];
        NodeFlags { node, ports: &ports, dir: "/d/a b", initial_nodes, settings: &settings }.arguments()
    }

    #[test]
    fn flags_include_ports_seeds_and_initial_voters() {
        assert_eq!(
            arguments(1, 3, 3),
            [
                "--listen",
                "127.0.0.1:7010",
                "--admin-listen",
                "127.0.0.1:7011",
                "--default",
                "store.url=\"sqlite:/d/a b/store.db\"",
                "--default",
                &format!("log.filter=\"{LOG_FILTER}\""),
                "--set",
                "cluster.listen=127.0.0.1:7012",
                "--set",
                "health.listen=127.0.0.1:7013",
                "--set",
                "health.check_modules=false",
                "--set",
                "node.name=node-2",
                "--set",
                "node.data_dir=\"/d/a b/node-2\"",
                "--set",
                "cluster.seeds=[\"127.0.0.1:7002\",\"127.0.0.1:7022\"]",
                "--set",
                "cluster.initial_voters=[\"node-1\",\"node-2\",\"node-3\"]",
                "--set",
                "log.filter=debug",
            ]
        );
    }

    #[test]
    fn small_cluster_starts_with_one_voter() {
        for nodes in [1, 2] {
            let one = "cluster.initial_voters=[\"node-1\"]".to_owned();
            assert!(arguments(0, nodes, nodes).contains(&one));
        }
        assert!(arguments(0, 1, 1).contains(&"cluster.seeds=[]".to_owned()));
    }
}
