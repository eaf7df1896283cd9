//! Identifies a call to a durable entity, and encodes the response that is stored for its retries.

use outpost_call::context::{caller::BaggageId, delivery, error::CallError, idempotency, wire::Encode};
use outpost_store::batch::{CallDigest, StoredResponse};
use prost::Message;
use tonic::metadata::MetadataMap;
use twox_hash::XxHash3_64;

use super::method::EntityService;

/// Maximum size of a response cached in the store, in bytes. For larger responses, only the call ID is recorded.
const MAX_RESPONSE: usize = 256 << 10;

/// The fingerprint of a request, which is stored in front of the encoded response.
///
/// Protobuf reserves these field numbers, so the stored bytes can be decoded both as a fingerprint and as the response.
/// A response that was stored without a fingerprint remains readable.
#[derive(Clone, PartialEq, Message)]
struct Fingerprint {
    /// Hash of the service's descriptors.
    #[prost(fixed64, tag = "19998")]
    schema: u64,
    #[prost(fixed64, tag = "19999")]
    request: u64,
}

/// A call that has an idempotency key or a call ID.
pub(super) struct IdentifiedCall {
    pub(crate) digest: CallDigest,
    fingerprint: Fingerprint,
}

impl IdentifiedCall {
    /// Identifies a call by its idempotency key or, if it has none, by its call ID. `request` is the request's fingerprint.
    ///
    /// # Errors
    ///
    /// Returns an error if the idempotency key is invalid.
    pub(crate) fn new(
        service: &EntityService,
        method: &str,
        baggage: Option<BaggageId>,
        metadata: &MetadataMap,
        request: u64,
    ) -> Result<Option<Self>, CallError> {
        let key = idempotency::key(metadata.as_ref())?;
        let Some(id) = key.as_deref().or_else(|| delivery::call_id(metadata.as_ref())) else { return Ok(None) };
        let client = baggage.and_then(BaggageId::client).map(|client| client.key()).unwrap_or_default();
        let fingerprint =
            Fingerprint { schema: XxHash3_64::oneshot((service.descriptors)().unwrap_or_default()), request };
        Ok(Some(Self { digest: digest(method, id, &client), fingerprint }))
    }

    /// Returns `true` if `stored` is known to be the response to a different request.
    pub(super) fn conflicts_with(&self, stored: &[u8]) -> bool {
        let Ok(original) = Fingerprint::decode(stored) else { return false };
        // Unknown fields are dropped during decoding, so an upgrade can change a request's fingerprint.
        original.schema == self.fingerprint.schema && original.request != self.fingerprint.request
    }

    /// Returns the record to commit along with the call's changes. `response` is `None` if the method failed.
    pub(crate) fn record(&self, response: Option<&dyn Encode>) -> StoredResponse {
        let response =
            response.and_then(|response| response.to_wire().ok()).filter(|encoded| encoded.len() <= MAX_RESPONSE);
        let response = response.map(|encoded| [self.fingerprint.encode_to_vec(), encoded].concat());
        StoredResponse { call: self.digest, response }
    }
}

fn digest(method: &str, id: &str, client: &str) -> CallDigest {
    let mut hasher = blake3::Hasher::new();
    // A space is an unambiguous separator, because method names, call IDs and idempotency keys cannot contain one.
    hasher.update(method.as_bytes()).update(b" ").update(id.as_bytes()).update(b" ").update(client.as_bytes());
    let mut digest = CallDigest::default();
    hasher.finalize_xof().fill(&mut digest);
    digest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(schema: u64, request: u64) -> IdentifiedCall {
        let fingerprint = Fingerprint { schema, request };
        IdentifiedCall { digest: CallDigest::default(), fingerprint }
    }

    #[test]
    fn requests_are_only_compared_if_both_have_the_same_schema() {
        let response = "done".to_owned();
        let stored = call(1, 10).record(Some(&response)).response.unwrap();
        assert_eq!(String::decode(stored.as_slice()).unwrap(), response);
        assert!(call(1, 11).conflicts_with(&stored));
        assert!(!call(1, 10).conflicts_with(&stored));
        assert!(!call(2, 11).conflicts_with(&stored));
        assert!(
            !call(1, 11).conflicts_with(&response.encode_to_vec()),
            "a response without a fingerprint never conflicts"
        );
    }
}
