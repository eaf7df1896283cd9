//! Turns a gRPC response into one of the Connect protocol, or into lines of JSON.

use std::{collections::BTreeMap, convert::Infallible, io::Read as _, mem};

use bytes::Bytes;
use flate2::{Compression, bufread::GzEncoder};
use futures_util::stream;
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
use crate::context::{error::CallError, message::Response};

/// The size from which a response is worth compressing.
const COMPRESS_FROM: usize = 1 << 10;

/// Returns the metadata and the messages of a response. The headers of a response without a body are its trailers.
fn open(answer: Response) -> (HeaderMap, Envelopes) {
    let (mut parts, body) = answer.into_parts();
    let mut messages = Envelopes::new(body, usize::MAX, CallError::BadResponse);
    if parts.headers.contains_key(Status::GRPC_STATUS) {
        messages.trailers = mem::take(&mut parts.headers);
    }
    (metadata(parts.headers), messages)
}

/// Removes the fields of gRPC itself.
fn metadata(mut fields: HeaderMap) -> HeaderMap {
    let is_of_grpc = |name: &&HeaderName| {
        name.as_str().starts_with("grpc-")
            || matches!(name.as_str(), "content-type" | "content-length" | "content-encoding" | "date")
    };
    while let Some(name) = fields.keys().find(is_of_grpc).cloned() {
        fields.remove(name);
    }
    fields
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
    Err(CallError::BadResponse(problem.to_owned()).into())
}

pub(super) async fn unary(codec: &Codec, gzip: bool, answer: Response) -> Response {
    let (mut headers, mut messages) = open(answer);
    let read = async {
        match next(&mut messages).await? {
            Some(message) if next(&mut messages).await?.is_none() => {
                let mut body = Vec::with_capacity(2 * message.len() + 64);
                codec.write(&message, &mut body)?;
                Ok::<_, Status>(body)
            }
            _ => Err(CallError::BadResponse("it is not exactly one message".to_owned()).into()),
        }
    };
    let (code, mut body, trailers) = match read.await {
        Ok(body) => (Code::Ok, body, messages.trailers),
        Err(status) => {
            (status.code(), error::to_json(&status).to_string().into(), status.metadata().clone().into_headers())
        }
    };
    for (name, value) in &metadata(trailers) {
        if let Ok(name) = HeaderName::try_from(format!("trailer-{name}")) {
            headers.append(name, value.clone());
        }
    }
    let mut packed = Vec::new();
    if gzip
        && code == Code::Ok
        && body.len() >= COMPRESS_FROM
        && GzEncoder::new(&*body, Compression::fast()).read_to_end(&mut packed).is_ok()
    {
        body = packed;
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    let media_type =
        if let (Codec::Proto, Code::Ok) = (codec, code) { "application/proto" } else { "application/json" };
    let mut response = respond(headers, media_type, Body::new(Full::from(body)));
    *response.status_mut() = error::http_status(code);
    response
}

/// Returns a stream. It has HTTP status 200, and any error at its end.
pub(super) fn stream(codec: Codec, answer: Response) -> Response {
    let (headers, messages) = open(answer);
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
    respond(headers, media_type, Body::new(StreamBody::new(frames)))
}

fn item(codec: &Codec, message: &[u8]) -> Result<Bytes, CallError> {
    let Codec::Rule(..) = codec else { return envelope::around(0, 2 * message.len(), |out| codec.write(message, out)) };
    let mut line = br#"{"result":"#.to_vec();
    codec.write(message, &mut line)?;
    line.extend_from_slice(b"}\n");
    Ok(line.into())
}

fn end(codec: &Codec, error: Option<&Status>, trailers: HeaderMap) -> Bytes {
    let mut end = error.map_or(json!({}), |status| json!({"error": error::to_json(status)}));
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

fn respond(mut headers: HeaderMap, media_type: &'static str, body: Body) -> Response {
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    let mut response = Response::new(body);
    *response.headers_mut() = headers;
    response
}
