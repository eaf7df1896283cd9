//! Gives each request the form that it has in HTTP/1.1, whichever protocol or proxy it has come by.

use std::net::IpAddr;

use data_encoding::BASE64;
use http::{HeaderMap, HeaderValue, Method, Uri, Version, header, request};
use hyper::{ext::Protocol, upgrade::OnUpgrade};
use tonic::Status;

use crate::{context::web::ConnectionInfo, server::ingress::forwarded};

/// A client's wish for another protocol.
pub(super) struct Upgrade {
    pub(super) socket: OnUpgrade,
    pub(super) is_websocket: bool,
    /// Whether the socket is a stream of HTTP/2 (RFC 8441).
    pub(super) is_stream: bool,
}

impl Upgrade {
    /// Takes the wish out of a request. One of HTTP/2 becomes the GET that HTTP/1.1 has for it.
    pub(super) fn take(head: &mut request::Parts, is_empty: bool) -> Option<Self> {
        let socket = head.extensions.remove::<OnUpgrade>()?;
        let is_stream = head.version == Version::HTTP_2;
        if is_stream {
            let protocol = HeaderValue::from_str(head.extensions.get::<Protocol>()?.as_str()).ok()?;
            let key = BASE64.encode(&rand::random::<[u8; 16]>());
            head.method = Method::GET;
            head.headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
            head.headers.insert(header::UPGRADE, protocol);
            head.headers.insert(header::SEC_WEBSOCKET_KEY, key.try_into().ok()?);
        }
        let protocol = head.headers.get(header::UPGRADE)?.as_bytes();
        // Some clients offer HTTP/2 in this way with each request.
        let is_wish = (is_stream || is_empty) && !protocol.eq_ignore_ascii_case(b"h2c");
        is_wish.then(|| Self { socket, is_websocket: protocol.eq_ignore_ascii_case(b"websocket"), is_stream })
    }
}

/// Refuses a request whose host the router might read differently from its mount (RFC 9112, section 3.2).
pub(super) fn check_host(headers: &HeaderMap) -> Result<(), Status> {
    let mut hosts = headers.get_all(header::HOST).iter();
    match (hosts.next(), hosts.next()) {
        (_, Some(_)) => Err(Status::invalid_argument("the request has more than one `host` header")),
        (Some(host), None) if host.to_str().is_err() => Err(Status::invalid_argument("the `host` header is not ASCII")),
        _ => Ok(()),
    }
}

/// Returns the client: the one that a trusted proxy tells of, or else that of the connection.
pub(super) fn remote(of_connection: ConnectionInfo, told: Option<IpAddr>, fields: &HeaderMap) -> ConnectionInfo {
    let Some(address) = told else { return of_connection };
    ConnectionInfo { address, is_secure: forwarded::is_secure(fields).unwrap_or(of_connection.is_secure) }
}

/// Leaves a target without a host, a `host`, one `cookie`, and nothing that belongs to the connection.
pub(super) fn normalize(head: &mut request::Parts, upgrades: bool) {
    let fields = &mut head.headers;
    if let Some(Ok(host)) =
        head.uri.authority().and_then(|it| it.as_str().rsplit('@').next()).map(HeaderValue::from_str)
    {
        fields.insert(header::HOST, host);
        head.uri = head.uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
    }
    head.version = Version::HTTP_11;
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
