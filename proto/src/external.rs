//! Parses the address of an external module.

use std::{net::SocketAddr, str::FromStr};

use http::uri::Authority;

/// The special `outpost move` target that refers to an external service rather than a node.
pub const TARGET: &str = "external";

/// The address of a gRPC service that runs outside the application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// DNS name or IP address. IPv6 addresses are not enclosed in brackets.
    pub host: String,
    /// Port number, or `None` if the port is discovered through SRV records.
    pub port: Option<u16>,
    /// Whether to connect over TLS.
    pub tls: bool,
    /// DNS server to query instead of the system resolver.
    pub name_server: Option<SocketAddr>,
}

/// Error returned when parsing an [`Address`] fails.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid address `{0:.80}`: expected https://HOST:PORT, dns:HOST:PORT or srv:NAME (or, without TLS, \
     http://HOST:PORT, dns+http:HOST:PORT or srv+http:NAME)"
)]
pub struct ParseAddressError(String);

impl FromStr for Address {
    type Err = ParseAddressError;

    fn from_str(text: &str) -> Result<Self, ParseAddressError> {
        parse(text).ok_or_else(|| ParseAddressError(text.escape_debug().to_string()))
    }
}

fn parse(text: &str) -> Option<Address> {
    let (scheme, rest) = text.split_once(':').filter(|_| text.len() <= 300)?;
    let lookup = scheme.strip_suffix("+http").unwrap_or(scheme);
    let tls = !scheme.ends_with("http");
    // In gRPC's naming syntax, the URL authority is the DNS server, as in `dns://10.0.0.2/pay.example:443`.
    let (server, name) = match (lookup, rest.strip_prefix("//")) {
        ("http" | "https", Some(rest)) if lookup == scheme => ("", rest.strip_suffix('/').unwrap_or(rest)),
        ("dns" | "srv", Some(rest)) => rest.split_once('/')?,
        ("dns" | "srv", None) => ("", rest),
        _ => return None,
    };
    let name_server = match server {
        "" => None,
        server => Some(server.parse().or_else(|_| format!("{server}:53").parse()).ok()?),
    };
    let authority: Authority = name.parse().ok()?;
    let port = match (lookup, name.strip_prefix(authority.host())?) {
        // SRV records provide the port, so the address must not specify one.
        ("srv", "") => None,
        ("srv", _) => return None,
        (_, "") => Some(if tls { 443 } else { 80 }),
        (_, port) => Some(port.strip_prefix(':')?.parse().ok().filter(|port| *port > 0)?),
    };
    let host = authority.host().trim_matches(['[', ']']).to_owned();
    (!host.is_empty()).then_some(Address { host, port, tls, name_server })
}

impl Address {
    /// Returns the name to verify the service's TLS certificate against.
    ///
    /// For SRV records this is the queried domain rather than the SRV target, because an attacker who can spoof DNS
    /// responses controls the target (see RFC 9525).
    #[must_use]
    pub fn server_name(&self) -> String {
        self.host.split_terminator('.').skip_while(|label| label.starts_with('_')).collect::<Vec<_>>().join(".")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_uses_tls_unless_scheme_is_http() {
        for (text, name, port, tls) in [
            ("https://pay.example", "pay.example", Some(443), true),
            ("http://[::1]:50051/", "::1", Some(50051), false),
            ("dns:///pay.example:8443", "pay.example", Some(8443), true),
            ("dns+http:pay:1", "pay", Some(1), false),
            ("srv://10.0.0.2/_grpc._tcp.pay.example.", "pay.example", None, true),
        ] {
            let address = parse(text).unwrap();
            assert_eq!((&*address.server_name(), address.port, address.tls), (name, port, tls));
        }
        for text in [
            "pay:443",
            "https://",
            "https://a/b",
            "https://user@a",
            "http://a:0",
            "http://a:65536",
            "srv:a:1",
            "dns://a/b",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
