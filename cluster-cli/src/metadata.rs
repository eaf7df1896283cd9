//! Parsing and formatting of gRPC metadata.

use std::str::FromStr;

use http::{HeaderMap, HeaderName, HeaderValue};
use tonic::metadata::{KeyAndValueRef, MetadataMap};

/// A metadata entry given on the command line, such as `authorization: Bearer TOKEN`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Header {
    name: HeaderName,
    value: HeaderValue,
}

/// Error returned when parsing an invalid [`Header`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ParseHeaderError {
    #[error("missing colon in header `{0}`: expected 'KEY: VALUE'")]
    NoColon(String),
    #[error("invalid header name `{0}`: only letters, digits, `_`, `-` and `.` are allowed")]
    Key(String),
    #[error("header `{0}` is reserved by gRPC and cannot be set")]
    Reserved(String),
    #[error("header `grpc-timeout` cannot be set directly; use --timeout instead")]
    Timeout,
    #[error(
        "value of header `{0}` must be printable ASCII; to send binary data, base64-encode it and use a name that \
         ends in -bin"
    )]
    Value(String),
    #[error("value of binary header `{0}` must be valid base64")]
    NotBase64(String),
}

impl FromStr for Header {
    type Err = ParseHeaderError;

    fn from_str(text: &str) -> Result<Self, ParseHeaderError> {
        let (key, value) = text.split_once(':').ok_or_else(|| ParseHeaderError::NoColon(text.to_owned()))?;
        let key = key.trim().to_ascii_lowercase();
        let value = value.trim();
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
        let name = match HeaderName::from_str(&key) {
            Ok(name) if key.bytes().all(allowed) => name,
            _ => return Err(ParseHeaderError::Key(key)),
        };
        match key.as_str() {
            "grpc-timeout" => return Err(ParseHeaderError::Timeout),
            "te" | "content-type" | "connection" | "host" => return Err(ParseHeaderError::Reserved(key)),
            _ if key.starts_with("grpc-") => return Err(ParseHeaderError::Reserved(key)),
            _ => {}
        }
        if !value.bytes().all(|byte| (0x20..=0x7e).contains(&byte)) {
            return Err(ParseHeaderError::Value(key));
        }
        let value = HeaderValue::from_str(value).map_err(|_| ParseHeaderError::Value(key.clone()))?;
        let header = Self { name, value };
        if key.ends_with("-bin")
            && map(std::slice::from_ref(&header)).get_bin(&key).is_none_or(|it| it.to_bytes().is_err())
        {
            return Err(ParseHeaderError::NotBase64(key));
        }
        Ok(header)
    }
}

/// Collects `headers` into a metadata map.
pub(crate) fn map(headers: &[Header]) -> MetadataMap {
    let mut map = HeaderMap::new();
    for header in headers {
        map.append(header.name.clone(), header.value.clone());
    }
    MetadataMap::from_headers(map)
}

/// Returns the application-defined entries of a response's metadata, omitting HTTP and gRPC protocol headers.
///
/// Binary values are left base64-encoded.
pub(crate) fn custom_entries(map: &MetadataMap) -> Vec<(String, String)> {
    let entries = map.iter().filter_map(|entry| {
        let (key, value) = match entry {
            KeyAndValueRef::Ascii(key, value) => (key.as_str(), value.as_encoded_bytes()),
            KeyAndValueRef::Binary(key, value) => (key.as_str(), value.as_encoded_bytes()),
        };
        let transport = matches!(key, "content-type" | "date" | "server" | "vary" | "trailer" | "content-length");
        let own = transport || key.starts_with("grpc-") || key.starts_with("access-control-");
        (!own).then(|| (key.to_owned(), String::from_utf8_lossy(value).into_owned()))
    });
    entries.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_parses_as_key_and_value() {
        let headers: Vec<Header> =
            ["Authorization: Bearer a:b", "x-none:", "x-id-bin: AAEC"].map(|text| text.parse().unwrap()).to_vec();
        let map = map(&headers);
        assert_eq!(map.get("authorization").unwrap(), "Bearer a:b");
        assert_eq!(map.get("x-none").unwrap(), "");
        assert_eq!(map.get_bin("x-id-bin").unwrap().to_bytes().unwrap().as_ref(), [0, 1, 2]);
    }

    #[test]
    fn invalid_or_reserved_header_is_rejected() {
        for (text, error) in [
            ("authorization", ParseHeaderError::NoColon("authorization".to_owned())),
            (": value", ParseHeaderError::Key(String::new())),
            ("a key: value", ParseHeaderError::Key("a key".to_owned())),
            ("TE: trailers", ParseHeaderError::Reserved("te".to_owned())),
            ("grpc-status: 0", ParseHeaderError::Reserved("grpc-status".to_owned())),
            ("grpc-timeout: 1S", ParseHeaderError::Timeout),
            ("x-name: Zoë", ParseHeaderError::Value("x-name".to_owned())),
            ("x-id-bin: ***", ParseHeaderError::NotBase64("x-id-bin".to_owned())),
        ] {
            assert_eq!(text.parse::<Header>(), Err(error), "{text}");
        }
    }
}
