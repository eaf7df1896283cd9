//! Encapsulation of HTTP requests and responses in calls to web modules.
//!
//! ```text
//! GET /cart?x=1              POST /outpost.web.site/Request        404 Not Found          200 OK
//! host: shop.example   ─▶    web-head: GET 1 10.0.0.7 /cart?x=1    content-length: 9  ─▶  web-status: 404
//! cookie: a=b                web-host: shop.example                                       web-content-length: 9
//!                            cookie: a=b                                                  grpc-status: 5
//! ```
//!
//! This gives HTTP requests the same behavior as any other call. Headers that have a special meaning to gRPC, to the
//! connection or to Outpost are escaped with a `web-` prefix while in transit. Each chunk of the request body is sent
//! as a gRPC message, while the response body is passed through unchanged.

pub mod error;
pub mod error_page;
pub mod frames;
pub mod mount;
pub mod parts;
pub mod read_body;
pub mod route;
pub mod router;
pub mod scheme;
#[cfg(feature = "axum")]
pub mod sse;
mod upgrade;

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, Version, header, request, response};
use tonic::Status;

use route::Route;

/// Prefix of the service name of every web module.
const SERVICE: &str = "outpost.web.";
const ESCAPE: &str = "web-";

const HEAD: HeaderName = HeaderName::from_static("web-head");
const STATUS: HeaderName = HeaderName::from_static("web-status");
const ROUTE: HeaderName = HeaderName::from_static("web-route");
const ENDLESS: HeaderName = HeaderName::from_static("web-endless");

/// Precomputed escaped names for the most common reserved headers.
const COMMON: [(HeaderName, HeaderName); 3] = [
    (header::HOST, HeaderName::from_static("web-host")),
    (header::CONTENT_TYPE, HeaderName::from_static("web-content-type")),
    (header::CONTENT_LENGTH, HeaderName::from_static("web-content-length")),
];

/// Information about the client connection, available as an extension on every request to a web module.
///
/// If `ingress.client_address_header` is set, both fields contain the values reported by the proxy. If the proxy
/// reports an invalid address, `address` is `0.0.0.0`.
///
/// ```
/// fn is_local<B>(request: &http::Request<B>) -> bool {
///     let remote = request.extensions().get::<outpost::web::ConnectionInfo>();
///     remote.is_some_and(|remote| remote.address.is_loopback())
/// }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectionInfo {
    /// The client's IP address.
    pub address: IpAddr,
    /// Whether the client is known to have connected over TLS. For cookies and links, use
    /// [`expects_https`](scheme::expects_https) instead, which also works behind a proxy that doesn't report this.
    pub is_secure: bool,
}

impl ConnectionInfo {
    #[doc(hidden)]
    pub fn new(address: IpAddr, is_secure: bool) -> Self {
        Self { address, is_secure }
    }
}

/// The gRPC method used to carry an HTTP request to a web module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WebMethod {
    /// A request with a small body, sent as a single message.
    Request,
    /// A request whose body is streamed as a sequence of messages.
    Upload,
    /// A protocol upgrade. Once the module accepts it, the client's bytes are streamed as messages.
    Upgrade,
}

impl WebMethod {
    pub const ALL: [Self; 3] = [Self::Request, Self::Upload, Self::Upgrade];

    fn name(self) -> &'static str {
        ["Request", "Upload", "Upgrade"][self as usize]
    }

    pub fn path(self, service: &str) -> String {
        format!("/{service}/{}", self.name())
    }

    pub(crate) fn of(path: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|method| path.ends_with(method.name()))
    }
}

/// Returns the service name for a web module.
pub fn service(module: &str) -> String {
    format!("{SERVICE}{module}")
}

pub fn is_service(name: &str) -> bool {
    name.starts_with(SERVICE)
}

/// Returns `true` if `path` refers to a method of a web module.
pub(crate) fn is_method(path: &str) -> bool {
    path.strip_prefix('/').is_some_and(is_service)
}

fn is_reserved(name: &str) -> bool {
    const HTTP_HEADERS: [&str; 9] = [
        "host",
        "content-type",
        "content-length",
        "connection",
        "upgrade",
        "te",
        "transfer-encoding",
        "keep-alive",
        "proxy-connection",
    ];
    HTTP_HEADERS.contains(&name) || [ESCAPE, "grpc-", "outpost-"].iter().any(|prefix| name.starts_with(prefix))
}

/// Renames headers using `new_name`, dropping those for which it returns `None`.
fn rename(fields: &mut HeaderMap, new_name: impl Fn(HeaderName) -> Option<HeaderName>) {
    let old = std::mem::replace(fields, HeaderMap::with_capacity(fields.len() + 3));
    let mut current = None;
    for (name, value) in old {
        // The iterator only yields the name with the first value of each header.
        if let Some(name) = name {
            current = new_name(name);
        }
        if let Some(name) = &current {
            fields.append(name, value);
        }
    }
}

/// Escapes reserved headers so that they are not interpreted in transit.
pub(crate) fn escape(fields: &mut HeaderMap) {
    rename(fields, |name| match COMMON.into_iter().find(|(plain, _)| *plain == name) {
        Some((_, escaped)) => Some(escaped),
        None if is_reserved(name.as_str()) => format!("{ESCAPE}{name}").try_into().ok(),
        None => Some(name),
    });
}

/// Reverses `escape` and drops any reserved headers that were added in transit.
pub fn unescape(fields: &mut HeaderMap) {
    rename(fields, |name| match COMMON.into_iter().find(|(_, escaped)| *escaped == name) {
        Some((plain, _)) => Some(plain),
        None if is_reserved(name.as_str()) => {
            name.as_str().strip_prefix(ESCAPE).filter(|plain| is_reserved(plain))?.try_into().ok()
        }
        None => Some(name),
    });
}

/// Creates a header value from a URL or route, which may contain arbitrary UTF-8.
///
/// This converts from bytes because, as of `http` 1.6, conversions from strings only accept ASCII.
fn utf8_value(text: &str) -> Option<HeaderValue> {
    HeaderValue::from_bytes(text.as_bytes()).ok()
}

/// Converts an HTTP request head into the head of a gRPC call to `method`.
pub fn wrap_request(head: &mut request::Parts, method: Uri, remote: ConnectionInfo) {
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    let line = format!("{} {} {} {target}", head.method, u8::from(remote.is_secure), remote.address);
    escape(&mut head.headers);
    head.headers.extend(utf8_value(&line).map(|line| (HEAD, line)));
    head.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    head.method = Method::POST;
    head.uri = method;
}

/// Returns the HTTP method and the path of a request that has been wrapped.
pub(crate) fn request_line(headers: &HeaderMap) -> Option<(&str, &str)> {
    let mut words = str::from_utf8(headers.get(HEAD)?.as_bytes()).ok()?.splitn(4, ' ');
    Some((words.next()?, words.nth(2)?.split('?').next()?))
}

/// Reverses [`wrap_request`]. Returns `None` if the call was not created by an ingress.
pub(crate) fn unwrap_request(head: &mut request::Parts) -> Option<()> {
    let line = head.headers.remove(HEAD)?;
    let mut words = str::from_utf8(line.as_bytes()).ok()?.splitn(4, ' ');
    head.method = words.next()?.parse().ok()?;
    let is_secure = words.next()? == "1";
    head.extensions.insert(ConnectionInfo { is_secure, address: words.next()?.parse().ok()? });
    head.uri = words.next()?.parse().ok()?;
    unescape(&mut head.headers);
    head.version = normalized_version(&head.headers);
    Some(())
}

/// Returns `true` if the content type is any variant of gRPC or gRPC-Web, including unsupported ones.
pub fn has_grpc_type(headers: &HeaderMap) -> bool {
    has_type_prefix(headers, "application/grpc")
}

fn has_type_prefix(headers: &HeaderMap, prefix: &str) -> bool {
    headers.get(header::CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(prefix.as_bytes()))
}

/// Returns the HTTP version that a router sees. gRPC only exists over HTTP/2, and tonic-web's layer checks for that.
pub fn normalized_version(headers: &HeaderMap) -> Version {
    let is_grpc = has_grpc_type(headers) && !has_type_prefix(headers, "application/grpc-web");
    if is_grpc { Version::HTTP_2 } else { Version::HTTP_11 }
}

/// Converts an HTTP response head into a gRPC response head.
///
/// `verb` is the HTTP method of the request. The gRPC status is set so that metrics can classify the response.
pub(crate) fn wrap_response(head: &mut response::Parts, verb: &Method) {
    let is_endless = is_endless(head, verb);
    let status = std::mem::take(&mut head.status);
    let route = take_route(head, verb).and_then(|route| utf8_value(&route));
    escape(&mut head.headers);
    head.headers.insert(STATUS, status.as_u16().into());
    head.headers.insert(Status::GRPC_STATUS, (error::code_of(status) as i32).into());
    head.headers.extend(route.map(|route| (ROUTE, route)));
    if is_endless {
        head.headers.insert(ENDLESS, HeaderValue::from_static("1"));
    }
}

/// Returns the HTTP method and route pattern, if the module provided a route.
///
/// All response extensions are dropped, since they cannot be sent to another node.
pub(crate) fn take_route(head: &mut response::Parts, verb: &Method) -> Option<String> {
    std::mem::take(&mut head.extensions).get::<Route>().map(|route| route.with_verb(verb))
}

/// Returns `true` if the response is a stream of server-sent events.
pub fn is_event_stream(head: &response::Parts) -> bool {
    head.headers.get(header::CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"text/event-stream"))
}

/// Returns `true` if the response is a long-lived stream that the client can safely reopen.
///
/// Moves and shutdowns do not wait for such responses. They do wait for an event stream returned from a `POST`, because
/// reopening it would repeat the action.
pub fn is_endless(head: &response::Parts, verb: &Method) -> bool {
    head.status == StatusCode::SWITCHING_PROTOCOLS || (verb.is_safe() && is_event_stream(head))
}

/// Metadata about a web module's response, read by the nodes that forward it.
#[derive(Debug, Clone, Copy)]
pub struct WebResponseInfo<'a> {
    pub status: StatusCode,
    /// The HTTP method and route pattern, such as `GET /orders/{id}`, if the module provided one.
    pub(crate) route: Option<&'a str>,
    /// Whether the response is a long-lived stream, as determined by [`is_endless`].
    pub(crate) is_endless: bool,
}

impl<'a> WebResponseInfo<'a> {
    /// Parses the metadata from wrapped response headers. Returns `None` for other responses, such as framework errors.
    pub fn of(fields: &'a HeaderMap) -> Option<Self> {
        let status = StatusCode::from_bytes(fields.get(STATUS)?.as_bytes()).ok()?;
        let route = fields.get(ROUTE).and_then(|route| str::from_utf8(route.as_bytes()).ok());
        Some(Self { status, route, is_endless: fields.contains_key(ENDLESS) })
    }

    /// Extracts the metadata from a response returned directly by the router.
    pub(crate) fn of_response(head: &response::Parts, verb: &Method, route: Option<&'a str>) -> Self {
        Self { status: head.status, route, is_endless: is_endless(head, verb) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_round_trips_and_cannot_spoof_reserved_headers() {
        let names =
            ["host", "cookie", "cookie", "web-head", "web-host", "web-web-te", "grpc-timeout", "outpost-hops", "te"];
        let sent = || {
            let request = http::Request::put("/a/b?c=d");
            let request = names.iter().zip(0..).fold(request, |request, (name, value)| request.header(*name, value));
            request.body(()).unwrap().into_parts().0
        };
        let remote = ConnectionInfo { address: "::1".parse().unwrap(), is_secure: true };
        let mut head = sent();
        wrap_request(&mut head, Uri::from_static("/outpost.web.site/Request"), remote);
        assert!(["host", "grpc-timeout", "outpost-hops", "te"].iter().all(|name| !head.headers.contains_key(*name)));
        head.headers.insert(header::TE, HeaderValue::from_static("trailers"));
        unwrap_request(&mut head).unwrap();
        assert_eq!(head.extensions.get(), Some(&remote));
        assert_eq!((head.method, head.uri, head.headers), (sent().method, sent().uri, sent().headers));
    }
}
