//! Checks the head of a request by the Connect protocol: its version, its timeout, and the query of a GET.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Uri};
use outpost_json::{from_base64, parameters};

use crate::context::{compression::Encoding, error::CallError};

const VERSION: HeaderName = HeaderName::from_static("connect-protocol-version");
const TIMEOUT: HeaderName = HeaderName::from_static("connect-timeout-ms");

/// The parameters that a GET has for the protocol.
pub(super) const PARAMETERS: [&str; 5] = ["message", "encoding", "base64", "compression", "connect"];

/// Returns the value of a header that may come only once.
pub(super) fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a [u8]>, CallError> {
    let mut values = headers.get_all(name).iter();
    let first = values.next();
    if values.any(|other| Some(other) != first) {
        return Err(CallError::InvalidRequest(format!("the header `{name}` is given twice")));
    }
    Ok(first.map(|value| value.as_bytes()))
}

/// Returns the value of a parameter that may come only once. It need not be UTF-8.
pub(super) fn parameter(url: &Uri, name: &str) -> Result<Option<Vec<u8>>, CallError> {
    let mut values = parameters(url.query().unwrap_or_default()).filter(|(found, _)| found == name.as_bytes());
    match (values.next(), values.next()) {
        (first, None) => Ok(first.map(|(_, value)| value)),
        (_, Some(_)) => Err(CallError::InvalidRequest(format!("the parameter `{name}` is given twice"))),
    }
}

/// Checks the version of a POST. A client need not name one.
pub(super) fn check_version(headers: &HeaderMap) -> Result<(), CallError> {
    match single(headers, &VERSION)? {
        None | Some(b"1") => Ok(()),
        Some(other) => Err(wrong(&format!("{VERSION}: "), other, "1")),
    }
}

/// Returns the timeout: at most ten digits. The clients for JavaScript may add a fraction.
pub(super) fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, CallError> {
    let Some(value) = single(headers, &TIMEOUT)? else { return Ok(None) };
    let text = str::from_utf8(value).unwrap_or_default();
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_valid = whole.len() <= 10 && whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
    match whole.parse() {
        Ok(millis) if is_valid => Ok(Some(Duration::from_millis(millis))),
        _ => Err(wrong(&format!("{TIMEOUT}: "), value, "a number of milliseconds, of at most 10 digits")),
    }
}

/// Returns the message of a GET, and its compression.
pub(super) fn message(url: &Uri) -> Result<(Bytes, Option<Encoding>), CallError> {
    if let Some(version) = parameter(url, "connect")?.filter(|version| version != b"v1") {
        return Err(wrong("connect=", &version, "v1"));
    }
    parameter(url, "encoding")?;
    let encoding = Encoding::parse(&parameter(url, "compression")?.unwrap_or_default())?;
    let Some(mut message) = parameter(url, "message")? else {
        let problem = "the parameter `message` is missing; write `message=%7B%7D` for `{}`";
        return Err(CallError::InvalidRequest(problem.to_owned()));
    };
    // The protocol ignores other values of this parameter.
    if parameter(url, "base64")?.is_some_and(|flag| flag == b"1") {
        message =
            from_base64(&message).ok_or_else(|| CallError::InvalidRequest("`message` is not base64".to_owned()))?;
    }
    Ok((message.into(), encoding))
}

fn wrong(name: &str, value: &[u8], expected: &str) -> CallError {
    CallError::InvalidRequest(format!("it has `{name}{:.40}`; write {expected}", String::from_utf8_lossy(value)))
}
