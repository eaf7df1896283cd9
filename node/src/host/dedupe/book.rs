//! Keeps the answers that an instance has given, by method and call id. Bounds them, and encodes them to travel. Pure.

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

use crate::context::{delivery, headers, message::Reply};

/// The first byte of the encoding. A node that does not know this version reads no further.
const VERSION: u8 = 1;
/// A guess of the bytes that an answer takes beside its own: entries of two collections, pointers, lengths.
const OVERHEAD: usize = 256;

/// The identity of a call.
#[derive(Debug, Clone, Eq)]
pub(crate) struct Key {
    /// The path of the method: `/shop.v1.Payments/Charge`.
    pub(crate) method: String,
    pub(crate) call_id: String,
    /// The client that began the call, if it is known. Clients choose the ids of their calls, and two may choose the
    /// same.
    pub(crate) client: String,
    /// The hash of the request's key. No part of the identity, since a version of the program without keys may have kept the answer.
    pub(crate) hash: Option<u16>,
}

impl Key {
    pub(crate) fn with_hash(self, hash: Option<u16>) -> Self {
        Self { hash, ..self }
    }

    /// Returns the error for an encoded response of this call, in which `what` is damaged.
    fn invalid(&self, what: &'static str) -> BookError {
        BookError::Invalid { method: self.method.clone(), call_id: self.call_id.clone(), what }
    }

    fn identity(&self) -> [&str; 3] {
        [&self.method, &self.call_id, &self.client]
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.identity().hash(hasher);
    }
}

/// The bounds on what an instance keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// The most calls, with those that run.
    pub(crate) entries: usize,
    /// The most bytes of answers, with their keys.
    pub(crate) bytes: usize,
}

/// A call that the book knows.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Entry<'a, R> {
    Runs(&'a R),
    Responded(&'a Arc<Reply>),
}

/// The reason why the encoded answers of another node can't be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BookError {
    #[error("kept answers have version {0:?}, and this node reads version {VERSION}")]
    Version(Option<u8>),
    #[error("kept answers are damaged: {0}")]
    Damaged(#[from] prost::DecodeError),
    #[error("the kept answer of call `{call_id}` of {method} is damaged: {what} is not valid")]
    Invalid { method: String, call_id: String, what: &'static str },
}

/// The answers that an instance keeps, and its running calls. `R` stands for a running call.
#[derive(Debug)]
pub(crate) struct Book<R> {
    bounds: Bounds,
    running: HashMap<Key, R>,
    responses: HashMap<Key, (Arc<Reply>, usize)>,
    /// The keys of the answers, the oldest first.
    order: VecDeque<Key>,
    bytes: usize,
    dropped: u64,
}

impl<R> Book<R> {
    pub(crate) fn new(bounds: Bounds) -> Self {
        Self {
            bounds,
            running: HashMap::new(),
            responses: HashMap::new(),
            order: VecDeque::new(),
            bytes: 0,
            dropped: 0,
        }
    }

    /// Returns how many answers the book has been given.
    pub(crate) fn given(&self) -> u64 {
        self.dropped + self.order.len() as u64
    }

    /// Returns how many answers have made room for others. They were the first ones that the book was given.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }

    pub(crate) fn look(&self, key: &Key) -> Option<Entry<'_, R>> {
        if let Some(running) = self.running.get(key) {
            return Some(Entry::Runs(running));
        }
        self.responses.get(key).map(|(response, _)| Entry::Responded(response))
    }

    /// Writes down a call that begins to run. Its answer will replace an earlier one. Drops old answers to make room.
    ///
    /// # Errors
    /// No more calls can run. The error is how many do.
    pub(crate) fn begin(&mut self, key: Key, running: R) -> Result<(), usize> {
        if self.running.len() >= self.bounds.entries {
            return Err(self.running.len());
        }
        self.running.insert(key, running);
        self.shrink();
        Ok(())
    }

    /// Writes down the answer of a call that ran.
    pub(crate) fn finish(&mut self, key: Key, response: Arc<Reply>) {
        self.running.remove(&key);
        let size = OVERHEAD + 2 * (key.method.len() + key.call_id.len() + key.client.len()) + response.size();
        match self.responses.insert(key.clone(), (response, size)) {
            Some((_, before)) => self.bytes -= before,
            None => self.order.push_back(key),
        }
        self.bytes += size;
        self.shrink();
    }

    /// Returns the answers that may be for keys in a range, the oldest first.
    pub(crate) fn responses_in(&self, range: HashRange) -> Vec<(Key, Arc<Reply>)> {
        let own = self.order.iter().filter(|key| key.hash.is_none_or(|hash| range.overlaps(HashRange::of(hash))));
        own.filter_map(|key| Some((key.clone(), Arc::clone(&self.responses.get(key)?.0)))).collect()
    }

    /// Forgets a call that did not run after all.
    pub(crate) fn forget(&mut self, key: &Key) {
        self.running.remove(key);
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = (&Key, &R)> {
        self.running.iter()
    }

    /// Returns whether an answer is too large to keep: more than half of all bytes.
    pub(crate) fn is_too_large(&self, response: &Reply) -> bool {
        response.size() > self.bounds.bytes / 2
    }

    fn shrink(&mut self) {
        while self.bytes > self.bounds.bytes || self.running.len() + self.responses.len() > self.bounds.entries {
            let Some(oldest) = self.order.pop_front() else { return };
            self.dropped += 1;
            if let Some((_, size)) = self.responses.remove(&oldest) {
                self.bytes -= size;
            }
        }
    }

    /// Encodes the answers, the oldest first, and then `interrupted` for each call that runs.
    pub(crate) fn encode(&self, interrupted: &Reply) -> Bytes {
        let responded = self.order.iter().filter_map(|key| Some(kept(key, &self.responses.get(key)?.0)));
        let running = self.running.keys().map(|key| kept(key, interrupted));
        let responses = CachedResponses { responses: responded.chain(running).collect() };
        let mut encoded = BytesMut::with_capacity(1 + responses.encoded_len());
        encoded.put_u8(VERSION);
        responses.encode(&mut encoded).expect("a buffer that grows");
        encoded.freeze()
    }

    /// Replaces the answers by those that another instance has kept.
    ///
    /// # Errors
    /// The bytes are no such encoding. Then nothing has changed.
    pub(crate) fn decode(&mut self, encoded: &[u8]) -> Result<(), BookError> {
        let Some((&VERSION, rest)) = encoded.split_first() else {
            return Err(BookError::Version(encoded.first().copied()));
        };
        let responses = CachedResponses::decode(rest)?.responses.into_iter().map(unkept);
        let responses: Vec<(Key, Reply)> = responses.collect::<Result<_, _>>()?;
        let running = std::mem::take(&mut self.running);
        *self = Self { running, ..Self::new(self.bounds) };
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

fn kept(key: &Key, reply: &Reply) -> CachedResponse {
    CachedResponse {
        method: key.method.clone(),
        call_id: key.call_id.clone(),
        client: key.client.clone(),
        key_hash: key.hash.map(u32::from),
        http_status: u32::from(reply.status.as_u16()),
        headers: fields(&reply.headers),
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

fn unkept(response: CachedResponse) -> Result<(Key, Reply), BookError> {
    let CachedResponse { method, call_id, http_status, headers, body, trailers, has_trailers, client, key_hash } =
        response;
    let key = Key { method, call_id, client, hash: key_hash.and_then(|hash| hash.try_into().ok()) };
    if !delivery::is_valid(key.call_id.as_bytes()) {
        return Err(key.invalid("its call id"));
    }
    let status = u16::try_from(http_status).ok().and_then(|status| StatusCode::from_u16(status).ok());
    let reply = Reply {
        status: status.ok_or_else(|| key.invalid("its status"))?,
        headers: headers_of(headers).ok_or_else(|| key.invalid("a header"))?,
        body: body.into(),
        trailers: if has_trailers { Some(headers_of(trailers).ok_or_else(|| key.invalid("a trailer"))?) } else { None },
    };
    Ok((key, reply))
}

fn headers_of(fields: Vec<CachedHeader>) -> Option<HeaderMap> {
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

    type Plain = Book<()>;

    fn key(call_id: &str) -> Key {
        Key {
            method: "/shop.v1.Payments/Charge".to_owned(),
            call_id: call_id.to_owned(),
            client: String::new(),
            hash: None,
        }
    }

    fn reply(body: &[u8]) -> Reply {
        let trailers = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), HeaderValue::from_static("0"))]);
        let body = Bytes::copy_from_slice(body);
        Reply { status: StatusCode::OK, headers: HeaderMap::new(), body, trailers: Some(trailers) }
    }

    fn book(entries: usize, bytes: usize) -> Plain {
        Book::new(Bounds { entries, bytes })
    }

    fn run(book: &mut Plain, call_id: &str, body: &[u8]) {
        book.begin(key(call_id), ()).unwrap();
        book.finish(key(call_id), Arc::new(reply(body)));
    }

    fn cached_body(book: &Plain, call_id: &str) -> Option<Bytes> {
        match book.look(&key(call_id)) {
            Some(Entry::Responded(reply)) => Some(reply.body.clone()),
            _ => None,
        }
    }

    #[test]
    fn book_tracks_calls_by_client_method_and_id() {
        let mut book = book(10, 10_000);
        assert_eq!(book.look(&key("a")), None);
        book.begin(key("a"), ()).unwrap();
        assert!(matches!(book.look(&key("a")), Some(Entry::Runs(()))));
        book.finish(key("a"), Arc::new(reply(b"one")));
        assert_eq!(cached_body(&book, "a").unwrap(), "one");
        assert_eq!(book.look(&Key { method: "/other".to_owned(), ..key("a") }), None);
        assert_eq!(book.look(&Key { client: "mallory".to_owned(), ..key("a") }), None);
        book.begin(key("b"), ()).unwrap();
        book.forget(&key("b"));
        assert_eq!(book.look(&key("b")), None);
    }

    #[test]
    fn oldest_answers_are_evicted_and_running_calls_stay() {
        let mut book = book(3, 10_000);
        book.begin(key("long"), ()).unwrap();
        for call_id in ["a", "b", "c"] {
            run(&mut book, call_id, b"x");
        }
        assert_eq!(
            [cached_body(&book, "a"), cached_body(&book, "b")].map(|response| response.is_some()),
            [false, true]
        );
        book.begin(key("d"), ()).unwrap();
        book.begin(key("e"), ()).unwrap();
        assert_eq!(cached_body(&book, "c"), None, "what runs needs the room");
        assert_eq!(book.begin(key("f"), ()), Err(3));
        assert!(matches!(book.look(&key("long")), Some(Entry::Runs(()))));
    }

    #[test]
    fn kept_answers_are_bounded_in_bytes() {
        let mut book = book(1000, 10_000);
        for number in 0..100 {
            run(&mut book, &number.to_string(), &[7; 1000]);
            assert!(book.bytes <= 10_000);
        }
        assert!(cached_body(&book, "99").is_some() && cached_body(&book, "0").is_none());
        assert!(book.is_too_large(&reply(&[0; 5001])) && !book.is_too_large(&reply(&[0; 4000])));
        assert_eq!(book.responses.len(), book.order.len());
    }

    #[test]
    fn decoding_into_smaller_book_keeps_newest_answers() {
        let mut large = book(10, 10_000);
        for call_id in ["a", "b", "c"].iter() {
            run(&mut large, call_id, b"x");
        }
        let mut small = book(2, 10_000);
        run(&mut small, "own", b"x");
        small.decode(&large.encode(&reply(b""))).unwrap();
        let kept = ["own", "a", "b", "c"].map(|call_id| cached_body(&small, call_id).is_some());
        assert_eq!(kept, [false, false, true, true]);
    }

    #[test]
    fn invalid_encoding_leaves_book_unchanged() {
        let mut book = book(10, 10_000);
        run(&mut book, "a", b"x");
        let responses = |response: CachedResponse| {
            [&[VERSION][..], &CachedResponses { responses: vec![response] }.encode_to_vec()].concat()
        };
        let good = kept(&key("b"), &reply(b"y"));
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
            book.decode(&bad).unwrap_err();
            assert!(cached_body(&book, "a").is_some());
        }
        book.decode(&responses(good)).unwrap();
        assert!(cached_body(&book, "a").is_none() && cached_body(&book, "b").is_some());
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
        fn kept_answers_round_trip_through_encoding(replies in proptest::collection::vec(("[!-~]{1,64}", any_reply()), 0..20)) {
            let mut from = book(1000, 1 << 20);
            for (call_id, reply) in &replies {
                from.finish(key(call_id), Arc::new(reply.clone()));
            }
            let mut to = book(1000, 1 << 20);
            to.decode(&from.encode(&reply(b""))).unwrap();
            prop_assert_eq!(&from.order, &to.order);
            prop_assert_eq!(&from.responses, &to.responses);
            prop_assert_eq!(from.bytes, to.bytes);
            prop_assert_eq!(from.encode(&reply(b"")), to.encode(&reply(b"")));
        }

        #[test]
        fn arbitrary_bytes_never_panic_the_decoder(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = book(10, 1000).decode(&bytes);
            let _ = book(10, 1000).decode(&[&[VERSION][..], &bytes].concat());
        }

        #[test]
        fn corrupted_encoding_is_refused_or_harmless(
            replies in proptest::collection::vec(("[!-~]{1,64}", any_reply()), 1..5),
            at in any::<prop::sample::Index>(),
            byte in any::<u8>(),
            cut in any::<bool>(),
        ) {
            let mut from = book(1000, 1 << 20);
            for (call_id, reply) in replies {
                from.finish(key(&call_id), Arc::new(reply));
            }
            let mut encoded = from.encode(&reply(b"")).to_vec();
            let at = at.index(encoded.len());
            if cut { encoded.truncate(at) } else { encoded[at] = byte }
            let mut to = book(3, 500);
            let _ = to.decode(&encoded);
            prop_assert!(to.responses.len() <= 3 && to.bytes <= 500);
        }

        #[test]
        fn book_bounds_hold_for_any_sequence_of_calls(
            steps in proptest::collection::vec((0u8..4, 0usize..6, 0usize..2000), 0..200),
        ) {
            let mut book = book(4, 3000);
            for (step, call, size) in steps {
                let key = key(&call.to_string());
                match step {
                    0 | 1 if book.look(&key).is_none() => {
                        let _ = book.begin(key, ());
                    }
                    2 if matches!(book.look(&key), Some(Entry::Runs(()))) => book.finish(key, Arc::new(reply(&vec![0; size]))),
                    3 => book.forget(&key),
                    _ => {}
                }
                prop_assert!(book.running.len() + book.responses.len() <= 4);
                prop_assert!(book.bytes <= 3000);
                prop_assert_eq!(book.responses.len(), book.order.len());
                prop_assert_eq!(book.bytes, book.responses.values().map(|(_, size)| size).sum::<usize>());
            }
        }
    }
}
