//! Normalizes web requests to HTTP/1.1 form, regardless of the protocol or proxy that they arrived through.

use std::net::IpAddr;

use data_encoding::BASE64;
use http::{HeaderMap, HeaderValue, Method, Uri, Version, header, request};
use hyper::{ext::Protocol, upgrade::OnUpgrade};
use outpost_call::web::{ConnectionInfo, normalized_version};
use tonic::Status;

use crate::ingress::forwarded;

/// A client's request to upgrade to another protocol.
pub(super) struct Upgrade {
    pub(super) socket: OnUpgrade,
    pub(super) is_websocket: bool,
    /// Whether the upgrade uses an HTTP/2 stream (RFC 8441).
    pub(super) is_stream: bool,
}

impl Upgrade {
    /// Extracts the upgrade from a request, if any. An HTTP/2 extended `CONNECT` is rewritten as the equivalent
    /// HTTP/1.1 `GET`.
    pub(super) fn take(head: &mut request::Parts, is_empty: bool) -> Option<Self> {
        let socket = head.extensions.remove::<OnUpgrade>()?;
        let is_stream = head.version == Version::HTTP_2;
        if is_stream {
            let protocol = HeaderValue::from_str(head.extensions.get::<Protocol>()?.as_str()).ok()?;
            // HTTP/2 has no `sec-websocket-key`, but the module's HTTP/1.1 handshake requires one.
            let key = BASE64.encode(&rand::random::<[u8; 16]>());
            head.method = Method::GET;
            head.headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
            head.headers.insert(header::UPGRADE, protocol);
            head.headers.insert(header::SEC_WEBSOCKET_KEY, key.try_into().ok()?);
        }
        let protocol = head.headers.get(header::UPGRADE)?.as_bytes();
        // Ignore `h2c` upgrades, which some clients offer on every request.
        let is_upgrade = (is_stream || is_empty) && !protocol.eq_ignore_ascii_case(b"h2c");
        is_upgrade.then(|| Self { socket, is_websocket: protocol.eq_ignore_ascii_case(b"websocket"), is_stream })
    }
}

/// Rejects a request if the node's mount point matching and the module's router could interpret its `host` header
/// differently (RFC 9112, section 3.2).
pub(super) fn check_host(headers: &HeaderMap) -> Result<(), Status> {
    let mut hosts = headers.get_all(header::HOST).iter();
    match (hosts.next(), hosts.next()) {
        (_, Some(_)) => Err(Status::invalid_argument("request contains more than one `host` header")),
        (Some(host), None) if host.to_str().is_err() => {
            Err(Status::invalid_argument("`host` header contains non-ASCII characters"))
        }
        _ => Ok(()),
    }
}

/// Returns the client's connection info. Values reported by a trusted proxy take precedence over those of the direct
/// connection.
pub(super) fn remote(
    of_connection: ConnectionInfo,
    forwarded_ip: Option<IpAddr>,
    fields: &HeaderMap,
) -> ConnectionInfo {
    let Some(address) = forwarded_ip else { return of_connection };
    ConnectionInfo::new(address, forwarded::is_secure(fields).unwrap_or(of_connection.is_secure))
}

/// Moves the URI's authority to the `host` header, merges `cookie` headers, and removes hop-by-hop headers.
pub(super) fn normalize(head: &mut request::Parts, upgrades: bool) {
    let fields = &mut head.headers;
    if let Some(Ok(host)) =
        head.uri.authority().and_then(|it| it.as_str().rsplit('@').next()).map(HeaderValue::from_str)
    {
        fields.insert(header::HOST, host);
        head.uri = head.uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
    }
    head.version = normalized_version(fields);
    // HTTP/2 allows cookies to be split across several headers, but HTTP/1.1 does not (RFC 9113, section 8.2.3).
    if fields.get_all(header::COOKIE).iter().nth(1).is_some() {
        let cookies: Vec<&[u8]> = fields.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
        if let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..])) {
            fields.insert(header::COOKIE, joined);
        }
    }
    fields.remove(header::TRANSFER_ENCODING);
    if !upgrades {
        fields.remove(header::CONNECTION);
        fields.remove(header::UPGRADE);
    }
}
