//! Turns a gRPC response into one of the Connect protocol, or into lines of JSON.

use std::{collections::BTreeMap, convert::Infallible, io::Read as _, mem};

use bytes::Bytes;
use flate2::{Compression, bufread::GzEncoder};
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use serde_json::json;
use tonic::{Code, Status, body::Body};

use super::{
    Codec,
    envelope::{self, END, Envelopes},
    error,
};
use crate::context::web::error::http_status;
use crate::context::{
    error::CallError,
    message::{PREFIX, Response},
};

/// The size from which a response is worth compressing.
const COMPRESS_FROM: usize = 1 << 10;

/// The type of a `google.api.HttpBody` that names none.
pub(super) const BYTES: HeaderValue = HeaderValue::from_static("application/octet-stream");

/// Returns the metadata and the messages of a response. The headers of a response without a body are its trailers.
fn open(response: Response) -> (HeaderMap, Envelopes) {
    let (mut parts, body) = response.into_parts();
    let mut messages = Envelopes::new(body);
    if parts.headers.contains_key(Status::GRPC_STATUS) {
        messages.trailers = mem::take(&mut parts.headers);
    }
    (metadata(parts.headers), messages)
}

/// Removes the fields of gRPC itself.
fn metadata(mut fields: HeaderMap) -> HeaderMap {
    while let Some(name) = fields.keys().find(|name| is_of_grpc(name)).cloned() {
        fields.remove(name);
    }
    fields
}

fn is_of_grpc(name: &HeaderName) -> bool {
    name.as_str().starts_with("grpc-")
        || matches!(name.as_str(), "content-type" | "content-length" | "content-encoding" | "date")
}

/// Returns the next message, or `None` at a good end. The metadata of an error are the trailers.
async fn next(messages: &mut Envelopes) -> Result<Option<Bytes>, Status> {
    let problem = match messages.next().await? {
        Some((0, message)) => return Ok(Some(message)),
        Some(_) => "it is compressed, which nobody asked for",
        None if messages.trailers.get(Status::GRPC_STATUS).is_some_and(|code| code == "0") => return Ok(None),
        None => match Status::from_header_map(&messages.trailers).filter(|status| status.code() != Code::Ok) {
            Some(status) => return Err(status),
            None => "it has no status",
        },
    };
    Err(CallError::InvalidResponse(problem.to_owned()).into())
}

/// Translates any response of gRPC. `streams` says that its method answers with a stream.
pub(super) async fn translate(codec: Codec, streams: bool, gzip: bool, response: Response) -> Response {
    // A plain HTTP client learns of an early error by the status.
    let fails = response.headers().get(Status::GRPC_STATUS).is_some_and(|code| code != "0");
    match &codec {
        Codec::Rule(..) if fails => unary(&codec, gzip, response).await,
        Codec::Rule(_, rule) if streams && rule.gives_bytes => download(codec, response).await,
        _ if streams => stream(codec, response),
        _ => unary(&codec, gzip, response).await,
    }
}

/// Translates an answer that is known to be one message, which has its prefix.
pub(super) fn message(codec: &Codec, gzip: bool, fields: HeaderMap, message: &[u8]) -> Response {
    success(codec, gzip, metadata(fields), &message[PREFIX..], HeaderMap::new())
}

async fn unary(codec: &Codec, gzip: bool, response: Response) -> Response {
    let (headers, mut messages) = open(response);
    let read = async {
        match next(&mut messages).await? {
            Some(message) if next(&mut messages).await?.is_none() => Ok::<_, Status>(message),
            _ => Err(CallError::InvalidResponse("it is not exactly one message".to_owned()).into()),
        }
    };
    match read.await {
        Ok(message) => success(codec, gzip, headers, &message, messages.trailers),
        Err(status) => failure(codec, headers, &status),
    }
}

/// Returns the only message of a call, as the client reads it.
fn success(codec: &Codec, gzip: bool, mut headers: HeaderMap, message: &[u8], trailers: HeaderMap) -> Response {
    // JSON has the names of the fields too.
    let mut body = Vec::with_capacity(3 * message.len() + 64);
    let media_type = match codec.write(message, &mut body) {
        Ok(media_type) => media_type,
        Err(error) => return failure(codec, headers, &error.into()),
    };
    add_trailers(&mut headers, trailers);
    let mut packed = Vec::new();
    // A body of another type may be compressed already.
    if gzip
        && media_type.is_none()
        && body.len() >= COMPRESS_FROM
        && GzEncoder::new(&*body, Compression::fast()).read_to_end(&mut packed).is_ok()
    {
        body = packed;
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    let usual = if let Codec::Proto = codec { "application/proto" } else { "application/json" };
    respond(headers, media_type.unwrap_or_else(|| HeaderValue::from_static(usual)), Body::new(Full::from(body)))
}

/// Returns an error that has an HTTP status of its own.
fn failure(codec: &Codec, mut headers: HeaderMap, status: &Status) -> Response {
    let http = http_status(status.code());
    let body = match codec {
        Codec::Rule(api, _) => error::of_rule(api, status, http),
        Codec::Proto | Codec::Json(..) => error::of_connect(status),
    };
    let trailers = status.metadata().clone().into_headers();
    // HTTP's own clients act on these two.
    for name in [header::RETRY_AFTER, header::WWW_AUTHENTICATE] {
        headers.extend(trailers.get(&name).map(|value| (name.clone(), value.clone())));
    }
    add_trailers(&mut headers, trailers);
    let mut response =
        respond(headers, HeaderValue::from_static("application/json"), Body::new(Full::from(body.to_string())));
    *response.status_mut() = http;
    response
}

fn add_trailers(headers: &mut HeaderMap, trailers: HeaderMap) {
    for (name, value) in &metadata(trailers) {
        if let Ok(name) = HeaderName::try_from(format!("trailer-{name}")) {
            headers.append(name, value.clone());
        }
    }
}

/// Returns a stream of `google.api.HttpBody` as one body, with the type of the first message. A later error breaks the
/// body off, since it has no place for one.
async fn download(codec: Codec, response: Response) -> Response {
    async fn part(codec: &Codec, messages: &mut Envelopes) -> Result<Option<(Frame<Bytes>, HeaderValue)>, Status> {
        let Some(message) = next(messages).await? else { return Ok(None) };
        let mut data = Vec::new();
        let media_type = codec.write(&message, &mut data)?;
        Ok(Some((Frame::data(data.into()), media_type.unwrap_or(BYTES))))
    }
    let (headers, mut messages) = open(response);
    let (first, media_type) = match part(&codec, &mut messages).await {
        Ok(Some(first)) => first,
        Ok(None) => return respond(headers, BYTES, Body::empty()),
        Err(status) => return failure(&codec, headers, &status),
    };
    let rest = stream::try_unfold((codec, messages), async |(codec, mut messages)| {
        Ok::<_, Status>(part(&codec, &mut messages).await?.map(|(frame, _)| (frame, (codec, messages))))
    });
    respond(headers, media_type, Body::new(StreamBody::new(stream::iter([Ok(first)]).chain(rest))))
}

/// Returns a stream. It has HTTP status 200, and any error at its end.
fn stream(codec: Codec, response: Response) -> Response {
    let (headers, messages) = open(response);
    let media_type = match codec {
        Codec::Proto => "application/connect+proto",
        Codec::Json(..) => "application/connect+json",
        Codec::Rule(..) => "application/x-ndjson",
    };
    let frames = stream::try_unfold(Some((codec, messages)), async |state| {
        let Some((codec, mut messages)) = state else { return Ok::<_, Infallible>(None) };
        let item = next(&mut messages).await.and_then(|message| Ok(message.map(|it| item(&codec, &it)).transpose()?));
        Ok(Some(match item {
            Ok(Some(item)) => (Frame::data(item), Some((codec, messages))),
            Ok(None) => (Frame::data(end(&codec, None, messages.trailers)), None),
            Err(status) => (Frame::data(end(&codec, Some(&status), status.metadata().clone().into_headers())), None),
        }))
    });
    respond(headers, HeaderValue::from_static(media_type), Body::new(StreamBody::new(frames)))
}

fn item(codec: &Codec, message: &[u8]) -> Result<Bytes, CallError> {
    let Codec::Rule(..) = codec else {
        return envelope::around(0, 2 * message.len(), |out| codec.write(message, out).map(drop));
    };
    let mut line = br#"{"result":"#.to_vec();
    codec.write(message, &mut line)?;
    line.extend_from_slice(b"}\n");
    Ok(line.into())
}

fn end(codec: &Codec, error: Option<&Status>, trailers: HeaderMap) -> Bytes {
    let mut end = match (codec, error) {
        (_, None) => json!({}),
        (Codec::Rule(api, _), Some(status)) => json!({"error": error::rpc_status(api, status)}),
        (_, Some(status)) => json!({"error": error::of_connect(status)}),
    };
    let trailers = metadata(trailers);
    let mut lists = BTreeMap::<_, Vec<_>>::new();
    for (name, value) in trailers.iter() {
        lists.entry(name.as_str()).or_default().extend(value.to_str());
    }
    if !lists.is_empty() {
        end["metadata"] = json!(lists);
    }
    match (codec, error) {
        (Codec::Rule(..), None) => Bytes::new(),
        (Codec::Rule(..), Some(_)) => format!("{end}\n").into(),
        _ => envelope::around(END, 2, |out| serde_json::to_writer(out, &end)).expect("memory takes each value"),
    }
}

fn respond(mut headers: HeaderMap, media_type: HeaderValue, body: Body) -> Response {
    headers.insert(header::CONTENT_TYPE, media_type);
    let mut response = Response::new(body);
    *response.headers_mut() = headers;
    response
}
