//! Carries the context of a call from node to node, in the headers of its request.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use outpost_proto::{id::Epoch, keys::metadata as keys, shard::HashRange};
use tonic::metadata::{Binary, MetadataMap, MetadataValue};

use super::{
    CallContext,
    call_path::CallPath,
    caller::{BaggageGuard, BaggageId},
    headers::{CHAIN, CLIENT, DEPTH, EPOCH, HOPS, strip_request},
    requester::Requester,
};
use crate::machine::probes::Leg;

const RANGE: HeaderName = HeaderName::from_static(keys::RANGE);
const REQUESTER: HeaderName = HeaderName::from_static(keys::REQUESTER);
const ENTITIES: HeaderName = HeaderName::from_static(keys::ENTITIES);

/// The context that a call brings from another node. The default is that of a call which begins here.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Arrival {
    pub(crate) hops: u8,
    /// The epoch by which the sender routed the call.
    pub(crate) epoch: Epoch,
    /// The number of calls that this call is nested in.
    pub(crate) depth: u8,
    /// The modules that the call has come through.
    pub(crate) call_path: CallPath,
    pub(crate) baggage: Option<BaggageId>,
    /// The hashes that a call without a key is for.
    pub(crate) range: Option<HashRange>,
    pub(crate) requester: Requester,
}

impl Arrival {
    /// Returns the context for the next node, when this node sends a call by an assignment of epoch `epoch`.
    pub(crate) fn next(&self, epoch: Epoch, context: &CallContext) -> Self {
        Self {
            hops: self.hops.saturating_add(1),
            epoch,
            depth: context.depth().saturating_sub(1),
            call_path: context.call_path,
            baggage: context.baggage,
            range: None,
            requester: self.requester,
        }
    }

    /// Returns hops and epoch, for the simulation.
    pub(crate) fn leg(&self) -> Leg {
        Leg { hops: self.hops, epoch: self.epoch.0 }
    }

    /// Removes what another node wrote into a request, and returns it. The client has to be held for as long as the call
    /// lasts.
    pub(crate) fn take(headers: &mut HeaderMap) -> (Self, Option<BaggageGuard>) {
        let held = BaggageGuard::decode(&binary(headers, &CLIENT), &binary(headers, &ENTITIES));
        let arrival = Self {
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

/// Writes the headers that [`Arrival::take`] removes.
pub(crate) fn write_arrival(
    headers: &mut HeaderMap,
    Arrival { hops, epoch, depth, call_path, baggage, range, requester }: Arrival,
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

/// Writes the client that began a call, and the entities that the call is inside, if there are any.
pub(crate) fn write_baggage(headers: &mut HeaderMap, client: &[u8], entities: &[u8]) {
    for (name, encoded) in [(CLIENT, client), (ENTITIES, entities)] {
        if !encoded.is_empty()
            && let Ok(value) = HeaderValue::from_bytes(MetadataValue::<Binary>::from_bytes(encoded).as_encoded_bytes())
        {
            headers.insert(name, value);
        }
    }
}

/// Reads a number that another node wrote.
fn number(headers: &HeaderMap, name: HeaderName) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

/// Reads a binary value that another node wrote. A missing or malformed value is empty.
fn binary(headers: &HeaderMap, name: &HeaderName) -> Bytes {
    let Some(value) = headers.get(name) else { return Bytes::new() };
    let metadata = MetadataMap::from_headers(HeaderMap::from_iter([(name.clone(), value.clone())]));
    metadata.get_bin(name.as_str()).and_then(|value| value.to_bytes().ok()).unwrap_or_default()
}
