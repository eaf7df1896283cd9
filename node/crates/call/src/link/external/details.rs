//! Sanitizes the `grpc-status-details-bin` header in responses from external servers.
//!
//! tonic 0.14.11 can panic while parsing this header, so we always re-encode it rather than passing on the server's
//! value.

use data_encoding::BASE64_NOPAD;
use http::{HeaderMap, HeaderName, HeaderValue};
use outpost_json::from_base64;

const DETAILS: HeaderName = HeaderName::from_static("grpc-status-details-bin");

/// Re-encodes the status details in a header or trailer map. Details that are not valid base64 are removed.
pub(super) fn rewrite(fields: &mut HeaderMap) {
    let Some(details) = fields.remove(DETAILS).and_then(|value| from_base64(value.as_bytes())) else { return };
    fields.insert(DETAILS, HeaderValue::try_from(BASE64_NOPAD.encode(&details)).expect("base64 is ASCII"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_first_details_value_and_strips_padding() {
        let mut fields = HeaderMap::new();
        fields.append(DETAILS, HeaderValue::from_static("AQI="));
        fields.append(DETAILS, HeaderValue::from_static("AwQ="));
        rewrite(&mut fields);
        assert_eq!(Vec::from_iter(fields.get_all(DETAILS)), ["AQI"]);
    }
}
