//! Finds the method and the codec of an HTTP request, and turns the request into one of gRPC.

use std::{borrow::Cow, mem, sync::Arc};

use http::{HeaderMap, HeaderName, HeaderValue, Method as Verb, StatusCode, Uri, Version, header};
use http_body::Body as _;
use http_body_util::Full;
use outpost_json::{Api, HttpBody, HttpRule, ReadOptions, UnknownNames, parameters};
use tonic::body::Body;

use super::{Codec, JsonIngress, connect_head, error::no_call};
use crate::{
    call::table::Table,
    context::{
        compression::Encoding,
        deadline,
        error::CallError,
        headers::remove_all,
        message::{Request, Response},
    },
    server::ingress::intake::{Format, Pace, Translator},
};

/// A header by which some gateways let a POST stand for another method. The POST itself must not run in its place.
const OVERRIDE: HeaderName = HeaderName::from_static("x-http-method-override");
const STREAM_ENCODING: HeaderName = HeaderName::from_static("connect-content-encoding");

/// The way in which a client makes a call, and wants its answer.
pub(super) struct Translation {
    pub(super) codec: Codec,
    pub(super) streams: bool,
    /// Whether the client takes a compressed answer.
    pub(super) gzip: bool,
    pub(super) is_get: bool,
    api: Arc<Api>,
    /// The client's own URL.
    url: Uri,
    unknown: UnknownNames,
}

/// Returns a header as text. A value that is not UTF-8 must not look like a missing header.
fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Cow<'a, str> {
    headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes())).unwrap_or_default()
}

/// Returns the content type in lower case, without its parameters. A character set other than UTF-8 stays in it, so that it
/// matches no codec.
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
        name.trim() == "gzip" && weight.trim().trim_start_matches("q=").parse() != Ok(0.0_f32)
    })
}

fn wrong_verb(api: Option<&Api>, request: &Request, allowed: &str, remedy: &str) -> Response {
    let message = format!("{} takes {allowed}, and not {}{remedy}", request.uri().path(), request.method());
    let mut response = no_call(api, StatusCode::METHOD_NOT_ALLOWED, message);
    response.headers_mut().extend(HeaderValue::from_str(allowed).map(|allowed| (header::ALLOW, allowed)));
    response
}

fn wrong_type(api: Option<&Api>, found: &str, remedy: &str) -> Response {
    no_call(api, StatusCode::UNSUPPORTED_MEDIA_TYPE, format!("the content type is `{found}`; {remedy}"))
}

impl Translation {
    /// Reads the head of a request, and gives it the path of its method. The error is the answer to a request that is no call.
    pub(super) fn of(transcoder: &JsonIngress, table: &Table, request: &mut Request) -> Result<Self, Response> {
        let api = transcoder.api();
        let url = request.uri().clone();
        let is_get = matches!(*request.method(), Verb::GET | Verb::HEAD);
        let media_type = media_type(request.headers());
        let path = url.path();
        let method = api.method(path);
        let is_connect = method.is_some() && (request.method() == Verb::POST || codec_in(&url).is_some());
        let rule = if is_connect { Err(Vec::new()) } else { api.rule(request.method().as_str(), path) };
        let (codec, streams) = match rule {
            Ok(rule) => by_rule(api, rule, &media_type)?,
            Err(verbs) if !verbs.is_empty() => {
                return Err(wrong_verb(Some(api), request, &verbs.join(", ").replace("GET", "GET, HEAD"), ""));
            }
            Err(_) if method.is_some() || table.find(path).is_ok_and(|slot| !api.knows(slot.service())) => {
                by_connect(api, request, &media_type)?
            }
            // A client of Connect never sends a path of another form.
            Err(_) if path.matches('/').count() != 2 || request.method() != Verb::POST => {
                let message =
                    format!("no HTTP rule has the path `{path}`; a method's own path reads /package.Service/Method");
                return Err(no_call(Some(api), StatusCode::NOT_FOUND, message));
            }
            Err(_) => {
                let message = format!("no method has the path `{path}`; a path reads /package.Service/Method");
                return Err(no_call(None, StatusCode::NOT_FOUND, message));
            }
        };
        let path = if let Codec::Rule(_, rule) = &codec { rule.method.path.as_str() } else { path };
        if url.path_and_query().is_none_or(|own| own != path) {
            *request.uri_mut() = path.parse().unwrap_or_default();
        }
        let gzip = accepts_gzip(request.headers());
        Ok(Self { codec, streams, gzip, is_get, api: Arc::clone(api), url, unknown: transcoder.unknown })
    }

    /// Takes the body of a Connect GET, which must be empty, if it has not ended yet.
    pub(super) fn take_unused_body(&self, request: &mut Request) -> Option<Body> {
        let has_message_in_url = self.is_get && !matches!(self.codec, Codec::Rule(..));
        if has_message_in_url && !request.body().is_end_stream() { Some(mem::take(request.body_mut())) } else { None }
    }

    /// Checks the rest of the head, and turns it into one of gRPC. Returns the format of the body.
    pub(super) fn apply(&self, request: &mut Request) -> Result<Format, CallError> {
        let is_connect = !matches!(self.codec, Codec::Rule(..));
        let has_envelopes = is_connect && self.streams;
        // One look at the names costs less than a search for each header that most requests lack.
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
        let translator = self.translator(request.headers());
        grpc_headers(request.headers_mut());
        *request.method_mut() = Verb::POST;
        *request.version_mut() = Version::HTTP_2;
        Ok(Format { has_envelopes, encoding, translator, pace: Pace::Free })
    }

    /// Refuses fields of the request in the URL of a Connect call, which would be dropped.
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

    fn translator(&self, headers: &HeaderMap) -> Option<Translator> {
        let unknown = self.unknown;
        match self.codec.clone() {
            Codec::Proto => None,
            Codec::Json(api, method) => Some(Box::new(move |json, max, out| match json {
                [] => Ok(()),
                json => api.read(&method, ReadOptions { unknown, max }, json, out).map_err(CallError::InvalidRequest),
            })),
            Codec::Rule(api, rule) => {
                let url = self.url.clone();
                let content_type =
                    if rule.takes_bytes { text(headers, &header::CONTENT_TYPE).into_owned() } else { String::new() };
                Some(Box::new(move |data, max, out| {
                    let body = HttpBody { content_type: content_type.clone(), data };
                    api.read_by(&rule, ReadOptions { unknown, max }, &url, &body, out)
                        .map_err(CallError::InvalidRequest)
                }))
            }
        }
    }
}

/// Returns the codec that the query of a GET names.
fn codec_in(url: &Uri) -> Option<String> {
    let (_, name) = parameters(url.query()?).find(|(name, _)| name == b"encoding")?;
    Some(String::from_utf8_lossy(&name).into_owned())
}

/// Returns the codec of a request by a rule, and whether the answer is a stream.
fn by_rule(api: &Arc<Api>, rule: &Arc<HttpRule>, media_type: &str) -> Result<(Codec, bool), Response> {
    if !rule.takes_bytes && !matches!(media_type, "" | "application/json") {
        return Err(wrong_type(Some(api), media_type, "send `content-type: application/json`"));
    }
    Ok((Codec::Rule(Arc::clone(api), Arc::clone(rule)), rule.method.streams_responses))
}

/// Returns the codec of a Connect request, and whether its messages are in envelopes.
fn by_connect(api: &Arc<Api>, request: &Request, media_type: &str) -> Result<(Codec, bool), Response> {
    let method = api.method(request.uri().path());
    let takes_get = method.is_some_and(|method| method.is_safe && method.is_unary());
    let encoding;
    let subtype = match *request.method() {
        Verb::POST => media_type.strip_prefix("application/").unwrap_or_default(),
        Verb::GET if takes_get => {
            encoding = codec_in(request.uri()).unwrap_or_default();
            &encoding
        }
        _ if takes_get => return Err(wrong_verb(None, request, "GET, POST", "")),
        _ => {
            let remedy = "; GET is for unary methods with `idempotency_level = NO_SIDE_EFFECTS`";
            return Err(wrong_verb(None, request, "POST", remedy));
        }
    };
    if request.version() < Version::HTTP_2 && method.is_some_and(|it| it.streams_requests && it.streams_responses) {
        let message = "the method has streams in both directions, which need HTTP/2".to_owned();
        return Err(no_call(None, StatusCode::HTTP_VERSION_NOT_SUPPORTED, message));
    }
    let (streams, codec) = subtype.strip_prefix("connect+").map_or((false, subtype), |codec| (true, codec));
    let fits = method.is_none_or(|method| method.is_unary() != streams);
    let remedy = match (codec, method) {
        ("proto", _) if fits => return Ok((Codec::Proto, streams)),
        ("json", Some(method)) if fits => return Ok((Codec::Json(Arc::clone(api), Arc::clone(method)), streams)),
        (_, None) => "the program has no descriptors of this service, so send `application/proto`",
        _ if request.method() == Verb::GET => {
            let message =
                format!("the encoding is `{subtype:.40}`; send `encoding=json` or `encoding=proto` in the query");
            return Err(no_call(None, StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
        }
        (_, Some(method)) if method.is_unary() => "send `content-type: application/json`, or `application/proto`",
        (_, Some(_)) => "the method has a stream, so send `application/connect+json` or `application/connect+proto`",
    };
    Err(wrong_type(None, media_type, remedy))
}

/// Returns whether [`options`] may read a header.
fn is_option(name: &HeaderName) -> bool {
    name == header::CONTENT_ENCODING || name == OVERRIDE || name.as_str().starts_with("connect-")
}

/// Checks the headers that a request need not have, and turns its timeout into that of gRPC. Returns its compression.
fn options(request: &mut Request, is_connect: bool, has_envelopes: bool) -> Result<Option<Encoding>, CallError> {
    let (own, other) = match has_envelopes {
        true => (STREAM_ENCODING, header::CONTENT_ENCODING),
        false => (header::CONTENT_ENCODING, STREAM_ENCODING),
    };
    let encoding = encoding_in(request.headers(), &own)?;
    if !matches!(encoding_in(request.headers(), &other), Ok(None)) {
        return Err(CallError::InvalidRequest(format!("it has the header `{other}`; this method takes `{own}`")));
    }
    if request.headers().get(OVERRIDE).is_some_and(|verb| verb != request.method().as_str()) {
        return Err(CallError::InvalidRequest(format!("it has the header `{OVERRIDE}`; send that HTTP method itself")));
    }
    if is_connect {
        connect_head::check_version(request.headers())?;
    }
    if let Some(timeout) = connect_head::timeout(request.headers())? {
        request.headers_mut().insert(deadline::HEADER, deadline::format(timeout));
    }
    Ok(encoding)
}

/// Returns the compression that a header names.
fn encoding_in(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Encoding>, CallError> {
    Encoding::parse(connect_head::single(headers, name)?.unwrap_or_default())
}

/// Replaces the headers of the protocol. The others are the call's metadata.
fn grpc_headers(headers: &mut HeaderMap) {
    remove_all(headers, |name| match name.as_str() {
        "content-length" | "content-encoding" | "accept-encoding" | "grpc-encoding" | "grpc-accept-encoding" => true,
        "host" | "connection" | "keep-alive" | "proxy-connection" | "transfer-encoding" | "upgrade" | "expect" => true,
        name => name.starts_with("connect-"),
    });
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
}
