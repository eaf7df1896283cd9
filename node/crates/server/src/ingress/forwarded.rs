//! Parses the client information that a trusted proxy adds to request headers.
//!
//! A proxy appends its entry to whatever the client sent, so only the last entry of a header can be trusted. The bytes
//! before it must never affect the result.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use http::{HeaderMap, HeaderName};

/// Client address to use when the proxy reports something that is not an IP address, such as `unknown`.
///
/// Falling back to the connection's address would be unsafe, because that is the proxy's address, which applications
/// often trust.
const UNKNOWN: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

const SCHEME: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// Returns the client address from the header `name`, or `None` if the header is absent.
pub(super) fn address(headers: &HeaderMap, name: &HeaderName) -> Option<IpAddr> {
    let entry = last_entry(headers, name)?;
    Some(parse_address(entry).map_or(UNKNOWN, |address| address.to_canonical()))
}

/// Returns whether the client connected to the proxy over TLS, or `None` if the proxy does not report it.
pub(super) fn is_secure(headers: &HeaderMap) -> Option<bool> {
    let scheme = last_entry(headers, &SCHEME)?;
    // Traefik reports `wss` for WebSocket connections.
    Some(scheme.eq_ignore_ascii_case(b"https") || scheme.eq_ignore_ascii_case(b"wss"))
}

fn last_entry<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a [u8]> {
    let list = headers.get_all(name).iter().next_back()?.as_bytes();
    list.rsplit(|byte| *byte == b',').next().map(<[u8]>::trim_ascii)
}

/// Parses an IP address with an optional port.
fn parse_address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry).ok()?;
    match text.parse::<SocketAddr>() {
        Ok(with_port) => Some(with_port.ip()),
        Err(_) => text.trim_matches(['[', ']']).parse().ok(),
    }
}
