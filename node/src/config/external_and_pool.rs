//! Defines the settings of external modules and of pools. The placement says which modules are such.

use std::path::PathBuf;

use outpost_proto::external::Address;
use serde::{Deserialize, Serialize};

use super::{ByteSize, Settings};

/// Settings for a module while it is outside the program. The node reads the files again when they change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ExternalSettings {
    /// The address of the service, if the placement names none.
    pub(crate) address: Option<String>,
    /// Certificates of the authorities that may sign the service's certificate, in PEM. Without it, those of the system.
    pub(crate) ca: Option<PathBuf>,
    /// The certificate chain that the node shows to the service, in PEM.
    pub(crate) certificate: Option<PathBuf>,
    /// The private key of that certificate, in PEM.
    pub(crate) key: Option<PathBuf>,
    /// A file with a bearer token. It replaces the `authorization` of each call.
    pub(crate) token_file: Option<PathBuf>,
    /// The name in the service's certificate, if it is not that of the address.
    pub(crate) server_name: Option<String>,
    /// The largest message that the service may answer with. Without it, `ingress.max_message_size`.
    pub(crate) max_message_size: Option<ByteSize>,
    /// Whether the node leaves out the comparison by server reflection.
    pub(crate) skip_reflection: bool,
}

/// The hooks that learn how many hosts a pool wants. The node that leads the cluster calls them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PoolSettings {
    /// A program and its arguments, in which `{hosts}` stands for the number.
    pub(crate) command: Vec<String>,
    /// The name of a Deployment in the node's namespace, whose replicas follow the number.
    pub(crate) deployment: Option<String>,
}

impl Settings {
    /// Returns the key and the problem of each wrong setting of this file. `modules` names the program's modules.
    pub(super) fn faults_by_module(&self, modules: &[&str]) -> Vec<(String, String)> {
        let mut faults = Vec::new();
        let named =
            self.external.keys().map(|name| ("external", name)).chain(self.pools.keys().map(|name| ("pools", name)));
        for (table, name) in named.filter(|(_, name)| !modules.contains(&name.as_str())) {
            faults.push((
                format!("{table}.{name}"),
                format!("there is no such module; the modules are: {}", modules.join(", ")),
            ));
        }
        for (name, external) in &self.external {
            if let Some(Err(error)) = external.address.as_deref().map(str::parse::<Address>) {
                faults.push((format!("external.{name}.address"), error.to_string()));
            }
            if external.certificate.is_some() != external.key.is_some() {
                faults.push((format!("external.{name}"), "set both `certificate` and `key`, or neither".to_owned()));
            }
        }
        for (name, _) in
            self.pools.iter().filter(|(_, pool)| pool.deployment.is_some() && !cfg!(feature = "kubernetes-client"))
        {
            let problem = "build the program with the feature `kubernetes` of `outpost-rs`, or use `command`";
            faults.push((format!("pools.{name}.deployment"), problem.to_owned()));
        }
        faults
    }
}
