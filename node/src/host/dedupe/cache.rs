//! A bounded cache of responses, keyed by method, call ID and client.
//!
//! The cache can be encoded so that it moves with its module. This module performs no I/O.

use std::{
    collections::{HashMap, VecDeque},
    hash::{Hash, Hasher},
    sync::Arc,
};

use bytes::{BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use outpost_proto::{
    cluster::v1::{CachedHeader, CachedResponse, CachedResponses},
    shard::HashRange,
};
use prost::Message as _;

use crate::context::{delivery, headers, idempotency, message::Reply};

/// Format version, stored as the first byte of the encoding. Nodes reject versions that they do not recognize.
const VERSION: u8 = 1;
/// Estimated per-entry bookkeeping overhead in bytes, covering the map and queue entries, pointers and lengths.
const OVERHEAD: usize = 256;
/// Header that carries a request's fingerprint in the encoded cache. It is never sent to a caller.
const FINGERPRINT: HeaderName = HeaderName::from_static("outpost-fingerprint");

/// A cache key that uniquely identifies a call.
#[derive(Debug, Clone, Eq)]
pub(crate) struct DedupeKey {
    /// Full method path, such as `/shop.v1.Payments/Charge`.
    pub(crate) method: String,
    pub(crate) call_id: String,
    /// Client that originated the call, or empty if unknown. Clients choose their own call IDs, so two clients may use
    /// the same ID.
    pub(crate) client: String,
    /// Hash of the request's shard key. Ignored by `Eq` and `Hash`, because the response may have been cached by a
    /// version of the application that was not sharded yet.
    pub(crate) hash: Option<u16>,
    /// Fingerprint of the request, if the call has an idempotency key. Ignored by `Eq` and `Hash`.
    pub(crate) fingerprint: Option<u64>,
}

impl DedupeKey {
    pub(crate) fn with_hash(self, hash: Option<u16>) -> Self {
        Self { hash, ..self }
    }

    /// Identifies the call by an idempotency key instead of its call ID.
    ///
    /// `entity` is the request's shard or entity key, or empty if the method has no key.
    pub(crate) fn with_idempotency_key(self, key: &str, entity: &[u8], message: &[u8]) -> Self {
        // An idempotency key can be longer than a call ID, which is all that older nodes can decode. The digest has 64
        // characters, and the space is an unambiguous separator because the key cannot contain one.
        let digest = blake3::Hasher::new().update(key.as_bytes()).update(b" ").update(entity).finalize();
        Self { call_id: digest.to_hex().to_string(), fingerprint: Some(idempotency::fingerprint(message)), ..self }
    }

    /// Returns an error indicating that `field` is invalid in an encoded response.
    fn invalid(&self, field: &'static str) -> DecodeCacheError {
        DecodeCacheError::Invalid { method: self.method.clone(), call_id: self.call_id.clone(), field }
    }

    fn identity(&self) -> [&str; 3] {
        [&self.method, &self.call_id, &self.client]
    }
}

impl PartialEq for DedupeKey {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

impl Hash for DedupeKey {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.identity().hash(hasher);
    }
}

/// Size limits for an instance's response cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DedupeLimits {
    /// Maximum number of entries, including calls that are still running.
    pub(crate) entries: usize,
    /// Maximum total size of the cached responses and their keys, in bytes.
    pub(crate) bytes: usize,
}

/// The state of a call in the cache.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CacheEntry<'a, R> {
    Running(&'a R),
    Completed(&'a Arc<Reply>),
}

/// Error returned when decoding a response cache fails.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeCacheError {
    #[error("unsupported dedupe cache version {0:?}; this node supports version {VERSION}")]
    Version(Option<u8>),
    #[error("failed to decode dedupe cache: {0}")]
    Corrupt(#[from] prost::DecodeError),
    #[error("cached response for call `{call_id}` to {method} is corrupt: invalid {field}")]
    Invalid { method: String, call_id: String, field: &'static str },
}

/// A FIFO cache of responses that also tracks calls in flight. `R` is the value stored for each running call.
#[derive(Debug)]
pub(crate) struct ResponseCache<R> {
    limits: DedupeLimits,
    running: HashMap<DedupeKey, R>,
    responses: HashMap<DedupeKey, (Arc<Reply>, usize)>,
    /// Keys of the cached responses in insertion order, oldest first.
    order: VecDeque<DedupeKey>,
    bytes: usize,
    evicted: u64,
}

impl<R> ResponseCache<R> {
    pub(crate) fn new(limits: DedupeLimits) -> Self {
        Self {
            limits,
            running: HashMap::new(),
            responses: HashMap::new(),
            order: VecDeque::new(),
            bytes: 0,
            evicted: 0,
        }
    }

    /// Returns the total number of responses ever inserted.
    pub(crate) fn inserted(&self) -> u64 {
        self.evicted + self.order.len() as u64
    }

    /// Returns the number of responses evicted so far. Responses are evicted in insertion order.
    pub(crate) fn evicted(&self) -> u64 {
        self.evicted
    }

    pub(crate) fn get(&self, key: &DedupeKey) -> Option<CacheEntry<'_, R>> {
        if let Some(running) = self.running.get(key) {
            return Some(CacheEntry::Running(running));
        }
        self.responses.get(key).map(|(response, _)| CacheEntry::Completed(response))
    }

    /// Returns `true` if a different request is running or cached under the same idempotency key.
    pub(crate) fn conflicts_with(&self, key: &DedupeKey) -> bool {
        let Some(fingerprint) = key.fingerprint else { return false };
        let running = self.running.get_key_value(key).map(|(known, _)| known);
        let known = running.or_else(|| self.responses.get_key_value(key).map(|(known, _)| known));
        known.and_then(|known| known.fingerprint).is_some_and(|original| original != fingerprint)
    }

    /// Records that a call has started, evicting old responses if necessary.
    ///
    /// When the call finishes, its response replaces any response already cached under the same key.
    ///
    /// # Errors
    /// If the limit on running calls has been reached, returns the number of running calls.
    pub(crate) fn begin(&mut self, key: DedupeKey, running: R) -> Result<(), usize> {
        if self.running.len() >= self.limits.entries {
            return Err(self.running.len());
        }
        self.running.insert(key, running);
        self.evict();
        Ok(())
    }

    /// Caches the response of a completed call.
    pub(crate) fn finish(&mut self, key: DedupeKey, response: Arc<Reply>) {
        self.running.remove(&key);
        self.insert(key, response);
    }

    /// Replaces every cached response with `response`.
    pub(crate) fn replace_all(&mut self, response: &Arc<Reply>) {
        for key in self.order.clone() {
            // An earlier replacement may have evicted the key.
            if self.responses.contains_key(&key) {
                self.insert(key, Arc::clone(response));
            }
        }
    }

    fn insert(&mut self, key: DedupeKey, response: Arc<Reply>) {
        // The key is stored twice, in `responses` and in `order`.
        let size = OVERHEAD + 2 * (key.method.len() + key.call_id.len() + key.client.len()) + response.size();
        match self.responses.insert(key.clone(), (response, size)) {
            Some((_, before)) => self.bytes -= before,
            None => self.order.push_back(key),
        }
        self.bytes += size;
        self.evict();
    }

    /// Returns the responses whose shard key is either unknown or within `range`, oldest first.
    pub(crate) fn responses_in(&self, range: HashRange) -> Vec<(DedupeKey, Arc<Reply>)> {
        let own = self.order.iter().filter(|key| key.hash.is_none_or(|hash| range.overlaps(HashRange::of(hash))));
        own.filter_map(|key| Some((key.clone(), Arc::clone(&self.responses.get(key)?.0)))).collect()
    }

    /// Removes a running call without caching a response for it.
    pub(crate) fn remove_running(&mut self, key: &DedupeKey) {
        self.running.remove(key);
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = (&DedupeKey, &R)> {
        self.running.iter()
    }

    /// Returns `true` if `response` is too large to cache, which is the case if it exceeds half of the byte limit.
    pub(crate) fn is_too_large(&self, response: &Reply) -> bool {
        response.size() > self.limits.bytes / 2
    }

    fn evict(&mut self) {
        while self.bytes > self.limits.bytes || self.running.len() + self.responses.len() > self.limits.entries {
            // Running calls are never evicted, since a retry would then execute the method a second time.
            let Some(oldest) = self.order.pop_front() else { return };
            self.evicted += 1;
            if let Some((_, size)) = self.responses.remove(&oldest) {
                self.bytes -= size;
            }
        }
    }

    /// Encodes the cached responses, oldest first, followed by a copy of `interrupted` for each running call.
    pub(crate) fn encode(&self, interrupted: &Reply) -> Bytes {
        let responded = self.order.iter().filter_map(|key| Some(to_proto(key, &self.responses.get(key)?.0)));
        let running = self.running.keys().map(|key| to_proto(key, interrupted));
        let responses = CachedResponses { responses: responded.chain(running).collect() };
        let mut encoded = BytesMut::with_capacity(1 + responses.encoded_len());
        encoded.put_u8(VERSION);
        responses.encode(&mut encoded).expect("`BytesMut` grows on demand");
        encoded.freeze()
    }

    /// Replaces the cached responses with those encoded by another instance.
    ///
    /// # Errors
    /// Returns an error if `encoded` is malformed, in which case the cache is left unchanged.
    pub(crate) fn decode(&mut self, encoded: &[u8]) -> Result<(), DecodeCacheError> {
        let Some((&VERSION, rest)) = encoded.split_first() else {
            return Err(DecodeCacheError::Version(encoded.first().copied()));
        };
        let responses = CachedResponses::decode(rest)?.responses.into_iter().map(from_proto);
        // Validate every entry before modifying the cache.
        let responses: Vec<(DedupeKey, Reply)> = responses.collect::<Result<_, _>>()?;
        let running = std::mem::take(&mut self.running);
        *self = Self { running, ..Self::new(self.limits) };
        for (key, reply) in responses {
            self.finish(key, reply.into());
        }
        Ok(())
    }
}

impl Reply {
    fn size(&self) -> usize {
        headers::size(&self.headers) + self.trailers.as_ref().map_or(0, headers::size) + self.body.len()
    }
}

fn to_proto(key: &DedupeKey, reply: &Reply) -> CachedResponse {
    let mut headers = fields(&reply.headers);
    if let Some(fingerprint) = key.fingerprint {
        headers.push(CachedHeader { name: FINGERPRINT.to_string(), value: fingerprint.to_string().into_bytes() });
    }
    CachedResponse {
        method: key.method.clone(),
        call_id: key.call_id.clone(),
        client: key.client.clone(),
        key_hash: key.hash.map(u32::from),
        http_status: u32::from(reply.status.as_u16()),
        headers,
        body: reply.body.to_vec(),
        trailers: reply.trailers.as_ref().map(fields).unwrap_or_default(),
        has_trailers: reply.trailers.is_some(),
    }
}

fn fields(headers: &HeaderMap) -> Vec<CachedHeader> {
    headers
        .iter()
        .map(|(name, value)| CachedHeader { name: name.to_string(), value: value.as_bytes().into() })
        .collect()
}

fn from_proto(response: CachedResponse) -> Result<(DedupeKey, Reply), DecodeCacheError> {
    let CachedResponse { method, call_id, http_status, headers, body, trailers, has_trailers, client, key_hash } =
        response;
    let hash = key_hash.and_then(|hash| hash.try_into().ok());
    let mut key = DedupeKey { method, call_id, client, hash, fingerprint: None };
    if !delivery::is_valid(key.call_id.as_bytes()) {
        return Err(key.invalid("call ID"));
    }
    let status = u16::try_from(http_status).ok().and_then(|status| StatusCode::from_u16(status).ok());
    let mut reply = Reply {
        status: status.ok_or_else(|| key.invalid("HTTP status"))?,
        headers: decode_headers(headers).ok_or_else(|| key.invalid("header"))?,
        body: body.into(),
        trailers: if has_trailers {
            Some(decode_headers(trailers).ok_or_else(|| key.invalid("trailer"))?)
        } else {
            None
        },
    };
    key.fingerprint = reply.headers.remove(FINGERPRINT).and_then(|value| value.to_str().ok()?.parse().ok());
    Ok((key, reply))
}

fn decode_headers(fields: Vec<CachedHeader>) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for CachedHeader { name, value } in fields {
        let name = HeaderName::try_from(name).ok()?;
        let value = HeaderValue::from_bytes(&value).ok()?;
        headers.try_append(name, value).ok()?;
    }
    Some(headers)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type TestCache = ResponseCache<()>;

    fn key(call_id: &str) -> DedupeKey {
        DedupeKey {
            method: "/shop.v1.Payments/Charge".to_owned(),
            call_id: call_id.to_owned(),
            client: String::new(),
            hash: None,
            fingerprint: None,
        }
    }

    fn reply(body: &[u8]) -> Reply {
        let trailers = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), HeaderValue::from_static("0"))]);
        let body = Bytes::copy_from_slice(body);
        Reply { status: StatusCode::OK, headers: HeaderMap::new(), body, trailers: Some(trailers) }
    }

    fn cache(entries: usize, bytes: usize) -> TestCache {
        ResponseCache::new(DedupeLimits { entries, bytes })
    }

    fn run(cache: &mut TestCache, call_id: &str, body: &[u8]) {
        cache.begin(key(call_id), ()).unwrap();
        cache.finish(key(call_id), Arc::new(reply(body)));
    }

    fn cached_body(cache: &TestCache, call_id: &str) -> Option<Bytes> {
        match cache.get(&key(call_id)) {
            Some(CacheEntry::Completed(reply)) => Some(reply.body.clone()),
            _ => None,
        }
    }

    #[test]
    fn cache_tracks_calls_by_client_method_and_id() {
        let mut cache = cache(10, 10_000);
        assert_eq!(cache.get(&key("a")), None);
        cache.begin(key("a"), ()).unwrap();
        assert!(matches!(cache.get(&key("a")), Some(CacheEntry::Running(()))));
        cache.finish(key("a"), Arc::new(reply(b"one")));
        assert_eq!(cached_body(&cache, "a").unwrap(), "one");
        assert_eq!(cache.get(&DedupeKey { method: "/other".to_owned(), ..key("a") }), None);
        assert_eq!(cache.get(&DedupeKey { client: "mallory".to_owned(), ..key("a") }), None);
        cache.begin(key("b"), ()).unwrap();
        cache.remove_running(&key("b"));
        assert_eq!(cache.get(&key("b")), None);
    }

    #[test]
    fn evicts_oldest_responses_but_not_running_calls() {
        let mut cache = cache(3, 10_000);
        cache.begin(key("long"), ()).unwrap();
        for call_id in ["a", "b", "c"] {
            run(&mut cache, call_id, b"x");
        }
        assert_eq!(
            [cached_body(&cache, "a"), cached_body(&cache, "b")].map(|response| response.is_some()),
            [false, true]
        );
        cache.begin(key("d"), ()).unwrap();
        cache.begin(key("e"), ()).unwrap();
        assert_eq!(cached_body(&cache, "c"), None, "running calls should evict cached responses");
        assert_eq!(cache.begin(key("f"), ()), Err(3));
        assert!(matches!(cache.get(&key("long")), Some(CacheEntry::Running(()))));
    }

    #[test]
    fn cache_respects_byte_limit() {
        let mut cache = cache(1000, 10_000);
        for number in 0..100 {
            run(&mut cache, &number.to_string(), &[7; 1000]);
            assert!(cache.bytes <= 10_000);
        }
        assert!(cached_body(&cache, "99").is_some() && cached_body(&cache, "0").is_none());
        assert!(cache.is_too_large(&reply(&[0; 5001])) && !cache.is_too_large(&reply(&[0; 4000])));
        assert_eq!(cache.responses.len(), cache.order.len());
    }

    #[test]
    fn decoding_into_smaller_cache_keeps_newest_responses() {
        let mut large = cache(10, 10_000);
        for call_id in ["a", "b", "c"].iter() {
            run(&mut large, call_id, b"x");
        }
        let mut small = cache(2, 10_000);
        run(&mut small, "own", b"x");
        small.decode(&large.encode(&reply(b""))).unwrap();
        let cached = ["own", "a", "b", "c"].map(|call_id| cached_body(&small, call_id).is_some());
        assert_eq!(cached, [false, false, true, true]);
    }

    #[test]
    fn invalid_encoding_leaves_cache_unchanged() {
        let mut cache = cache(10, 10_000);
        run(&mut cache, "a", b"x");
        let responses = |response: CachedResponse| {
            [&[VERSION][..], &CachedResponses { responses: vec![response] }.encode_to_vec()].concat()
        };
        let good = to_proto(&key("b"), &reply(b"y"));
        let header = CachedHeader { name: "two words".to_owned(), value: vec![] };
        for bad in [
            vec![],
            vec![VERSION + 1],
            vec![VERSION, 0xff],
            responses(CachedResponse { call_id: String::new(), ..good.clone() }),
            responses(CachedResponse { http_status: 70_000, ..good.clone() }),
            responses(CachedResponse { headers: vec![header.clone()], ..good.clone() }),
            responses(CachedResponse { trailers: vec![header], ..good.clone() }),
        ] {
            cache.decode(&bad).unwrap_err();
            assert!(cached_body(&cache, "a").is_some());
        }
        cache.decode(&responses(good)).unwrap();
        assert!(cached_body(&cache, "a").is_none() && cached_body(&cache, "b").is_some());
    }

    fn field() -> impl Strategy<Value = (HeaderName, HeaderValue)> {
        let value = proptest::collection::vec(32u8..=126, 0..20);
        ("[a-z][a-z0-9-]{0,10}", value)
            .prop_map(|(name, value)| (HeaderName::try_from(name).unwrap(), HeaderValue::from_bytes(&value).unwrap()))
    }

    fn headers() -> impl Strategy<Value = HeaderMap> {
        proptest::collection::vec(field(), 0..5).prop_map(|fields| {
            let mut headers = HeaderMap::new();
            for (name, value) in fields {
                headers.append(name, value);
            }
            headers
        })
    }

    fn any_reply() -> impl Strategy<Value = Reply> {
        let body = proptest::collection::vec(any::<u8>(), 0..50);
        (100u16..1000, headers(), body, proptest::option::of(headers())).prop_map(
            |(status, headers, body, trailers)| Reply {
                status: StatusCode::from_u16(status).unwrap(),
                headers,
                body: body.into(),
                trailers,
            },
        )
    }

    proptest! {
        #[test]
        fn cached_responses_round_trip_through_encoding(replies in proptest::collection::vec(("[!-~]{1,64}", any_reply()), 0..20)) {
            let mut from = cache(1000, 1 << 20);
            for (call_id, reply) in &replies {
                from.finish(key(call_id), Arc::new(reply.clone()));
            }
            let mut to = cache(1000, 1 << 20);
            to.decode(&from.encode(&reply(b""))).unwrap();
            prop_assert_eq!(&from.order, &to.order);
            prop_assert_eq!(&from.responses, &to.responses);
            prop_assert_eq!(from.bytes, to.bytes);
            prop_assert_eq!(from.encode(&reply(b"")), to.encode(&reply(b"")));
        }

        #[test]
        fn arbitrary_bytes_never_panic_the_decoder(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = cache(10, 1000).decode(&bytes);
            let _ = cache(10, 1000).decode(&[&[VERSION][..], &bytes].concat());
        }

        #[test]
        fn corrupted_encoding_is_rejected_or_harmless(
            replies in proptest::collection::vec(("[!-~]{1,64}", any_reply()), 1..5),
            at in any::<prop::sample::Index>(),
            byte in any::<u8>(),
            truncate in any::<bool>(),
        ) {
            let mut from = cache(1000, 1 << 20);
            for (call_id, reply) in replies {
                from.finish(key(&call_id), Arc::new(reply));
            }
            let mut encoded = from.encode(&reply(b"")).to_vec();
            let at = at.index(encoded.len());
            if truncate { encoded.truncate(at) } else { encoded[at] = byte }
            let mut to = cache(3, 500);
            let _ = to.decode(&encoded);
            prop_assert!(to.responses.len() <= 3 && to.bytes <= 500);
        }

        #[test]
        fn cache_limits_hold_for_any_sequence_of_calls(
            steps in proptest::collection::vec((0u8..4, 0usize..6, 0usize..2000), 0..200),
        ) {
            let mut cache = cache(4, 3000);
            for (step, call, size) in steps {
                let key = key(&call.to_string());
                match step {
                    0 | 1 if cache.get(&key).is_none() => {
                        let _ = cache.begin(key, ());
                    }
                    2 if matches!(cache.get(&key), Some(CacheEntry::Running(()))) => cache.finish(key, Arc::new(reply(&vec![0; size]))),
                    3 => cache.remove_running(&key),
                    _ => {}
                }
                prop_assert!(cache.running.len() + cache.responses.len() <= 4);
                prop_assert!(cache.bytes <= 3000);
                prop_assert_eq!(cache.responses.len(), cache.order.len());
                prop_assert_eq!(cache.bytes, cache.responses.values().map(|(_, size)| size).sum::<usize>());
            }
        }
    }
}
