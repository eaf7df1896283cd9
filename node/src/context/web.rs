//! Carries a request of HTTP to a web module as a call, and its response back. Pure.
//!
//! ```text
//! GET /cart?x=1              POST /outpost.web.site/Request        404 Not Found          200 OK
//! host: shop.example   ─▶    web-head: GET 1 10.0.0.7 /cart?x=1    content-length: 9  ─▶  web-status: 404
//! cookie: a=b                web-host: shop.example                                       web-content-length: 9
//!                            cookie: a=b                                                  grpc-status: 5
//! ```
//! So all that holds for calls holds for pages. A field that means something to gRPC, to a connection or to Outpost gets
//! the prefix `web-` on the way. Each part of a request's body is a message. A response's body goes as it is.

pub(crate) mod error;
pub(crate) mod error_page;
pub(crate) mod frames;
pub(crate) mod mount;
pub(crate) mod parts;
pub(crate) mod route;

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, Version, header, request, response};
use tonic::Status;

use route::Route;

/// The beginning of the name of each web module's service.
const SERVICE: &str = "outpost.web.";
const ESCAPE: &str = "web-";

const HEAD: HeaderName = HeaderName::from_static("web-head");
const STATUS: HeaderName = HeaderName::from_static("web-status");
const ROUTE: HeaderName = HeaderName::from_static("web-route");
const ENDLESS: HeaderName = HeaderName::from_static("web-endless");

/// The reserved fields that most requests or responses have, each with its name on the way.
const COMMON: [(HeaderName, HeaderName); 3] = [
    (header::HOST, HeaderName::from_static("web-host")),
    (header::CONTENT_TYPE, HeaderName::from_static("web-content-type")),
    (header::CONTENT_LENGTH, HeaderName::from_static("web-content-length")),
];

/// The client of a request to a web module. Each request has this as an extension.
///
/// With `ingress.client_address_header`, both values are those that the proxy reports. If its entry is not an
/// address, the address is `0.0.0.0`.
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
    /// The client's address.
    pub address: IpAddr,
    /// Whether the client has used TLS.
    pub is_secure: bool,
}

/// The methods of a web module's service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exchange {
    /// The body is small, and is the only message.
    Request,
    /// The body is a stream of messages.
    Upload,
    /// The client asks for another protocol. Its bytes are a stream of messages, once the module has agreed.
    Upgrade,
}

impl Exchange {
    pub(crate) const ALL: [Self; 3] = [Self::Request, Self::Upload, Self::Upgrade];

    fn name(self) -> &'static str {
        ["Request", "Upload", "Upgrade"][self as usize]
    }

    pub(crate) fn path(self, service: &str) -> String {
        format!("/{service}/{}", self.name())
    }

    pub(crate) fn of(path: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|exchange| path.ends_with(exchange.name()))
    }
}

/// Returns the name of a web module's service.
pub(crate) fn service(module: &str) -> String {
    format!("{SERVICE}{module}")
}

pub(crate) fn is_service(name: &str) -> bool {
    name.starts_with(SERVICE)
}

/// Returns whether a call is one of a web module.
pub(crate) fn is_method(path: &str) -> bool {
    path.strip_prefix('/').is_some_and(is_service)
}

fn is_reserved(name: &str) -> bool {
    const OF_HTTP: [&str; 9] = [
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
    OF_HTTP.contains(&name) || [ESCAPE, "grpc-", "outpost-"].iter().any(|prefix| name.starts_with(prefix))
}

/// Gives fields other names. `new_name` returns `None` for a field that goes.
fn rename(fields: &mut HeaderMap, new_name: impl Fn(HeaderName) -> Option<HeaderName>) {
    let old = std::mem::replace(fields, HeaderMap::with_capacity(fields.len() + 3));
    let mut current = None;
    for (name, value) in old {
        // Further values of a field come without its name.
        if let Some(name) = name {
            current = new_name(name);
        }
        if let Some(name) = &current {
            fields.append(name, value);
        }
    }
}

/// Hides the reserved fields from all that is on the way.
pub(crate) fn escape(fields: &mut HeaderMap) {
    rename(fields, |name| match COMMON.into_iter().find(|(plain, _)| *plain == name) {
        Some((_, escaped)) => Some(escaped),
        None if is_reserved(name.as_str()) => format!("{ESCAPE}{name}").try_into().ok(),
        None => Some(name),
    });
}

/// Undoes [`escape`], and drops the fields that were added on the way.
pub(crate) fn unescape(fields: &mut HeaderMap) {
    rename(fields, |name| match COMMON.into_iter().find(|(_, escaped)| *escaped == name) {
        Some((plain, _)) => Some(plain),
        None if is_reserved(name.as_str()) => {
            name.as_str().strip_prefix(ESCAPE).filter(|plain| is_reserved(plain))?.try_into().ok()
        }
        None => Some(name),
    });
}

/// Returns a header value for a URL or a route, which may be any UTF-8. Since `http` 1.6, a string must be ASCII.
fn utf8_value(text: &str) -> Option<HeaderValue> {
    HeaderValue::from_bytes(text.as_bytes()).ok()
}

/// Turns the head of a request into that of a call of `method`.
pub(crate) fn wrap_request(head: &mut request::Parts, method: Uri, remote: ConnectionInfo) {
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    let line = format!("{} {} {} {target}", head.method, u8::from(remote.is_secure), remote.address);
    escape(&mut head.headers);
    head.headers.extend(utf8_value(&line).map(|line| (HEAD, line)));
    head.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    head.method = Method::POST;
    head.uri = method;
}

/// Undoes [`wrap_request`]. Returns `None` for a call that no ingress has made.
pub(crate) fn unwrap_request(head: &mut request::Parts) -> Option<()> {
    let line = head.headers.remove(HEAD)?;
    let mut words = str::from_utf8(line.as_bytes()).ok()?.splitn(4, ' ');
    head.method = words.next()?.parse().ok()?;
    let is_secure = words.next()? == "1";
    head.extensions.insert(ConnectionInfo { is_secure, address: words.next()?.parse().ok()? });
    head.uri = words.next()?.parse().ok()?;
    head.version = Version::HTTP_11;
    unescape(&mut head.headers);
    Some(())
}

/// Turns the head of a response to `verb` into that of an answer. Its code tells the metrics how the request has ended.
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

/// Returns the verb and the route, if the module has named one. Drops all extensions, since none would leave a node.
pub(crate) fn take_route(head: &mut response::Parts, verb: &Method) -> Option<String> {
    std::mem::take(&mut head.extensions).get::<Route>().map(|route| route.with_verb(verb))
}

/// Returns whether a response has server-sent events.
pub(crate) fn is_events(head: &response::Parts) -> bool {
    head.headers.get(header::CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"text/event-stream"))
}

/// Returns whether a response may never end, and its client can safely open it again. A move or a stop does not wait for
/// such a response. They do wait for the event stream of a POST: it is the result of an action, which must not run twice.
pub(crate) fn is_endless(head: &response::Parts, verb: &Method) -> bool {
    head.status == StatusCode::SWITCHING_PROTOCOLS || (verb.is_safe() && is_events(head))
}

/// The facts that the answer of a web module tells the nodes on its way.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Page<'a> {
    pub(crate) status: StatusCode,
    /// The verb and the route, if the module has named one: `GET /orders/{id}`.
    pub(crate) route: Option<&'a str>,
    /// See [`is_endless`].
    pub(crate) is_endless: bool,
}

impl<'a> Page<'a> {
    /// Returns `None` for any other answer, such as the error of a node.
    pub(crate) fn of(fields: &'a HeaderMap) -> Option<Self> {
        let status = StatusCode::from_bytes(fields.get(STATUS)?.as_bytes()).ok()?;
        let route = fields.get(ROUTE).and_then(|route| str::from_utf8(route.as_bytes()).ok());
        Some(Self { status, route, is_endless: fields.contains_key(ENDLESS) })
    }

    /// Reads a response as the router has given it.
    pub(crate) fn of_response(head: &response::Parts, verb: &Method, route: Option<&'a str>) -> Self {
        Self { status: head.status, route, is_endless: is_endless(head, verb) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_arrives_as_it_was_sent_and_can_not_pass_for_anything_else() {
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
