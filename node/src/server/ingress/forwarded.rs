//! Reads what a trusted proxy reports about its client. Pure.
//!
//! A proxy appends its own entry to whatever the client has sent. So only the last entry of a header counts, and the bytes
//! before it must not change the result.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use http::{HeaderMap, HeaderName};

/// The address of a client whose proxy reports something else, such as `unknown`. The address of the connection would be
/// wrong: it is the proxy's own, which applications often trust.
const UNKNOWN: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

const SCHEME: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// Returns the client's address, or `None` if the request does not have the header.
pub(super) fn address(headers: &HeaderMap, name: &HeaderName) -> Option<IpAddr> {
    let entry = last_entry(headers, name)?;
    Some(parse_address(entry).map_or(UNKNOWN, |address| address.to_canonical()))
}

/// Returns whether the client has used TLS, or `None` if the proxy does not report it.
pub(super) fn is_secure(headers: &HeaderMap) -> Option<bool> {
    let scheme = last_entry(headers, &SCHEME)?;
    // Traefik reports `wss` for a WebSocket.
    Some(scheme.eq_ignore_ascii_case(b"https") || scheme.eq_ignore_ascii_case(b"wss"))
}

fn last_entry<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a [u8]> {
    let list = headers.get_all(name).iter().next_back()?.as_bytes();
    list.rsplit(|byte| *byte == b',').next().map(<[u8]>::trim_ascii)
}

/// Parses an address with or without a port.
fn parse_address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry).ok()?;
    match text.parse::<SocketAddr>() {
        Ok(with_port) => Some(with_port.ip()),
        Err(_) => text.trim_matches(['[', ']']).parse().ok(),
    }
}
