//! Settings for external modules and pools.
//!
//! These settings only take effect while the module is placed as an external module or a pool.
//!
//! The address of an external server is stored in the placement log, but its credentials are settings. Otherwise,
//! anyone who can read the placement could also read the secrets.

use std::path::PathBuf;

use outpost_proto::external::Address;
use serde::{Deserialize, Serialize};

use super::{ByteSize, Settings};
use crate::BoxError;

/// Parses the address of an external module, and checks that this build can resolve it.
pub fn parse_external_address(text: &str) -> Result<Address, BoxError> {
    let address: Address = text.parse()?;
    let needs_resolver = address.port.is_none() || address.name_server.is_some();
    if needs_resolver && !cfg!(feature = "dns") {
        return Err(format!(
            "`{text}` uses SRV records or a specific name server, which requires the `dns` feature of `outpost-rs`; \
             enable it, or use a host and port"
        )
        .into());
    }
    Ok(address)
}

/// Settings for connecting to an external module. The files are reloaded when they change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ExternalSettings {
    /// Address of the external service, used if the placement does not specify one.
    pub address: Option<String>,
    /// Path to the PEM-encoded CA certificates used to verify the service. Defaults to the system's root certificates.
    pub ca: Option<PathBuf>,
    /// Path to the PEM-encoded client certificate chain that the node presents to the service.
    pub certificate: Option<PathBuf>,
    /// Path to the client certificate's PEM-encoded private key.
    pub key: Option<PathBuf>,
    /// Path to a file containing a bearer token, which replaces the `authorization` header of every call.
    pub token_file: Option<PathBuf>,
    /// Name to expect in the service's certificate. Defaults to the host in the address.
    pub server_name: Option<String>,
    /// Maximum size of a response message from the service. Defaults to `ingress.max_message_size`.
    pub max_message_size: Option<ByteSize>,
    /// Whether to skip checking the service's interface through server reflection.
    pub skip_reflection: bool,
}

/// Autoscaling hooks for a pool. The cluster leader calls them with the desired number of hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PoolSettings {
    /// Command to run, followed by its arguments. `{hosts}` in an argument is replaced with the desired number of
    /// hosts.
    pub command: Vec<String>,
    /// Name of a Kubernetes Deployment in the node's namespace to scale to the desired number of hosts.
    pub deployment: Option<String>,
}

impl Settings {
    /// Validates the `[external]` and `[pools]` tables against the program's `modules`, returning a `(key, message)`
    /// pair for each error.
    pub(super) fn validate_module_tables(&self, modules: &[&str]) -> Vec<(String, String)> {
        let mut errors = Vec::new();
        let named =
            self.external.keys().map(|name| ("external", name)).chain(self.pools.keys().map(|name| ("pools", name)));
        for (table, name) in named.filter(|(_, name)| !modules.contains(&name.as_str())) {
            errors.push((
                format!("{table}.{name}"),
                format!("module not found (available modules: {})", modules.join(", ")),
            ));
        }
        for (name, external) in &self.external {
            if let Some(Err(error)) = external.address.as_deref().map(parse_external_address) {
                errors.push((format!("external.{name}.address"), error.to_string()));
            }
            if external.certificate.is_some() != external.key.is_some() {
                errors.push((format!("external.{name}"), "`certificate` and `key` must be set together".to_owned()));
            }
        }
        for (name, _) in
            self.pools.iter().filter(|(_, pool)| pool.deployment.is_some() && !cfg!(feature = "kubernetes-client"))
        {
            let problem = "scaling a Deployment requires the `kubernetes` feature of `outpost-rs`; enable it or use `command` \
                 instead";
            errors.push((format!("pools.{name}.deployment"), problem.to_owned()));
        }
        errors
    }
}
