//! Validates the head of a Connect request: the protocol version, the timeout, and the query string of a `GET`.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Uri};
use outpost_call::context::{compression::Encoding, error::CallError};
use outpost_json::{from_base64, parameters};

pub(super) const VERSION: HeaderName = HeaderName::from_static("connect-protocol-version");
const TIMEOUT: HeaderName = HeaderName::from_static("connect-timeout-ms");

/// Query parameters that the Connect protocol defines for `GET` requests.
pub(super) const PARAMETERS: [&str; 5] = ["message", "encoding", "base64", "compression", "connect"];

/// Returns the value of a header, or an error if the header is repeated with different values.
pub(super) fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a [u8]>, CallError> {
    let mut values = headers.get_all(name).iter();
    let first = values.next();
    if values.any(|other| Some(other) != first) {
        return Err(CallError::InvalidRequest(format!("duplicate header `{name}`")));
    }
    Ok(first.map(|value| value.as_bytes()))
}

/// Returns the raw bytes of a query parameter, or an error if the parameter is repeated.
pub(super) fn parameter(url: &Uri, name: &str) -> Result<Option<Vec<u8>>, CallError> {
    let mut values = parameters(url.query().unwrap_or_default()).filter(|(found, _)| found == name.as_bytes());
    match (values.next(), values.next()) {
        (first, None) => Ok(first.map(|(_, value)| value)),
        (_, Some(_)) => Err(CallError::InvalidRequest(format!("duplicate query parameter `{name}`"))),
    }
}

/// Validates the optional `connect-protocol-version` header.
pub(super) fn check_version(headers: &HeaderMap) -> Result<(), CallError> {
    match single(headers, &VERSION)? {
        None | Some(b"1") => Ok(()),
        Some(other) => Err(invalid_value(&format!("{VERSION}: "), other, "1")),
    }
}

/// Parses the `connect-timeout-ms` header, which has at most ten digits. JavaScript clients can append a fraction,
/// which is ignored.
pub(super) fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, CallError> {
    let Some(value) = single(headers, &TIMEOUT)? else { return Ok(None) };
    let text = str::from_utf8(value).unwrap_or_default();
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_valid = whole.len() <= 10 && whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
    match whole.parse() {
        Ok(millis) if is_valid => Ok(Some(Duration::from_millis(millis))),
        _ => Err(invalid_value(&format!("{TIMEOUT}: "), value, "a number of milliseconds with at most 10 digits")),
    }
}

/// Extracts the message and its compression from the query string of a `GET` request.
pub(super) fn message(url: &Uri) -> Result<(Bytes, Option<Encoding>), CallError> {
    if let Some(version) = parameter(url, "connect")?.filter(|version| version != b"v1") {
        return Err(invalid_value("connect=", &version, "v1"));
    }
    // The codec was already chosen from this parameter, so we only need to reject duplicates.
    parameter(url, "encoding")?;
    let encoding = Encoding::parse(&parameter(url, "compression")?.unwrap_or_default())?;
    let Some(mut message) = parameter(url, "message")? else {
        let problem = "missing query parameter `message`; use `message=%7B%7D` to send an empty JSON object";
        return Err(CallError::InvalidRequest(problem.to_owned()));
    };
    // The protocol specifies that any other value is ignored.
    if parameter(url, "base64")?.is_some_and(|flag| flag == b"1") {
        message = from_base64(&message)
            .ok_or_else(|| CallError::InvalidRequest("query parameter `message` is not valid base64".to_owned()))?;
    }
    Ok((message.into(), encoding))
}

fn invalid_value(name: &str, value: &[u8], expected: &str) -> CallError {
    CallError::InvalidRequest(format!(
        "unsupported value in `{name}{:.40}`: expected {expected}",
        String::from_utf8_lossy(value)
    ))
}
