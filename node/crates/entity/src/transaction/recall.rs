//! Identifies a call to a durable entity, and encodes the result that is stored for its retries.

use outpost_call::context::{
    caller::BaggageId, fingerprint::Fingerprint, retry_id::RetryId, stored_result::StoredResult, wire::Encode,
};
use outpost_jobs::routes::MethodRoutes;
use outpost_store::batch::{CallDigest, StoredResponse};
use tonic::{Status, metadata::MetadataMap};
use twox_hash::XxHash3_64;

use super::method::EntityService;

/// Maximum size of a response cached in the store, in bytes. For larger responses, only the call ID is recorded.
const MAX_RESPONSE: usize = 256 << 10;

/// A call that has an idempotency key or a call ID.
#[derive(Debug)]
pub(crate) struct IdentifiedCall {
    pub(crate) digest: CallDigest,
    pub(super) fingerprint: Fingerprint,
}

impl IdentifiedCall {
    /// Identifies a call by its idempotency key or, if it has none, by its call ID.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`RetryId::of`], or an error if the request cannot be serialized.
    pub(crate) fn new(
        service: &EntityService,
        method: &str,
        routes: &MethodRoutes,
        baggage: Option<BaggageId>,
        metadata: &MetadataMap,
        request: &dyn Encode,
    ) -> Result<Option<Self>, Status> {
        let Some(RetryId { id, client, token }) = RetryId::of(metadata.as_ref(), baggage)? else { return Ok(None) };
        let canonical_form = match request.canonical_form() {
            Some(form) => form?,
            None => routes.canonical_form(&format!("/{}/{method}", service.name), &request.to_wire()?),
        };
        let schema = XxHash3_64::oneshot((service.descriptors)().unwrap_or_default());
        let fingerprint = Fingerprint::new(schema, &canonical_form).with_client(
            metadata.as_ref(),
            request.has_metadata(),
            token.as_ref(),
        );
        Ok(Some(Self { digest: digest(method, &id, &client), fingerprint }))
    }

    /// Returns the record to commit for the call.
    pub(crate) fn record(&self, result: Result<&dyn Encode, &Status>) -> StoredResponse {
        let result = match result {
            Ok(response) => response.to_wire().ok().filter(|encoded| encoded.len() <= MAX_RESPONSE).map(Ok),
            Err(status) => Some(Err(status)),
        };
        let response = result.map(|result| StoredResult::new(self.fingerprint, result).to_bytes());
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
