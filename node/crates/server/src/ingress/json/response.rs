//! Converts gRPC responses into Connect, JSON or newline-delimited JSON responses.

use std::{collections::BTreeMap, convert::Infallible, io::Read as _, mem};

use bytes::Bytes;
use flate2::{Compression, bufread::GzEncoder};
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use outpost_call::{
    context::{
        error::CallError,
        message::{PREFIX, Response},
    },
    web::error::http_status,
};
use serde_json::json;
use tonic::{Code, Status, body::Body};

use super::{
    TranscodingCodec,
    envelope::{self, END, Envelopes},
    error,
};

/// Minimum response size worth compressing, in bytes.
const MIN_COMPRESS_SIZE: usize = 1 << 10;

/// Default content type for a `google.api.HttpBody` that does not specify one.
pub(super) const BYTES: HeaderValue = HeaderValue::from_static("application/octet-stream");

/// Splits a response into its metadata and messages. For a trailers-only response, the headers are treated as trailers.
fn open(response: Response) -> (HeaderMap, Envelopes) {
    let (mut parts, body) = response.into_parts();
    let mut messages = Envelopes::new(body);
    if parts.headers.contains_key(Status::GRPC_STATUS) {
        messages.trailers = mem::take(&mut parts.headers);
    }
    (metadata(parts.headers), messages)
}

/// Removes the gRPC protocol headers, leaving only application metadata.
fn metadata(mut fields: HeaderMap) -> HeaderMap {
    while let Some(name) = fields.keys().find(|name| is_grpc_header(name)).cloned() {
        fields.remove(name);
    }
    fields
}

fn is_grpc_header(name: &HeaderName) -> bool {
    name.as_str().starts_with("grpc-")
        || matches!(name.as_str(), "content-type" | "content-length" | "content-encoding" | "date")
}

/// Returns the next message, or `None` if the call completed successfully. On failure, the trailers are in the status
/// metadata.
async fn next(messages: &mut Envelopes) -> Result<Option<Bytes>, Status> {
    let problem = match messages.next().await? {
        Some((0, message)) => return Ok(Some(message)),
        Some(_) => "message is compressed, but compression was not requested",
        None if messages.trailers.get(Status::GRPC_STATUS).is_some_and(|code| code == "0") => return Ok(None),
        None => match Status::from_header_map(&messages.trailers).filter(|status| status.code() != Code::Ok) {
            Some(status) => return Err(status),
            None => "missing `grpc-status` trailer",
        },
    };
    Err(CallError::InvalidResponse(problem.to_owned()).into())
}

/// Converts a gRPC response using `codec`. `streams` indicates that the method is server-streaming.
pub(super) async fn translate(codec: TranscodingCodec, streams: bool, gzip: bool, response: Response) -> Response {
    // If a call fails before sending any message, plain HTTP clients expect the error in the HTTP status.
    let fails = response.headers().get(Status::GRPC_STATUS).is_some_and(|code| code != "0");
    match &codec {
        _ if fails && !codec.is_connect() => unary(&codec, gzip, response).await,
        TranscodingCodec::Rule(_, rule) if streams && rule.has_raw_response => download(codec, response).await,
        _ if streams => stream(codec, response),
        _ => unary(&codec, gzip, response).await,
    }
}

/// Converts a response that is known to consist of a single length-prefixed message.
pub(super) fn message(codec: &TranscodingCodec, gzip: bool, fields: HeaderMap, message: &[u8]) -> Response {
    success(codec, gzip, metadata(fields), &message[PREFIX..], HeaderMap::new())
}

async fn unary(codec: &TranscodingCodec, gzip: bool, response: Response) -> Response {
    let (headers, mut messages) = open(response);
    let read = async {
        // Read past the message, because the status only arrives with the trailers.
        match next(&mut messages).await? {
            Some(message) if next(&mut messages).await?.is_none() => Ok::<_, Status>(message),
            _ => Err(CallError::InvalidResponse("expected exactly one message".to_owned()).into()),
        }
    };
    match read.await {
        Ok(message) => success(codec, gzip, headers, &message, messages.trailers),
        Err(status) => failure(codec, headers, &status),
    }
}

/// Builds the HTTP response for a successful unary call.
fn success(
    codec: &TranscodingCodec,
    gzip: bool,
    mut headers: HeaderMap,
    message: &[u8],
    trailers: HeaderMap,
) -> Response {
    // JSON is larger than protobuf because it includes field names.
    let mut body = Vec::with_capacity(3 * message.len() + 64);
    let media_type = match codec.write(message, &mut body) {
        Ok(media_type) => media_type,
        Err(error) => return failure(codec, headers, &error.into()),
    };
    add_trailers(&mut headers, trailers);
    let mut packed = Vec::new();
    // Don't compress an `HttpBody` with a custom content type, since it may already be compressed.
    if gzip
        && media_type.is_none()
        && body.len() >= MIN_COMPRESS_SIZE
        && GzEncoder::new(&*body, Compression::fast()).read_to_end(&mut packed).is_ok()
    {
        body = packed;
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    let usual = if let TranscodingCodec::Proto = codec { "application/proto" } else { "application/json" };
    respond(headers, media_type.unwrap_or_else(|| HeaderValue::from_static(usual)), Body::new(Full::from(body)))
}

/// Builds an error response with the HTTP status that corresponds to the gRPC code.
fn failure(codec: &TranscodingCodec, mut headers: HeaderMap, status: &Status) -> Response {
    let http = http_status(status.code());
    let (http, body) = match codec {
        TranscodingCodec::Rule(api, _) => (http, error::of_rule(api, status, http)),
        TranscodingCodec::Rust(_) => error::of_rust_method(status, http),
        TranscodingCodec::Proto | TranscodingCodec::Json(..) => (http, error::of_connect(status)),
    };
    let trailers = status.metadata().clone().into_headers();
    // Generic HTTP clients act on these headers, so also send them without the `trailer-` prefix.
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

/// Concatenates a stream of `google.api.HttpBody` messages into a single body with the content type of the first
/// message.
///
/// An error after the first message aborts the body, because there is no other way to report it.
async fn download(codec: TranscodingCodec, response: Response) -> Response {
    async fn part(
        codec: &TranscodingCodec,
        messages: &mut Envelopes,
    ) -> Result<Option<(Frame<Bytes>, HeaderValue)>, Status> {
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

/// Builds a streaming response. The HTTP status is always 200, and any error is reported at the end of the stream.
fn stream(codec: TranscodingCodec, response: Response) -> Response {
    let (headers, messages) = open(response);
    let media_type = match codec {
        TranscodingCodec::Proto => "application/connect+proto",
        TranscodingCodec::Json(..) => "application/connect+json",
        TranscodingCodec::Rule(..) | TranscodingCodec::Rust(_) => "application/x-ndjson",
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

fn item(codec: &TranscodingCodec, message: &[u8]) -> Result<Bytes, CallError> {
    if codec.is_connect() {
        return envelope::around(0, 2 * message.len(), |out| codec.write(message, out).map(drop));
    }
    let mut line = br#"{"result":"#.to_vec();
    codec.write(message, &mut line)?;
    line.extend_from_slice(b"}\n");
    Ok(line.into())
}

fn end(codec: &TranscodingCodec, error: Option<&Status>, trailers: HeaderMap) -> Bytes {
    let mut end = match (codec, error) {
        (_, None) => json!({}),
        (TranscodingCodec::Rule(api, _), Some(status)) => json!({"error": error::rpc_status(api, status)}),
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
    if codec.is_connect() {
        let end = envelope::around(END, 2, |out| serde_json::to_writer(out, &end));
        return end.expect("serializing a `Value` to a `Vec` cannot fail");
    }
    error.map_or_else(Bytes::new, |_| format!("{end}\n").into())
}

fn respond(mut headers: HeaderMap, media_type: HeaderValue, body: Body) -> Response {
    headers.insert(header::CONTENT_TYPE, media_type);
    let mut response = Response::new(body);
    *response.headers_mut() = headers;
    response
}
