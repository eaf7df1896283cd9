//! Finds the method and the codec of an HTTP request, and turns the request into one of gRPC.

use std::{mem, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, HeaderName, HeaderValue, Method as Verb, StatusCode, Uri, Version, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, StreamBody};
use outpost_json::{Api, HttpRule, from_base64};
use percent_encoding::percent_decode_str;
use tonic::{Status, body::Body};

use super::{
    Codec, JsonIngress,
    envelope::{self, COMPRESSED, Envelopes},
    error::no_call,
};
use crate::{
    call::table::Table,
    context::{
        compression::decompress,
        deadline,
        error::CallError,
        message::{Request, Response},
    },
};

const TIMEOUT: HeaderName = HeaderName::from_static("connect-timeout-ms");
const STREAM_ENCODING: HeaderName = HeaderName::from_static("connect-content-encoding");

/// The way in which a client makes a call, and wants its answer.
pub(super) struct Translation {
    pub(super) codec: Codec,
    pub(super) streams: bool,
    /// Whether the client takes a compressed answer.
    pub(super) gzip: bool,
    pub(super) is_get: bool,
    /// Whether the client may send several messages.
    streams_requests: bool,
    /// The client's own URL.
    url: Uri,
    max_message: usize,
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns a parameter of a GET. Its value need not be UTF-8.
fn parameter(url: &Uri, name: &str) -> Option<Vec<u8>> {
    let value = url.query()?.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
    Some(percent_decode_str(&value.replace('+', " ")).collect())
}

fn accepts_gzip(headers: &HeaderMap) -> bool {
    text(headers, &header::ACCEPT_ENCODING).split(',').any(|offer| {
        let (name, weight) = offer.split_once(';').unwrap_or((offer, ""));
        name.trim() == "gzip" && weight.trim().trim_start_matches("q=").parse() != Ok(0.0_f32)
    })
}

fn wrong_verb(request: &Request, allowed: &str, remedy: &str) -> Response {
    let message = format!("{} takes {allowed}, and not {}{remedy}", request.uri().path(), request.method());
    let mut response = no_call(StatusCode::METHOD_NOT_ALLOWED, message);
    response.headers_mut().extend(HeaderValue::from_str(allowed).map(|allowed| (header::ALLOW, allowed)));
    response
}

fn wrong_type(found: &str, remedy: &str) -> Response {
    no_call(StatusCode::UNSUPPORTED_MEDIA_TYPE, format!("the content type is `{found}`; {remedy}"))
}

impl Translation {
    /// Reads the head of a request, and gives it the path of its method. The error is the answer to a request that is no call.
    pub(super) fn of(door: &JsonIngress, table: &Table, request: &mut Request) -> Result<Self, Response> {
        let api = door.api();
        let url = request.uri().clone();
        let is_get = request.method() == Verb::GET;
        let media_type = text(request.headers(), &header::CONTENT_TYPE).split(';').next().unwrap_or_default();
        let media_type = media_type.trim().to_ascii_lowercase();
        let path = url.path();
        let method = api.method(path);
        let is_connect = method.is_some() && (request.method() == Verb::POST || parameter(&url, "encoding").is_some());
        let rule = if is_connect { Err(Vec::new()) } else { api.rule(request.method().as_str(), path) };
        let (codec, streams) = match rule {
            Ok(rule) => by_rule(api, rule, request, &media_type)?,
            Err(verbs) if !verbs.is_empty() => return Err(wrong_verb(request, &verbs.join(", "), "")),
            Err(_) if method.is_some() || table.find(path).is_ok_and(|slot| !api.knows(slot.service())) => {
                by_connect(api, request, &media_type)?
            }
            Err(_) => {
                let message = format!("no method has the path `{path}`; a path reads /package.Service/Method");
                return Err(no_call(StatusCode::NOT_FOUND, message));
            }
        };
        let (path, streams_requests) = match &codec {
            Codec::Rule(_, rule) => (rule.method.path.as_str(), false),
            _ => (path, streams && method.is_none_or(|method| method.streams_requests)),
        };
        if url.path_and_query().is_none_or(|own| own != path) {
            *request.uri_mut() = path.parse().unwrap_or_default();
        }
        let gzip = accepts_gzip(request.headers());
        Ok(Self { codec, streams, gzip, is_get, streams_requests, url, max_message: door.max_message })
    }

    /// Turns the request into one of gRPC. A single message is read here, so that its fault is known before the call.
    pub(super) async fn apply(&self, request: &mut Request) -> Result<(), Status> {
        let is_connect = !matches!(self.codec, Codec::Rule(..));
        let encoding = if is_connect && self.streams { STREAM_ENCODING } else { header::CONTENT_ENCODING };
        let mut decoder = Decoder {
            codec: self.codec.clone(),
            url: self.url.clone(),
            encoding: text(request.headers(), &encoding).to_owned(),
            most: self.max_message,
        };
        grpc_headers(request.headers_mut())?;
        *request.method_mut() = Verb::POST;
        *request.version_mut() = Version::HTTP_2;
        let body = mem::take(request.body_mut());
        let message = if is_connect && self.streams {
            let mut envelopes = Envelopes::new(body, self.max_message, CallError::BadRequest);
            if self.streams_requests {
                *request.body_mut() = decoder.stream(envelopes);
                return Ok(());
            }
            match envelopes.next().await? {
                Some((flags, message)) if envelopes.next().await?.is_none() => decoder.enveloped(flags, message)?,
                _ => return Err(CallError::BadRequest("the method takes exactly one message".to_owned()).into()),
            }
        } else if is_connect && self.is_get {
            let get = |name| parameter(&self.url, name).unwrap_or_default();
            decoder.encoding = String::from_utf8_lossy(&get("compression")).into_owned();
            let message = if get("base64") == b"1" { from_base64(&get("message")) } else { Some(get("message")) };
            let message = message.ok_or_else(|| CallError::BadRequest("`message` is not base64".to_owned()))?;
            decoder.decode(true, message.into())?
        } else {
            decoder.decode(true, whole(body, self.max_message).await?)?
        };
        *request.body_mut() = Body::new(Full::new(message));
        Ok(())
    }
}

/// Returns the codec of a request by a rule, and whether the answer is a stream.
fn by_rule(
    api: &Arc<Api>,
    rule: &Arc<HttpRule>,
    request: &Request,
    media_type: &str,
) -> Result<(Codec, bool), Response> {
    // A page of any origin can send a POST without a preflight, unless the POST has the type of JSON.
    let needs_type = request.method() == Verb::POST && request.headers().contains_key(header::ORIGIN);
    if media_type != "application/json" && (needs_type || !media_type.is_empty()) {
        return Err(wrong_type(media_type, "send `content-type: application/json`"));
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
            encoding = parameter(request.uri(), "encoding");
            encoding.as_deref().map_or("json", |name| str::from_utf8(name).unwrap_or_default())
        }
        _ if takes_get => return Err(wrong_verb(request, "GET, POST", "")),
        _ => {
            return Err(wrong_verb(
                request,
                "POST",
                "; GET is for unary methods with `idempotency_level = NO_SIDE_EFFECTS`",
            ));
        }
    };
    let (streams, codec) = subtype.strip_prefix("connect+").map_or((false, subtype), |codec| (true, codec));
    let fits = method.is_none_or(|method| method.is_unary() != streams);
    let remedy = match (codec, method) {
        ("proto", _) if fits => return Ok((Codec::Proto, streams)),
        ("json", Some(method)) if fits => return Ok((Codec::Json(Arc::clone(api), Arc::clone(method)), streams)),
        (_, None) => "the program has no descriptors of this service, so send `application/proto`",
        _ if request.method() == Verb::GET => "send `encoding=json` or `encoding=proto` in the query",
        (_, Some(method)) if method.is_unary() => "send `content-type: application/json`, or `application/proto`",
        (_, Some(_)) => "the method has a stream, so send `application/connect+json` or `application/connect+proto`",
    };
    Err(wrong_type(media_type, remedy))
}

/// Replaces the headers of the protocol. The others are the call's metadata.
fn grpc_headers(headers: &mut HeaderMap) -> Result<(), CallError> {
    if headers.contains_key(TIMEOUT) {
        // The clients for JavaScript may send a fraction.
        let text = text(headers, &TIMEOUT);
        let timeout = text.parse::<f64>().ok().filter(|millis| (0.0..1e10).contains(millis));
        let timeout = timeout
            .ok_or_else(|| CallError::BadRequest(format!("`{TIMEOUT}: {text}` is not a number of milliseconds")))?;
        headers.insert(deadline::HEADER, deadline::format(Duration::from_millis(timeout as u64)));
    }
    let is_of_protocol = |name: &&HeaderName| match name.as_str() {
        "content-length" | "content-encoding" | "accept-encoding" | "grpc-encoding" | "grpc-accept-encoding" => true,
        "host" | "connection" | "keep-alive" | "proxy-connection" | "transfer-encoding" | "upgrade" | "expect" => true,
        name => name.starts_with("connect-"),
    };
    for name in headers.keys().filter(is_of_protocol).cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    Ok(())
}

async fn whole(mut body: Body, most: usize) -> Result<Bytes, Status> {
    let mut read = Bytes::new();
    while !http_body::Body::is_end_stream(&body)
        && let Some(frame) = body.frame().await
    {
        envelope::append(&mut read, frame?.into_data().unwrap_or_default());
        if read.len() > most {
            return Err(CallError::TooLarge { most }.into());
        }
    }
    Ok(read)
}

/// The decoder of a client's messages. It returns each in an envelope of gRPC.
struct Decoder {
    codec: Codec,
    url: Uri,
    encoding: String,
    most: usize,
}

impl Decoder {
    fn compresses(&self) -> bool {
        !matches!(self.encoding.as_str(), "" | "identity")
    }

    fn decode(&self, may_be_compressed: bool, mut message: Bytes) -> Result<Bytes, CallError> {
        if may_be_compressed && self.compresses() && !message.is_empty() {
            message = decompress(&message, &self.encoding, self.most)?;
        }
        let read = |out: &mut Vec<u8>| match &self.codec {
            Codec::Rule(api, rule) => api.read_by(rule, &self.url, &message, out),
            Codec::Json(api, method) if !message.is_empty() => api.read(method, &message, out),
            Codec::Json(..) | Codec::Proto => {
                out.extend_from_slice(&message);
                Ok(())
            }
        };
        envelope::around(0, message.len(), read).map_err(CallError::BadRequest)
    }

    fn enveloped(&self, flags: u8, message: Bytes) -> Result<Bytes, CallError> {
        match flags {
            0 => self.decode(false, message),
            COMPRESSED if self.compresses() => self.decode(true, message),
            _ => Err(CallError::BadRequest(format!(
                "an envelope has the flags {flags}; write 0, or 1 with `{STREAM_ENCODING}`"
            ))),
        }
    }

    fn stream(self, envelopes: Envelopes) -> Body {
        Body::new(StreamBody::new(stream::try_unfold((self, envelopes), async |(decoder, mut envelopes)| {
            let Some((flags, message)) = envelopes.next().await? else { return Ok::<_, Status>(None) };
            Ok(Some((Frame::data(decoder.enveloped(flags, message)?), (decoder, envelopes))))
        })))
    }
}
