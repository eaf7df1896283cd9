//! Builds the command line of a node, from flags that every application has.

use super::ports::Block;
use crate::args::dev::Setting;

/// The number of nodes that begin a cluster together. Three nodes survive the loss of one.
const FIRST_VOTERS: usize = 3;

#[derive(Debug)]
pub(super) struct Flags<'a> {
    /// The node's index.
    pub(super) node: usize,
    /// The ports of all nodes.
    pub(super) ports: &'a [Block],
    /// The folder of the cluster. Each node has a folder of its own in it.
    pub(super) dir: &'a str,
    /// The number of nodes that a new cluster begins with. An existing cluster ignores it.
    pub(super) begin_with: usize,
    /// The folder with certificates and keys, if the cluster uses TLS.
    pub(super) trust: Option<&'a str>,
    pub(super) settings: &'a [Setting],
}

/// Returns the name of the cluster, which is part of each certificate.
pub(super) fn cluster(settings: &[Setting]) -> String {
    let set = settings.iter().rev().filter_map(|Setting(setting)| setting.split_once('='));
    let name = set.filter(|(key, _)| key.trim() == "cluster.name").map(|(_, name)| name).next();
    name.map_or_else(|| "dev".to_owned(), |name| name.trim().trim_matches('"').to_owned())
}

/// Returns the name of a node: `node-1` for index 0.
pub(super) fn name(node: usize) -> String {
    format!("node-{}", node + 1)
}

/// Returns the folder of a node.
pub(super) fn data_dir(dir: &str, node: usize) -> String {
    format!("{dir}/{}", name(node))
}

impl Flags<'_> {
    pub(super) fn arguments(&self) -> Vec<String> {
        let ports = self.ports[self.node];
        let others = self.ports.iter().enumerate().filter(|(index, _)| *index != self.node);
        let mut arguments = ["--listen", &ports.ingress().to_string(), "--admin-listen", &ports.admin().to_string()]
            .map(str::to_owned)
            .to_vec();
        // All nodes must share one store. The project may name its own, in its file or in the environment.
        let store = quoted(&format!("sqlite:{}/store.db", self.dir));
        arguments.extend(["--default".to_owned(), format!("store.url={store}")]);
        let mut set = |setting: String| arguments.extend(["--set".to_owned(), setting]);
        set(format!("cluster.listen={}", ports.cluster()));
        set(format!("health.listen={}", ports.health()));
        // A build whose module fails must get ready, so that the failure is reported and the next build can replace it.
        set("health.check_modules=false".to_owned());
        set(format!("node.name={}", name(self.node)));
        set(format!("node.data_dir={}", quoted(&data_dir(self.dir, self.node))));
        set(format!("cluster.seeds={}", array(others.map(|(_, ports)| ports.cluster().to_string()))));
        // Two voters must both be up, so two are worse than one.
        let voters = if self.begin_with < FIRST_VOTERS { 1 } else { FIRST_VOTERS };
        set(format!("cluster.initial_voters={}", array((0..voters).map(name))));
        if let Some(trust) = self.trust {
            let name = name(self.node);
            set(format!("cluster.name={}", quoted(&cluster(self.settings))));
            set(format!("trust.certificate={}", quoted(&format!("{trust}/{name}.pem"))));
            set(format!("trust.key={}", quoted(&format!("{trust}/{name}.key"))));
            set(format!("trust.ca={}", quoted(&format!("{trust}/ca.pem"))));
            set(format!("trust.gossip_keys={}", quoted(&format!("{trust}/gossip.keys"))));
        }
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

/// Formats a TOML string. TOML accepts all of JSON's escapes.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::ports::blocks;

    fn arguments(node: usize, nodes: usize, begin_with: usize) -> Vec<String> {
        let ports: Vec<Block> = blocks(7000).take(nodes).collect();
        let settings = [Setting("log.filter=debug".to_owned())];
        Flags { node, ports: &ports, dir: "/d/a b", begin_with, trust: None, settings: &settings }.arguments()
    }

    #[test]
    fn node_flags_hold_its_ports_seeds_and_initial_voters() {
        assert_eq!(
            arguments(1, 3, 3),
            [
                "--listen",
                "127.0.0.1:7010",
                "--admin-listen",
                "127.0.0.1:7011",
                "--default",
                "store.url=\"sqlite:/d/a b/store.db\"",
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
    fn cluster_name_matches_its_certificates() {
        let ports = [blocks(7000).next().unwrap()];
        let arguments = |settings: &[Setting]| {
            let trust = Some("/t");
            Flags { node: 0, ports: &ports, dir: "/d", begin_with: 1, trust, settings }.arguments()
        };
        let plain = arguments(&[]);
        for setting in ["cluster.name=\"dev\"", "trust.certificate=\"/t/node-1.pem\"", "trust.ca=\"/t/ca.pem\""] {
            assert!(plain.contains(&setting.to_owned()), "{setting} in {plain:?}");
        }
        assert_eq!(cluster(&[Setting("cluster.name=shop".to_owned())]), "shop");
        assert_eq!(cluster(&[Setting("cluster.name = \"shop\"".to_owned())]), "shop");
    }

    #[test]
    fn a_cluster_of_one_or_two_begins_with_one_voter() {
        for nodes in [1, 2] {
            let one = "cluster.initial_voters=[\"node-1\"]".to_owned();
            assert!(arguments(0, nodes, nodes).contains(&one));
        }
        assert!(arguments(0, 1, 1).contains(&"cluster.seeds=[]".to_owned()));
    }
}
