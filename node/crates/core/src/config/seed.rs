//! Parsing of seeds, the addresses that a node contacts to discover its peers.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
};

/// An entry in `cluster.seeds`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Seed {
    /// `HOST:PORT`
    Host(String),
    /// `kubernetes://SERVICE.NAMESPACE:PORT`
    KubernetesService(KubernetesService),
}

/// Error returned by [`Seed::parse`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ParseSeedError {
    #[error("expected `HOST:PORT`, such as `node-1.example:7002` or `[fd00::1]:7002`")]
    Host,
    #[error(
        "expected `kubernetes://SERVICE[.NAMESPACE]:PORT` with a port number or name, such as \
         `kubernetes://shop-nodes.shop:7002` or `kubernetes://shop-nodes:cluster`"
    )]
    KubernetesService,
    #[error(
        "Kubernetes discovery requires the `kubernetes` feature of `outpost-rs`; enable it, or use the DNS name of a \
         headless Service, such as `shop-nodes.shop.svc:7002`"
    )]
    NoKubernetesClient,
}

impl Seed {
    /// Parses a seed without resolving it.
    pub fn parse(seed: &str) -> Result<Self, ParseSeedError> {
        if let Some(service) = seed.strip_prefix("kubernetes://") {
            if !cfg!(feature = "kubernetes-client") {
                return Err(ParseSeedError::NoKubernetesClient);
            }
            return KubernetesService::parse(service).map(Seed::KubernetesService);
        }
        if seed.parse::<SocketAddr>().is_ok_and(|address| address.port() != 0) {
            return Ok(Seed::Host(seed.to_owned()));
        }
        let (host, port) = seed.rsplit_once(':').ok_or(ParseSeedError::Host)?;
        let is_name =
            !host.is_empty() && host.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_'));
        let good = is_name && port.parse::<u16>().is_ok_and(|port| port != 0);
        // Valid IP addresses were handled above, so an IP address here is malformed, like `1.2.3.4:0`.
        if good && host.parse::<IpAddr>().is_err() {
            Ok(Seed::Host(seed.to_owned()))
        } else {
            Err(ParseSeedError::Host)
        }
    }
}

/// A Kubernetes Service and pod port, written as `SERVICE.NAMESPACE:PORT`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KubernetesService {
    pub name: String,
    /// Namespace of the Service, or `None` to use the namespace of the node's service account.
    pub namespace: Option<String>,
    pub port: ServicePort,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServicePort {
    Number(u16),
    /// A named port of the Service.
    Name(String),
}

impl KubernetesService {
    /// Parses the part of a seed that follows `kubernetes://`.
    pub fn parse(text: &str) -> Result<Self, ParseSeedError> {
        let (service, port) = text.split_once(':').ok_or(ParseSeedError::KubernetesService)?;
        let (name, namespace) = service.split_once('.').map_or((service, None), |(name, rest)| (name, Some(rest)));
        let port = match port.parse() {
            Ok(0) => return Err(ParseSeedError::KubernetesService),
            Ok(number) => ServicePort::Number(number),
            // Port names must contain a letter, which distinguishes them from out-of-range numbers.
            Err(_) if is_label(port) && port.bytes().any(|b| b.is_ascii_lowercase()) => {
                ServicePort::Name(port.to_owned())
            }
            Err(_) => return Err(ParseSeedError::KubernetesService),
        };
        if !is_label(name) || !namespace.is_none_or(is_label) {
            return Err(ParseSeedError::KubernetesService);
        }
        Ok(Self { name: name.to_owned(), namespace: namespace.map(str::to_owned), port })
    }
}

/// Returns `true` if `text` is a valid DNS label as defined by Kubernetes.
fn is_label(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && text.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && !text.starts_with('-')
        && !text.ends_with('-')
}

impl fmt::Display for KubernetesService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "kubernetes://{}", self.name)?;
        if let Some(namespace) = &self.namespace {
            write!(f, ".{namespace}")?;
        }
        match &self.port {
            ServicePort::Number(number) => write!(f, ":{number}"),
            ServicePort::Name(name) => write!(f, ":{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn service(text: &str) -> KubernetesService {
        KubernetesService::parse(text).unwrap()
    }

    #[test]
    fn seed_requires_host_and_port() {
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
            assert!(seed.is_err_and(|error| error.to_string().contains("`kubernetes` feature")));
        }
    }

    #[test]
    fn kubernetes_service_uses_dns_syntax() {
        for good in ["shop-nodes.shop:7002", "shop-nodes:7002", "shop-nodes.shop:cluster", "a.1:x-1", "7:65535"] {
            assert_eq!(service(good).to_string(), format!("kubernetes://{good}"));
        }
        for bad in
            ["", ":", "a", "a:", "a:0", "a:65536", ".a:1", "a.:1", "a.b.svc:1", "A:1", "a:B", "a/b:1", "-a:1", "a:b:1"]
        {
            assert!(KubernetesService::parse(bad).is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn kubernetes_service_round_trips_through_text(text in "[a-z0-9.:-]{0,16}") {
            if let Ok(service) = KubernetesService::parse(&text) {
                let written = service.to_string();
                prop_assert_eq!(KubernetesService::parse(written.strip_prefix("kubernetes://").unwrap()), Ok(service));
            }
        }
    }
}
