//! Server address parsing.

use std::{fmt, net::IpAddr, str::FromStr};

use http::uri::Authority;

/// The default port of the admin API.
pub(crate) const ADMIN_PORT: u16 = 7001;

/// The address of a gRPC server, and whether to connect to it over TLS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    authority: Authority,
    pub(crate) tls: bool,
}

/// Error returned when parsing an invalid [`Address`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ParseAddressError {
    #[error("invalid address `{0}`: expected HOST:PORT, such as 127.0.0.1:7001 or [::1]:7001")]
    NotHostAndPort(String),
    #[error("missing port in address `{0}`: expected HOST:PORT, such as {0}:7001")]
    NoPort(String),
    #[error("unsupported scheme `{0}`: expected http://, https:// or no scheme")]
    Scheme(String),
    #[error("invalid address `{0}`: a path, query or fragment is not allowed after the port")]
    Path(String),
    #[error("admin API addresses cannot start with https://; TLS is enabled by the certificates in the context")]
    TlsForAdmin,
}

impl FromStr for Address {
    type Err = ParseAddressError;

    fn from_str(text: &str) -> Result<Self, ParseAddressError> {
        let (tls, rest) = match text.split_once("://") {
            None => (false, text),
            Some(("http", rest)) => (false, rest),
            Some(("https", rest)) => (true, rest),
            Some((scheme, _)) => return Err(ParseAddressError::Scheme(scheme.to_owned())),
        };
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        if rest.contains(['/', '?', '#']) {
            return Err(ParseAddressError::Path(text.to_owned()));
        }
        let bad = || ParseAddressError::NotHostAndPort(text.to_owned());
        let authority = Authority::from_str(rest).map_err(|_| bad())?;
        // `Authority` also accepts an empty host and user info, neither of which is valid here.
        if authority.host().is_empty() || rest.contains('@') {
            return Err(bad());
        }
        match authority.port_u16() {
            Some(1..) => Ok(Self { authority, tls }),
            // `port_u16` also returns `None` for an invalid port, so check that there was no port at all.
            None if authority.host() == rest => Err(ParseAddressError::NoPort(rest.to_owned())),
            Some(0) | None => Err(bad()),
        }
    }
}

/// Parses an admin API address, rejecting `https://` because TLS is configured through the context.
pub(crate) fn node_address(text: &str) -> Result<Address, ParseAddressError> {
    let address: Address = text.parse()?;
    if address.tls { Err(ParseAddressError::TlsForAdmin) } else { Ok(address) }
}

impl Address {
    pub(crate) fn with_tls(mut self, tls: bool) -> Self {
        self.tls |= tls;
        self
    }

    pub(crate) fn uri(&self) -> String {
        let scheme = if self.tls { "https" } else { "http" };
        format!("{scheme}://{}", self.authority)
    }

    /// Returns `true` if this is a loopback address. Host names other than `localhost` are assumed to be remote.
    pub(crate) fn is_loopback(&self) -> bool {
        self.host() == "localhost" || self.ip().is_some_and(|ip| ip.is_loopback())
    }

    /// Replaces a wildcard IP (`0.0.0.0` or `[::]`) with the host of `node`.
    ///
    /// Nodes report the address that they are bound to. If that is a wildcard, the host at which we reached the node is
    /// the best guess for its other listeners.
    pub(crate) fn resolve_wildcard(self, node: &Self) -> Self {
        let port = self.authority.port_u16().unwrap_or_default();
        match self.ip() {
            Some(ip) if ip.is_unspecified() => match format!("{}:{port}", node.host()).parse() {
                Ok(authority) => Self { authority, ..self },
                Err(_) => self,
            },
            _ => self,
        }
    }

    /// Returns the IPv4 loopback address for `port`.
    pub(crate) fn local(port: u16) -> Self {
        format!("127.0.0.1:{port}").parse().expect("a loopback IP and port form a valid address")
    }

    pub(crate) fn port(&self) -> u16 {
        self.authority.port_u16().unwrap_or_default()
    }

    fn host(&self) -> &str {
        self.authority.host()
    }

    fn ip(&self) -> Option<IpAddr> {
        self.host().trim_matches(['[', ']']).parse().ok()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.authority.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheme_is_optional() {
        for (text, uri) in [
            ("127.0.0.1:7000", "http://127.0.0.1:7000"),
            ("http://localhost:7000/", "http://localhost:7000"),
            ("https://grpc.example.com:443", "https://grpc.example.com:443"),
            ("[::1]:7000", "http://[::1]:7000"),
        ] {
            assert_eq!(text.parse::<Address>().unwrap().uri(), uri);
        }
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for text in ["", ":7000", "host:", "host:0", "host:70000", "::1:7000", "a b:1", "me@host:1"] {
            assert_eq!(text.parse::<Address>(), Err(ParseAddressError::NotHostAndPort(text.to_owned())), "{text}");
        }
        assert_eq!("localhost".parse::<Address>(), Err(ParseAddressError::NoPort("localhost".to_owned())));
        assert_eq!("unix://a:1".parse::<Address>(), Err(ParseAddressError::Scheme("unix".to_owned())));
        assert_eq!("http://a:1/b".parse::<Address>(), Err(ParseAddressError::Path("http://a:1/b".to_owned())));
        assert_eq!(node_address("https://a:1"), Err(ParseAddressError::TlsForAdmin));
    }

    #[test]
    fn wildcard_ip_is_replaced_with_node_host() {
        let seen = |ingress: &str, node: &str| {
            ingress.parse::<Address>().unwrap().resolve_wildcard(&node.parse().unwrap()).to_string()
        };
        assert_eq!(seen("0.0.0.0:7000", "10.0.0.5:7001"), "10.0.0.5:7000");
        assert_eq!(seen("[::]:7000", "[::1]:7001"), "[::1]:7000");
        assert_eq!(seen("10.0.0.9:7000", "10.0.0.5:7001"), "10.0.0.9:7000");
    }

    #[test]
    fn loopback_is_recognized() {
        for (text, loopback) in [("127.0.0.1:1", true), ("[::1]:1", true), ("localhost:1", true), ("10.0.0.1:1", false)]
        {
            assert_eq!(text.parse::<Address>().unwrap().is_loopback(), loopback, "{text}");
        }
    }
}
