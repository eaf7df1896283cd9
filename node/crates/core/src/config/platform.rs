//! Defaults that come from the platform that a node runs on, rather than from Outpost's own settings.

use toml::{Table, Value};

use super::layers::Origin;
use crate::machine::{hardware, net};

/// Environment variables that hosting platforms set by convention.
pub const VARIABLES: [&str; 2] = [DATABASE_URL, PORT];
const DATABASE_URL: &str = "DATABASE_URL";
const PORT: &str = "PORT";

/// Maximum length of the part of a default node name that comes from the host name.
const MAX_HOST_LENGTH: usize = 56;

/// Returns a `(key, value, origin)` tuple for each default that applies, given what the other sources have put in `tree`.
pub(super) fn defaults(tree: &Table, environment: &[(String, String)]) -> Vec<(&'static str, String, Origin)> {
    let get = |section: &str, key: &str| tree.get(section).and_then(|section| section.get(key));
    let is_set = |section: &str, key: &str| get(section, key).is_some_and(|value| value.as_str() != Some(""));
    let variable = |wanted: &str| {
        let (name, value) = environment.iter().find(|(name, value)| name == wanted && !value.is_empty())?;
        Some((value.as_str(), Origin::Environment(name.clone())))
    };
    let mut defaults = Vec::new();

    let has_secret = is_set("cluster", "secret");
    let mut url = get("store", "url").and_then(Value::as_str).unwrap_or_default();
    // Without a secret, a URL for another kind of database is presumably meant for the application's own pool.
    if get("store", "url").is_none()
        && let Some((value, origin)) = variable(DATABASE_URL)
        && (has_secret || value.starts_with("postgres"))
    {
        defaults.push(("store.url", quoted(value), origin));
        url = value;
    }

    if get("ingress", "listen").is_none()
        && let Some((port, origin)) = variable(PORT)
    {
        let host = if net::has_ipv6() { "[::]" } else { "0.0.0.0" };
        defaults.push(("ingress.listen", quoted(&format!("{host}:{port}")), origin.clone()));
        // Platforms that set this variable terminate TLS in their own proxy.
        if get("ingress", "allow_plaintext").is_none() {
            defaults.push(("ingress.allow_plaintext", "true".to_owned(), origin));
        }
    }

    // Replicas on a platform all have the same settings, so each process needs a name of its own.
    let is_shared = url.starts_with("postgres") || (has_secret && !url.is_empty());
    if is_shared && get("node", "name").is_none() {
        defaults.push(("node.name", quoted(&node_name(&hardware::host_name(), rand::random())), Origin::Default));
    }
    if is_shared && has_secret && get("cluster", "listen").is_none() {
        let address = std::net::SocketAddr::new(net::own_ip(&hardware::host_name()), super::CLUSTER_PORT);
        defaults.push(("cluster.listen", quoted(&address.to_string()), Origin::Default));
    }
    defaults
}

fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

/// Returns a name that shows where a process runs. The suffix is needed because host names are not always unique.
fn node_name(host_name: &str, random: u32) -> String {
    let label = host_name.split('.').next().unwrap_or_default().to_ascii_lowercase();
    let valid = label.chars().map(|character| if character.is_ascii_alphanumeric() { character } else { '-' });
    let host: String = valid.take(MAX_HOST_LENGTH).collect();
    let host = host.trim_matches('-');
    format!("{}-{:06x}", if host.is_empty() { "node" } else { host }, random >> 8)
}

#[cfg(test)]
mod tests {
    use outpost_proto::id::NodeId;

    use super::*;

    #[test]
    fn any_host_name_gives_a_valid_node_name() {
        assert_eq!(node_name("Shop_1.example.org", 0x0abc_de00), "shop-1-0abcde");
        for host_name in ["", "-", "é", &"x".repeat(300)] {
            NodeId::parse(&node_name(host_name, u32::MAX)).unwrap();
        }
    }

    #[test]
    fn conventional_variables_never_override_a_setting() {
        let keys = |tree: Table, url: &str| {
            let environment = [(PORT.to_owned(), "8080".to_owned()), (DATABASE_URL.to_owned(), url.to_owned())];
            defaults(&tree, &environment).into_iter().map(|(key, ..)| key).collect::<Vec<_>>()
        };
        assert_eq!(
            keys(Table::new(), "postgres://db"),
            ["store.url", "ingress.listen", "ingress.allow_plaintext", "node.name"]
        );
        assert_eq!(keys(toml::toml! { ingress.listen = "[::]:1" }, "mysql://db"), [""; 0]);
        let tree = toml::toml! { store.url = "sqlite:a" ingress.allow_plaintext = false };
        assert_eq!(keys(tree, "postgres://db"), ["ingress.listen"]);
        let tree = toml::toml! { ingress.listen = "[::]:1" cluster.secret = "s" };
        assert_eq!(keys(tree, "postgres://db"), ["store.url", "node.name", "cluster.listen"]);
    }
}
