//! Builds a node's command line, using only flags that every Outpost application supports.

use super::{ports::PortBlock, work_dir::STORE};
use crate::args::dev::Setting;

/// Default `log.filter`, which shows the application's info logs but only Outpost's warnings and errors.
///
/// Targets are matched by prefix, so a plain `outpost` would also silence an application named `outpost_demo`.
const LOG_FILTER: &str = "info,outpost::=warn,outpost_call=warn,outpost_cluster=warn,outpost_core=warn,\
    outpost_entity=warn,outpost_jobs=warn,outpost_live=warn,outpost_module=warn,outpost_placement=warn,outpost_postgres=warn,\
    outpost_security=warn,outpost_server=warn,outpost_sqlite=warn,outpost_sqlx=warn,outpost_store=warn";

#[derive(Debug)]
pub(super) struct NodeFlags<'a> {
    /// Zero-based index of the node.
    pub(super) node: usize,
    pub(super) ports: PortBlock,
    /// The cluster's working directory, which contains the store.
    pub(super) dir: &'a str,
    pub(super) settings: &'a [Setting],
}

/// Returns the name of the node at the given index, such as `node-1` for index 0.
pub(super) fn name(node: usize) -> String {
    format!("node-{}", node + 1)
}

impl NodeFlags<'_> {
    pub(super) fn arguments(&self) -> Vec<String> {
        let ports = self.ports;
        let mut arguments = ["--listen", &ports.ingress().to_string(), "--admin-listen", &ports.admin().to_string()]
            .map(str::to_owned)
            .to_vec();
        // Sharing a store is what makes the nodes a cluster. These are passed with `--default` so that the project's
        // configuration file, environment and flags take precedence.
        let store = quoted(&format!("sqlite:{}/{STORE}", self.dir));
        arguments.extend(["--default".to_owned(), format!("store.url={store}")]);
        arguments.extend(["--default".to_owned(), format!("log.filter={}", quoted(LOG_FILTER))]);
        let mut set = |setting: String| arguments.extend(["--set".to_owned(), setting]);
        set(format!("cluster.listen={}", ports.cluster()));
        set(format!("health.listen={}", ports.health()));
        // Let a node become ready even if a module fails to start, so that we can report the failure and roll out the
        // next build.
        set("health.check_modules=false".to_owned());
        set("sql.enforce_schemas=true".to_owned());
        set(format!("node.name={}", name(self.node)));
        // The user's settings go last so that they override ours.
        for Setting(setting) in self.settings {
            set(setting.clone());
        }
        arguments
    }
}

/// Formats `text` as a TOML string. JSON escape sequences are also valid in TOML.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::ports::blocks;

    #[test]
    fn flags_include_ports_name_and_shared_store() {
        let ports = blocks(7010).next().unwrap();
        let settings = [Setting("log.filter=debug".to_owned())];
        assert_eq!(
            NodeFlags { node: 1, ports, dir: "/d/a b", settings: &settings }.arguments(),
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
                "sql.enforce_schemas=true",
                "--set",
                "node.name=node-2",
                "--set",
                "log.filter=debug",
            ]
        );
    }
}
