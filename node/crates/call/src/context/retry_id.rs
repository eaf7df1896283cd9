//! Identifies a call for the purpose of recognizing its retries.

use http::HeaderMap;
use tonic::Status;

use super::{caller::BaggageId, delivery::call_id, error::CallError, idempotency};
use crate::auth::client::{ClientIdentity, Token};

/// The identity that a call shares with its retries.
#[derive(Debug)]
pub struct RetryId {
    /// The idempotency key, or else the call ID.
    pub id: String,
    /// The client that the ID belongs to. Empty for modules and anonymous clients.
    pub client: String,
    /// The client's token, whose subject is part of `client`.
    pub token: Option<Token>,
}

impl RetryId {
    /// Returns `None` if the call has neither an idempotency key nor a call ID.
    ///
    /// # Errors
    ///
    /// Returns an error if the key is invalid, or if a trusted issuer's token has been rejected. An earlier attempt may have
    /// been accepted with that token, and an anonymous retry would not find its result.
    pub fn of(headers: &HeaderMap, baggage: Option<BaggageId>) -> Result<Option<Self>, Status> {
        let key = idempotency::key(headers).map_err(CallError::into_sourced_status)?;
        let Some(id) = key.as_deref().or_else(|| call_id(headers)) else { return Ok(None) };
        let client = baggage.and_then(BaggageId::client);
        if key.is_some()
            && let Some(rejection) = client.as_deref().and_then(ClientIdentity::rejection)
            && !rejection.is_foreign
        {
            return Err(super::headers::with_challenge(Status::new(rejection.code.into(), &rejection.message)));
        }
        let token = client.as_ref().and_then(|client| client.token().cloned());
        Ok(Some(Self { id: id.to_owned(), token, client: client.map(|client| client.key()).unwrap_or_default() }))
    }
}
