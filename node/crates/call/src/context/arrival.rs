//! Propagates the call context between nodes using request headers.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use outpost_core::machine::probes::HopInfo;
use outpost_proto::{id::Epoch, keys::metadata as keys, shard::HashRange};
use tonic::metadata::{Binary, MetadataMap, MetadataValue};

use super::{
    CallContext,
    call_path::CallPath,
    caller::{BaggageGuard, BaggageId},
    headers::{CHAIN, CLIENT, DEPTH, EPOCH, HOPS, strip_request},
    requester::Requester,
};

const RANGE: HeaderName = HeaderName::from_static(keys::RANGE);
const REQUESTER: HeaderName = HeaderName::from_static(keys::REQUESTER);
const ENTITIES: HeaderName = HeaderName::from_static(keys::ENTITIES);

/// The context received with a call from another node.
///
/// The default value describes a call that originated on this node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ForwardedContext {
    pub hops: u8,
    /// Epoch of the assignment that the sender used to route the call.
    pub epoch: Epoch,
    /// Number of enclosing calls.
    pub depth: u8,
    /// Modules that the call has passed through.
    pub call_path: CallPath,
    pub baggage: Option<BaggageId>,
    /// Hash range targeted by a call that has no shard key.
    pub range: Option<HashRange>,
    pub requester: Requester,
}

impl ForwardedContext {
    /// Returns the context to send to the next node when routing a call using the assignment at `epoch`.
    pub fn next(&self, epoch: Epoch, context: &CallContext) -> Self {
        Self {
            hops: self.hops.saturating_add(1),
            epoch,
            // The receiver creates a nested context for this same call, which adds the level back.
            depth: context.depth().saturating_sub(1),
            call_path: context.call_path,
            baggage: context.baggage,
            range: None,
            requester: self.requester,
        }
    }

    /// Returns the hop count and epoch, for use by the simulator.
    pub(crate) fn leg(&self) -> HopInfo {
        HopInfo { hops: self.hops, epoch: self.epoch.0 }
    }

    /// Extracts the context from a request and removes the internal headers.
    ///
    /// The returned guard must be kept alive for the duration of the call.
    pub fn take(headers: &mut HeaderMap) -> (Self, Option<BaggageGuard>) {
        let held = BaggageGuard::decode(&binary(headers, &CLIENT), &binary(headers, &ENTITIES));
        let arrival = Self {
            // The request came from another node, so it has made at least one hop whatever the header says. A count of
            // zero would identify a call that originated here.
            hops: number(headers, HOPS).unwrap_or(1).clamp(1, u64::from(u8::MAX)) as u8,
            epoch: Epoch(number(headers, EPOCH).unwrap_or_default()),
            depth: number(headers, DEPTH).unwrap_or_default().min(u64::from(u8::MAX)) as u8,
            call_path: headers
                .get(CHAIN)
                .and_then(|call_path| call_path.to_str().ok())
                .map(CallPath::from_text)
                .unwrap_or_default(),
            baggage: held.as_ref().map(BaggageGuard::id),
            range: headers.get(RANGE).and_then(|range| range.to_str().ok()?.parse().ok()),
            requester: Requester(number(headers, REQUESTER).unwrap_or_default()),
        };
        strip_request(headers);
        (arrival, held)
    }
}

/// Encodes the context into request headers. This is the inverse of [`ForwardedContext::take`].
pub(crate) fn write_forwarded_context(
    headers: &mut HeaderMap,
    ForwardedContext { hops, epoch, depth, call_path, baggage, range, requester }: ForwardedContext,
) {
    headers.insert(HOPS, u16::from(hops).into());
    headers.insert(EPOCH, epoch.0.into());
    headers.insert(DEPTH, u16::from(depth).into());
    if !call_path.is_empty()
        && let Ok(call_path) = HeaderValue::try_from(call_path.to_text())
    {
        headers.insert(CHAIN, call_path);
    }
    if let Some((client, entities)) = baggage.map(BaggageId::encode) {
        write_baggage(headers, &client, &entities);
    }
    if let Some(Ok(range)) = range.map(|range| HeaderValue::try_from(range.to_string())) {
        headers.insert(RANGE, range);
    }
    if requester != Requester::default() {
        headers.insert(REQUESTER, requester.0.into());
    }
}

/// Writes the encoded client identity and entity chain to the headers, skipping empty values.
pub(crate) fn write_baggage(headers: &mut HeaderMap, client: &[u8], entities: &[u8]) {
    for (name, encoded) in [(CLIENT, client), (ENTITIES, entities)] {
        if !encoded.is_empty()
            && let Ok(value) = HeaderValue::from_bytes(MetadataValue::<Binary>::from_bytes(encoded).as_encoded_bytes())
        {
            headers.insert(name, value);
        }
    }
}

/// Parses a header value as an integer.
fn number(headers: &HeaderMap, name: HeaderName) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

/// Decodes a binary header. Returns an empty buffer if the header is missing or malformed.
fn binary(headers: &HeaderMap, name: &HeaderName) -> Bytes {
    let Some(value) = headers.get(name) else { return Bytes::new() };
    let metadata = MetadataMap::from_headers(HeaderMap::from_iter([(name.clone(), value.clone())]));
    metadata.get_bin(name.as_str()).and_then(|value| value.to_bytes().ok()).unwrap_or_default()
}
