//! Serves the script that connects a page, and defines what it exchanges with the node.

use std::sync::LazyLock;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use outpost_call::{context::reads::id_of, web::router::Body};

/// The end of the script's path. Every web module serves it, wherever it is mounted.
pub(crate) const SCRIPT_PATH: &str = "/outpost-live.js";
/// The last query parameter of a request for a page's stream. Unlike a header, it keeps caches from mixing up the two.
pub(crate) const STREAM_PARAMETER: &str = "outpost-live=";
/// The value of that parameter if the page has lost its previous stream.
pub(crate) const RESUME: &str = "resume";
/// Holds the script's version in every response to such a request. Responses from a proxy don't have it.
pub(crate) const VERSION_HEADER: HeaderName = HeaderName::from_static("live-version");
/// Marks a form that the script submits.
pub(crate) const ACTION_HEADER: HeaderName = HeaderName::from_static("live-action");
/// Replaces `Location` in the response to such a form.
const LOCATION_HEADER: HeaderName = HeaderName::from_static("live-location");

const SOURCE: &str = concat!(include_str!("client/htmx.min.js"), "\n", include_str!("client/live.js"));

/// The script's hash, in the form of an `ETag`.
pub(crate) static VERSION: LazyLock<HeaderValue> = LazyLock::new(|| {
    let hash = u128::from_be_bytes(id_of(&[SOURCE.as_bytes()]));
    HeaderValue::try_from(format!("\"{hash:032x}\"")).expect("the value is ASCII")
});

static SCRIPT: LazyLock<Bytes> =
    LazyLock::new(|| SOURCE.replace("$VERSION", VERSION.to_str().expect("the value is ASCII")).into());

pub(crate) fn script(request: &HeaderMap) -> Response<Body> {
    // A proxy that compresses the script makes its `ETag` weak.
    let is_cached = request.get(header::IF_NONE_MATCH).is_some_and(|tag| tag.as_bytes().ends_with(VERSION.as_bytes()));
    let mut response = Response::new(Body::empty());
    if is_cached {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    } else {
        *response.body_mut() = Body::new(Full::new(SCRIPT.clone()));
        response.headers_mut().insert(header::CONTENT_LENGTH, SCRIPT.len().into());
    }
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/javascript; charset=utf-8"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(header::ETAG, VERSION.clone());
    response
}

/// Encodes HTML as a server-sent event. As a JSON string, it fits on one line.
pub(crate) fn event(html: &str) -> Bytes {
    let mut event = Vec::with_capacity(html.len() + html.len() / 8);
    event.extend_from_slice(b"data: ");
    serde_json::to_writer(&mut event, html).expect("writing to a `Vec` cannot fail");
    event.extend_from_slice(b"\n\n");
    event.into()
}

/// Lets the script see a redirect, which `fetch` would follow. It only has to load the page if that is another one.
pub(crate) fn reveal_redirect(response: &mut Response<Body>) {
    if matches!(response.status(), StatusCode::FOUND | StatusCode::SEE_OTHER)
        && let Some(location) = response.headers_mut().remove(header::LOCATION)
    {
        *response.status_mut() = StatusCode::OK;
        response.headers_mut().insert(LOCATION_HEADER, location);
    }
}
