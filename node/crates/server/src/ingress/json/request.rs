//! Resolves the method and codec for an HTTP request and rewrites it as a gRPC request.

use std::{borrow::Cow, mem, sync::Arc};

use http::{HeaderMap, HeaderName, HeaderValue, Method as Verb, StatusCode, Uri, Version, header};
use http_body::Body as _;
use http_body_util::Full;
use outpost_call::{
    context::{
        compression::Encoding,
        deadline,
        error::CallError,
        headers::remove_all,
        message::{Request, Response},
    },
    routing::table::ServiceTable,
};
use outpost_json::{HttpBody, HttpRule, JsonApi, JsonMethod, ReadOptions, UnknownNames, parameters, wrap_json};
use percent_encoding::percent_decode_str;
use tonic::body::Body;

use super::{JsonIngress, TranscodingCodec, connect_head, error::unroutable};
use crate::ingress::intake::{BodyFormat, Pace, Translator};

/// Header that some gateways use to tunnel another HTTP method through `POST`. Such requests are rejected so that they
/// don't run as a `POST` by mistake.
const OVERRIDE: HeaderName = HeaderName::from_static("x-http-method-override");
const STREAM_ENCODING: HeaderName = HeaderName::from_static("connect-content-encoding");

/// Describes how a request is encoded and how its response should be encoded.
pub(super) struct Translation {
    pub(super) codec: TranscodingCodec,
    pub(super) streams: bool,
    /// Whether the client accepts a gzip-compressed response.
    pub(super) gzip: bool,
    pub(super) is_get: bool,
    api: Arc<JsonApi>,
    /// The original request URL, before it was rewritten to the gRPC method path.
    url: Uri,
    unknown: UnknownNames,
}

/// Returns a header value as a string. The conversion is lossy so that invalid UTF-8 is not mistaken for a missing
/// header.
fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Cow<'a, str> {
    headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes())).unwrap_or_default()
}

/// Returns the lowercased content type without its parameters.
///
/// If the charset is not UTF-8, the parameters are retained so that the result does not match any codec.
fn media_type(headers: &HeaderMap) -> Cow<'static, str> {
    const USUAL: &str = "application/json";
    if headers.get(header::CONTENT_TYPE).is_some_and(|value| value == USUAL) {
        return USUAL.into();
    }
    let whole = text(headers, &header::CONTENT_TYPE).to_ascii_lowercase();
    let mut parts = whole.split(';').map(str::trim);
    let media_type = parts.next().unwrap_or_default();
    let mut charsets = parts.filter_map(|part| Some(part.strip_prefix("charset=")?.trim_matches('"')));
    if charsets.all(|charset| matches!(charset, "utf-8" | "utf8")) {
        media_type.to_owned().into()
    } else {
        whole.into()
    }
}

fn accepts_gzip(headers: &HeaderMap) -> bool {
    text(headers, &header::ACCEPT_ENCODING).split(',').any(|offer| {
        let (name, weight) = offer.split_once(';').unwrap_or((offer, ""));
        // A weight of zero means that the encoding is not acceptable.
        name.trim() == "gzip" && weight.trim().trim_start_matches("q=").parse() != Ok(0.0_f32)
    })
}

fn method_not_allowed(api: Option<&JsonApi>, request: &Request, allowed: &str, remedy: &str) -> Response {
    let message = format!(
        "`{}` does not support {} (allowed methods: {allowed}){remedy}",
        request.uri().path(),
        request.method()
    );
    let mut response = unroutable(api, StatusCode::METHOD_NOT_ALLOWED, message);
    response.headers_mut().extend(HeaderValue::from_str(allowed).map(|allowed| (header::ALLOW, allowed)));
    response
}

fn unsupported_media_type(api: Option<&JsonApi>, found: &str, remedy: &str) -> Response {
    unroutable(api, StatusCode::UNSUPPORTED_MEDIA_TYPE, format!("unsupported content type `{found}`; {remedy}"))
}

impl Translation {
    /// Inspects the request head and rewrites the URI to the gRPC method path. On failure, returns the error response
    /// to send.
    pub(super) fn of(transcoder: &JsonIngress, table: &ServiceTable, request: &mut Request) -> Result<Self, Response> {
        let api = transcoder.api();
        let url = request.uri().clone();
        let is_get = matches!(*request.method(), Verb::GET | Verb::HEAD);
        let media_type = media_type(request.headers());
        let path = url.path();
        let (codec, streams) = match api.rust_method(path) {
            Some(method) if !is_from_connect_client(request, &media_type) => {
                by_signature(method, request, &media_type)?
            }
            _ => by_descriptors(api, table, request, &media_type)?,
        };
        let path = match &codec {
            TranscodingCodec::Rule(_, rule) => &rule.method.path,
            TranscodingCodec::Rust(method) => &method.path,
            TranscodingCodec::Proto | TranscodingCodec::Json(..) => path,
        };
        if url.path_and_query().is_none_or(|own| own != path) {
            *request.uri_mut() = path.parse().unwrap_or_default();
        }
        let gzip = accepts_gzip(request.headers());
        Ok(Self { codec, streams, gzip, is_get, api: Arc::clone(api), url, unknown: transcoder.unknown })
    }

    /// Takes the body of a Connect `GET` request so that the caller can verify that it is empty. Returns `None` if the
    /// body has already ended.
    pub(super) fn take_unused_body(&self, request: &mut Request) -> Option<Body> {
        let has_message_in_url = self.is_get && self.codec.is_connect();
        if has_message_in_url && !request.body().is_end_stream() { Some(mem::take(request.body_mut())) } else { None }
    }

    /// Validates the remaining headers, converts them to their gRPC equivalents, and returns the body format.
    pub(super) fn apply(&self, request: &mut Request) -> Result<BodyFormat, CallError> {
        let is_connect = self.codec.is_connect();
        let has_envelopes = is_connect && self.streams;
        // Most requests have none of these headers, and one scan is cheaper than looking up each of them.
        let has_options = request.headers().keys().any(is_option);
        let mut encoding = if has_options { options(request, is_connect, has_envelopes)? } else { None };
        if is_connect {
            self.check_query()?;
        }
        if is_connect && self.is_get {
            let message;
            (message, encoding) = connect_head::message(&self.url)?;
            *request.body_mut() = Body::new(Full::new(message));
        }
        let translator = self.translator(request.headers())?;
        grpc_headers(request.headers_mut());
        *request.method_mut() = Verb::POST;
        *request.version_mut() = Version::HTTP_2;
        Ok(BodyFormat { has_envelopes, encoding, translator, pace: Pace::Free })
    }

    /// Rejects Connect requests that set message fields in the query string, since those fields would be silently
    /// ignored.
    fn check_query(&self) -> Result<(), CallError> {
        let Some(query) = self.url.query() else { return Ok(()) };
        let Some(method) = self.api.method(self.url.path()) else { return Ok(()) };
        for (name, _) in parameters(query) {
            let name = String::from_utf8_lossy(&name);
            if !(self.is_get && connect_head::PARAMETERS.contains(&&*name)) {
                self.api.check_parameter(method, &name).map_err(CallError::InvalidRequest)?;
            }
        }
        Ok(())
    }

    fn translator(&self, headers: &HeaderMap) -> Result<Option<Translator>, CallError> {
        let unknown = self.unknown;
        Ok(match self.codec.clone() {
            TranscodingCodec::Proto => None,
            TranscodingCodec::Rust(method) => {
                let key = self.key_in_url(&method)?;
                Some(Box::new(move |json, _, out| {
                    wrap_json(&key, json, out);
                    Ok(())
                }))
            }
            TranscodingCodec::Json(api, method) => Some(Box::new(move |json, max, out| match json {
                // Treat an empty body as an empty message.
                [] => Ok(()),
                json => api.read(&method, ReadOptions { unknown, max }, json, out).map_err(CallError::InvalidRequest),
            })),
            TranscodingCodec::Rule(api, rule) => {
                let url = self.url.clone();
                let content_type = if rule.has_raw_request {
                    text(headers, &header::CONTENT_TYPE).into_owned()
                } else {
                    String::new()
                };
                Some(Box::new(move |data, max, out| {
                    let body = HttpBody { content_type: content_type.clone(), data };
                    api.read_with_rule(&rule, ReadOptions { unknown, max }, &url, &body, out)
                        .map_err(CallError::InvalidRequest)
                }))
            }
        })
    }

    /// Validates the URL of a call to a Rust method, and returns its key, which is empty if the method takes none.
    fn key_in_url(&self, method: &JsonMethod) -> Result<Vec<u8>, CallError> {
        for (name, _) in self.url.query().into_iter().flat_map(parameters) {
            let name = String::from_utf8_lossy(&name);
            if method.has_argument(&name) {
                return Err(CallError::InvalidRequest(format!(
                    "argument `{name}` must be in the JSON body, not in the URL"
                )));
            }
        }
        let key = self.url.path().get(method.path.len() + 1..).unwrap_or_default();
        if key.is_empty() && method.has_key_in_url() {
            return Err(CallError::InvalidRequest(format!(
                "missing key; add it to the URL, as in `{}/KEY`",
                method.path
            )));
        }
        Ok(percent_decode_str(key).collect())
    }
}

/// Returns the value of the `encoding` query parameter, which selects the codec for a `GET` request.
fn codec_in(url: &Uri) -> Option<String> {
    let (_, name) = parameters(url.query()?).find(|(name, _)| name == b"encoding")?;
    Some(String::from_utf8_lossy(&name).into_owned())
}

/// Returns `true` if a request has one of the marks that only Connect clients send. They see a Rust method's envelope.
fn is_from_connect_client(request: &Request, media_type: &str) -> bool {
    request.headers().contains_key(connect_head::VERSION)
        || media_type == "application/proto"
        || media_type.starts_with("application/connect+")
        || (request.method() == Verb::GET && codec_in(request.uri()).is_some())
}

/// Returns the codec for a plain HTTP request to a Rust method, and whether the response is streamed.
fn by_signature(
    method: &Arc<JsonMethod>,
    request: &Request,
    media_type: &str,
) -> Result<(TranscodingCodec, bool), Response> {
    match *request.method() {
        Verb::POST => {}
        Verb::GET | Verb::HEAD if method.is_safe => {}
        _ if method.is_safe => return Err(method_not_allowed(None, request, "GET, HEAD, POST", "")),
        _ => {
            return Err(method_not_allowed(
                None,
                request,
                "POST",
                "; GET is only supported for methods that take `&Entity`",
            ));
        }
    }
    if !matches!(media_type, "" | "application/json") {
        return Err(unsupported_media_type(None, media_type, "send `content-type: application/json`"));
    }
    Ok((TranscodingCodec::Rust(Arc::clone(method)), method.streams_responses))
}

/// Returns the codec for a Connect request or an HTTP rule, and whether the response is streamed.
fn by_descriptors(
    api: &Arc<JsonApi>,
    table: &ServiceTable,
    request: &Request,
    media_type: &str,
) -> Result<(TranscodingCodec, bool), Response> {
    let path = request.uri().path();
    let method = api.method(path);
    let is_connect = method.is_some() && (request.method() == Verb::POST || codec_in(request.uri()).is_some());
    let rule = if is_connect { Err(Vec::new()) } else { api.rule(request.method().as_str(), path) };
    match rule {
        Ok(rule) => by_rule(api, rule, media_type),
        Err(verbs) if !verbs.is_empty() => {
            Err(method_not_allowed(Some(api), request, &verbs.join(", ").replace("GET", "GET, HEAD"), ""))
        }
        Err(_) if method.is_some() || table.find(path).is_ok_and(|slot| !api.has_service(slot.service())) => {
            by_connect(api, request, media_type)
        }
        Err(_) if api.is_rust_service(path) => {
            let message = format!("method `{path}` not found; check its name, and only add a key if it takes one");
            Err(unroutable(None, StatusCode::NOT_FOUND, message))
        }
        // Connect clients never send requests of this shape, so use the HTTP rule error format.
        Err(_) if path.matches('/').count() != 2 || request.method() != Verb::POST => {
            let message =
                format!("no HTTP rule matches `{path}`; to call a method directly, use `/package.Service/Method`");
            Err(unroutable(Some(api), StatusCode::NOT_FOUND, message))
        }
        Err(_) => {
            let message = format!("method `{path}` not found; check the package, service and method names");
            Err(unroutable(None, StatusCode::NOT_FOUND, message))
        }
    }
}

/// Returns the codec for a request that matched an HTTP rule, and whether the response is streamed.
fn by_rule(api: &Arc<JsonApi>, rule: &Arc<HttpRule>, media_type: &str) -> Result<(TranscodingCodec, bool), Response> {
    if !rule.has_raw_request && !matches!(media_type, "" | "application/json") {
        return Err(unsupported_media_type(Some(api), media_type, "send `content-type: application/json`"));
    }
    Ok((TranscodingCodec::Rule(Arc::clone(api), Arc::clone(rule)), rule.method.streams_responses))
}

/// Returns the codec for a Connect request, and whether its messages are enveloped.
fn by_connect(api: &Arc<JsonApi>, request: &Request, media_type: &str) -> Result<(TranscodingCodec, bool), Response> {
    let method = api.method(request.uri().path());
    let takes_get = method.is_some_and(|method| method.is_safe && method.is_unary());
    let encoding;
    let subtype = match *request.method() {
        Verb::POST => media_type.strip_prefix("application/").unwrap_or_default(),
        Verb::GET if takes_get => {
            encoding = codec_in(request.uri()).unwrap_or_default();
            &encoding
        }
        _ if takes_get => return Err(method_not_allowed(None, request, "GET, POST", "")),
        _ => {
            let remedy = "; GET is only supported for unary methods with `idempotency_level = NO_SIDE_EFFECTS`";
            return Err(method_not_allowed(None, request, "POST", remedy));
        }
    };
    if request.version() < Version::HTTP_2 && method.is_some_and(|it| it.streams_requests && it.streams_responses) {
        let message = "bidirectional streaming requires HTTP/2".to_owned();
        return Err(unroutable(None, StatusCode::HTTP_VERSION_NOT_SUPPORTED, message));
    }
    let (streams, codec) = subtype.strip_prefix("connect+").map_or((false, subtype), |codec| (true, codec));
    let fits = method.is_none_or(|method| method.is_unary() != streams);
    let remedy = match (codec, method) {
        ("proto", _) if fits => return Ok((TranscodingCodec::Proto, streams)),
        ("json", Some(method)) if fits => {
            return Ok((TranscodingCodec::Json(Arc::clone(api), Arc::clone(method)), streams));
        }
        (_, None) => "use `application/proto`, because this service was registered without descriptors",
        _ if request.method() == Verb::GET && subtype.is_empty() => {
            let message = "missing `encoding` query parameter; add `encoding=json` or `encoding=proto`".to_owned();
            return Err(unroutable(None, StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
        }
        _ if request.method() == Verb::GET => {
            let message = format!("unsupported encoding `{subtype:.40}`; use `encoding=json` or `encoding=proto`");
            return Err(unroutable(None, StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
        }
        (_, Some(method)) if method.is_unary() => "send `content-type: application/json` or `application/proto`",
        (_, Some(_)) => "streaming methods require `application/connect+json` or `application/connect+proto`",
    };
    Err(unsupported_media_type(None, media_type, remedy))
}

/// Returns `true` if [`options`] might read the header `name`.
fn is_option(name: &HeaderName) -> bool {
    name == header::CONTENT_ENCODING || name == OVERRIDE || name.as_str().starts_with("connect-")
}

/// Validates the optional protocol headers, converts the timeout to `grpc-timeout`, and returns the request's
/// compression.
fn options(request: &mut Request, is_connect: bool, has_envelopes: bool) -> Result<Option<Encoding>, CallError> {
    let (own, other) = match has_envelopes {
        true => (STREAM_ENCODING, header::CONTENT_ENCODING),
        false => (header::CONTENT_ENCODING, STREAM_ENCODING),
    };
    let encoding = encoding_in(request.headers(), &own)?;
    if !matches!(encoding_in(request.headers(), &other), Ok(None)) {
        return Err(CallError::InvalidRequest(format!(
            "header `{other}` is not supported for this method; use `{own}` instead"
        )));
    }
    if request.headers().get(OVERRIDE).is_some_and(|verb| verb != request.method().as_str()) {
        return Err(CallError::InvalidRequest(format!(
            "header `{OVERRIDE}` is not supported; send the request with the intended HTTP method"
        )));
    }
    if is_connect {
        connect_head::check_version(request.headers())?;
    }
    if let Some(timeout) = connect_head::timeout(request.headers())? {
        request.headers_mut().insert(deadline::HEADER, deadline::format(timeout));
    }
    Ok(encoding)
}

/// Parses the compression algorithm from the header `name`.
fn encoding_in(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Encoding>, CallError> {
    Encoding::parse(connect_head::single(headers, name)?.unwrap_or_default())
}

/// Replaces HTTP and Connect protocol headers with gRPC headers. All other headers are kept as call metadata.
fn grpc_headers(headers: &mut HeaderMap) {
    remove_all(headers, |name| match name.as_str() {
        "content-length" | "content-encoding" | "accept-encoding" | "grpc-encoding" | "grpc-accept-encoding" => true,
        "host" | "connection" | "keep-alive" | "proxy-connection" | "transfer-encoding" | "upgrade" | "expect" => true,
        name => name.starts_with("connect-"),
    });
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
}
