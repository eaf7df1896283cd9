//! Node and operator identities. An identity is a SPIFFE ID, stored as the only URI SAN of a certificate (see
//! SPIFFE-ID.md and X509-SVID.md in the SPIFFE specification).
//!
//! ```text
//! spiffe://example.org/outpost/shop/node/node-1
//!          └ domain            └ cluster └ name
//! spiffe://example.org/outpost/shop/operator/alice
//! ```

use std::{fmt, str::FromStr};

/// The identity of a node or operator within a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Identity {
    /// SPIFFE trust domain, such as `example.org`.
    pub domain: String,
    /// Cluster name, as configured by `cluster.name`.
    pub cluster: String,
    /// Role and name of the certificate holder.
    pub role: Role,
}

/// The role of a certificate holder, along with its name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Role {
    /// A cluster node.
    Node(String),
    /// An operator who uses the admin API.
    Operator(String),
}

/// Error returned when a string is not a valid [`Identity`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid SPIFFE ID `{0}`: expected spiffe://DOMAIN/outpost/CLUSTER/node/NAME or \
     spiffe://DOMAIN/outpost/CLUSTER/operator/NAME, where each segment contains only letters, digits, dashes, dots and \
     underscores"
)]
pub struct ParseIdentityError(pub String);

impl Identity {
    /// Returns `true` if both identities have the same trust domain and cluster.
    #[must_use]
    pub fn is_same_cluster(&self, other: &Self) -> bool {
        self.domain == other.domain && self.cluster == other.cluster
    }

    /// Returns the node name, or `None` if this is an operator identity.
    #[must_use]
    pub fn node(&self) -> Option<&str> {
        match &self.role {
            Role::Node(node) => Some(node),
            Role::Operator(_) => None,
        }
    }
}

/// Returns `true` if `text` is a valid SPIFFE ID path segment. Operator names must satisfy this.
#[must_use]
pub fn is_segment(text: &str) -> bool {
    let good = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    !text.is_empty() && text.len() <= 253 && text != "." && text != ".." && text.bytes().all(good)
}

/// Returns `true` if `text` is a valid DNS label, as required for node names.
fn is_label(text: &str) -> bool {
    let good = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    text.len() <= 63 && text.bytes().all(good) && !text.starts_with('-') && !text.ends_with('-')
}

/// Returns `true` if `text` is a valid SPIFFE trust domain.
fn is_domain(text: &str) -> bool {
    let good = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'-' | b'.' | b'_');
    !text.is_empty() && text.len() <= 255 && text.bytes().all(good)
}

impl FromStr for Identity {
    type Err = ParseIdentityError;

    fn from_str(text: &str) -> Result<Self, ParseIdentityError> {
        let parse = || {
            // The SPIFFE specification limits IDs to 2048 bytes.
            let rest = text.strip_prefix("spiffe://").filter(|_| text.len() <= 2048)?;
            let parts: Vec<&str> = rest.split('/').collect();
            let [domain, "outpost", cluster, role, name] = parts[..] else { return None };
            if !is_domain(domain) || !is_segment(cluster) || !is_segment(name) {
                return None;
            }
            let role = match role {
                "node" if is_label(name) => Role::Node(name.to_owned()),
                "operator" => Role::Operator(name.to_owned()),
                _ => return None,
            };
            Some(Self { domain: domain.to_owned(), cluster: cluster.to_owned(), role })
        };
        parse().ok_or_else(|| ParseIdentityError(text.to_owned()))
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { domain, cluster, role } = self;
        match role {
            Role::Node(node) => write!(f, "spiffe://{domain}/outpost/{cluster}/node/{node}"),
            Role::Operator(name) => write!(f, "spiffe://{domain}/outpost/{cluster}/operator/{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_round_trips_through_string() {
        for text in
            ["spiffe://example.org/outpost/shop/node/node-1", "spiffe://prod.example.org/outpost/Shop_2/operator/a.b"]
        {
            assert_eq!(text.parse::<Identity>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn invalid_identity_is_rejected() {
        for text in [
            "",
            "node-1",
            "https://example.org/outpost/shop/node/node-1",
            "spiffe:///outpost/shop/node/node-1",
            "spiffe://Example.org/outpost/shop/node/node-1",
            "spiffe://example.org:80/outpost/shop/node/node-1",
            "spiffe://me@example.org/outpost/shop/node/node-1",
            "spiffe://example.org/ns/shop/sa/default",
            "spiffe://example.org/outpost/shop/node/",
            "spiffe://example.org/outpost/shop/node/node-1/",
            "spiffe://example.org/outpost/shop/node/Node_1",
            "spiffe://example.org/outpost/../node/node-1",
            "spiffe://example.org/outpost/sh%6fp/node/node-1",
            "spiffe://example.org/outpost/shop/root/node-1",
            "spiffe://example.org/outpost/shop/node/node-1?a=b",
        ] {
            assert_eq!(text.parse::<Identity>(), Err(ParseIdentityError(text.to_owned())));
        }
        let long = format!("spiffe://example.org/outpost/shop/operator/{}", "a".repeat(2048));
        assert!(long.parse::<Identity>().is_err());
    }
}
