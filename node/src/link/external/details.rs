//! Guards the readers of a status against the details that an external server has written.
//!
//! An answer of such a server has made tonic 0.14.11 panic. So only details that this node has encoded itself go on.

use data_encoding::BASE64_NOPAD;
use http::{HeaderMap, HeaderName, HeaderValue};
use outpost_json::from_base64;

const DETAILS: HeaderName = HeaderName::from_static("grpc-status-details-bin");

/// Encodes the details in headers or trailers again. A status whose details can't be read goes on without them.
pub(super) fn rewrite(fields: &mut HeaderMap) {
    let Some(details) = fields.remove(DETAILS).and_then(|value| from_base64(value.as_bytes())) else { return };
    fields.insert(DETAILS, HeaderValue::try_from(BASE64_NOPAD.encode(&details)).expect("base64 is ASCII"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_go_on_once_and_in_the_encoding_of_this_node() {
        let mut fields = HeaderMap::new();
        fields.append(DETAILS, HeaderValue::from_static("AQI="));
        fields.append(DETAILS, HeaderValue::from_static("AwQ="));
        rewrite(&mut fields);
        assert_eq!(Vec::from_iter(fields.get_all(DETAILS)), ["AQI"]);
    }
}
