//! Parses seeds, the addresses where a node looks for others.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
};

/// A seed, as it is written in the settings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Seed {
    /// `HOST:PORT`
    Host(String),
    /// `kubernetes://SERVICE.NAMESPACE:PORT`
    Service(Service),
}

/// The reasons why a text is not a valid seed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ParseSeedError {
    #[error("expected a host and a port, such as `node-1.example:7002` or `[fd00::1]:7002`")]
    Host,
    #[error(
        "expected a Service, its namespace and a port, such as `kubernetes://shop-nodes.shop:7002`, or \
         `kubernetes://shop-nodes:cluster` for a port's name and the pod's own namespace"
    )]
    Service,
    #[error(
        "this program is built without a client of Kubernetes: build it with the feature `kubernetes` of `outpost-rs`, or \
         write the DNS name of a headless Service, such as `shop-nodes.shop.svc:7002`"
    )]
    NoKubernetesClient,
}

impl Seed {
    /// Parses a seed.
    pub(crate) fn parse(seed: &str) -> Result<Self, ParseSeedError> {
        if let Some(service) = seed.strip_prefix("kubernetes://") {
            if !cfg!(feature = "kubernetes-client") {
                return Err(ParseSeedError::NoKubernetesClient);
            }
            return Service::parse(service).map(Seed::Service);
        }
        if seed.parse::<SocketAddr>().is_ok_and(|address| address.port() != 0) {
            return Ok(Seed::Host(seed.to_owned()));
        }
        let (host, port) = seed.rsplit_once(':').ok_or(ParseSeedError::Host)?;
        let is_name =
            !host.is_empty() && host.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_'));
        let good = is_name && port.parse::<u16>().is_ok_and(|port| port != 0);
        // Neither `fd00::1`, which lacks brackets, nor `1.2.3.4:0` is a name with a port.
        if good && host.parse::<IpAddr>().is_err() {
            Ok(Seed::Host(seed.to_owned()))
        } else {
            Err(ParseSeedError::Host)
        }
    }
}

/// A Kubernetes Service and the port of its pods, written `SERVICE.NAMESPACE:PORT` as in DNS.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Service {
    pub(crate) name: String,
    /// The namespace. `None` is the namespace of this node's service account.
    pub(crate) namespace: Option<String>,
    pub(crate) port: Port,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Port {
    Number(u16),
    /// The port's name in the Service.
    Name(String),
}

impl Service {
    /// Parses the text after `kubernetes://`.
    pub(crate) fn parse(text: &str) -> Result<Self, ParseSeedError> {
        let (service, port) = text.split_once(':').ok_or(ParseSeedError::Service)?;
        let (name, namespace) = service.split_once('.').map_or((service, None), |(name, rest)| (name, Some(rest)));
        let port = match port.parse() {
            Ok(0) => return Err(ParseSeedError::Service),
            Ok(number) => Port::Number(number),
            // The name of a port has a letter. A number that is too large has none.
            Err(_) if is_label(port) && port.bytes().any(|b| b.is_ascii_lowercase()) => Port::Name(port.to_owned()),
            Err(_) => return Err(ParseSeedError::Service),
        };
        if !is_label(name) || !namespace.is_none_or(is_label) {
            return Err(ParseSeedError::Service);
        }
        Ok(Self { name: name.to_owned(), namespace: namespace.map(str::to_owned), port })
    }
}

/// Whether the text is a DNS label by the rules of Kubernetes.
fn is_label(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && text.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && !text.starts_with('-')
        && !text.ends_with('-')
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "kubernetes://{}", self.name)?;
        if let Some(namespace) = &self.namespace {
            write!(f, ".{namespace}")?;
        }
        match &self.port {
            Port::Number(number) => write!(f, ":{number}"),
            Port::Name(name) => write!(f, ":{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn service(text: &str) -> Service {
        Service::parse(text).unwrap()
    }

    #[test]
    fn a_seed_is_a_host_and_a_port() {
        for good in ["1.2.3.4:7002", "[fd00::1]:7002", "localhost:1", "a.b-c.example:65535", "shop-headless:7002"] {
            assert_eq!(Seed::parse(good), Ok(Seed::Host(good.to_owned())));
        }
        for bad in ["", ":", "a", "a:", ":1", "a:0", "a:65536", "1.2.3.4:0", "fd00::1", "a b:1", "http://a:1", "a:x"] {
            assert!(Seed::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn kubernetes_seed_requires_the_kubernetes_feature() {
        let seed = Seed::parse("kubernetes://shop-nodes.shop:cluster");
        if cfg!(feature = "kubernetes-client") {
            assert!(seed.is_ok());
        } else {
            assert!(seed.is_err_and(|error| error.to_string().contains("feature `kubernetes`")));
        }
    }

    #[test]
    fn kubernetes_service_is_written_as_in_dns() {
        for good in ["shop-nodes.shop:7002", "shop-nodes:7002", "shop-nodes.shop:cluster", "a.1:x-1", "7:65535"] {
            assert_eq!(service(good).to_string(), format!("kubernetes://{good}"));
        }
        for bad in
            ["", ":", "a", "a:", "a:0", "a:65536", ".a:1", "a.:1", "a.b.svc:1", "A:1", "a:B", "a/b:1", "-a:1", "a:b:1"]
        {
            assert!(Service::parse(bad).is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn kubernetes_service_round_trips_through_text(text in "[a-z0-9.:-]{0,16}") {
            if let Ok(service) = Service::parse(&text) {
                let written = service.to_string();
                prop_assert_eq!(Service::parse(written.strip_prefix("kubernetes://").unwrap()), Ok(service));
            }
        }
    }
}
