//! Page tokens, which let a query continue after the last entry of the previous page. This module performs no I/O.
//!
//! Tokens are handed to clients, and an entry can contain values that a client must not see. They are therefore
//! encrypted and authenticated, with a key derived from the store's random ID.

use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305, XNonce, aead::Aead as _};
use data_encoding::BASE64URL_NOPAD;
use prost::Message;

const NONCE_LEN: usize = 24;
/// Length above which a token is rejected without decoding it. The longest valid token has about 2,800 characters.
const MAX_TOKEN_LEN: usize = 4096;

/// The contents of a token.
#[derive(Clone, PartialEq, Message)]
pub(super) struct PageCursor {
    /// The [ID](outpost_store::range_read::RangePage::id) of the index build or collections that the entry came from.
    #[prost(bytes = "vec", optional, tag = "1")]
    pub(crate) id: Option<Vec<u8>>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) entry: Vec<u8>,
}

/// The key for the tokens of one query.
#[derive(Debug)]
pub(super) struct TokenKey([u8; 32]);

impl TokenKey {
    /// Derives the key from the store's ID and a description of the query.
    pub(crate) fn new(store_id: &str, query: &[u8]) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key("outpost page token 1");
        Self(hasher.update(store_id.as_bytes()).update(&[0]).update(query).finalize().into())
    }

    fn cipher(&self) -> XChaCha20Poly1305 {
        XChaCha20Poly1305::new(&blake3::derive_key("outpost page token cipher", &self.0).into())
    }

    pub(super) fn seal(&self, cursor: &PageCursor) -> String {
        let plaintext = cursor.encode_to_vec();
        // Deriving the nonce from the plaintext gives equal pages equal tokens, as in a synthetic IV (RFC 5297).
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&blake3::keyed_hash(&self.0, &plaintext).as_bytes()[..NONCE_LEN]);
        let sealed = self.cipher().encrypt(&XNonce::from(nonce), &*plaintext).expect("a cursor is only a few KiB");
        BASE64URL_NOPAD.encode(&[&nonce[..], &sealed].concat())
    }

    /// Returns the cursor, or `None` if the token was not sealed with this key.
    pub(crate) fn open(&self, token: &str) -> Option<PageCursor> {
        if token.len() > MAX_TOKEN_LEN {
            return None;
        }
        let bytes = BASE64URL_NOPAD.decode(token.as_bytes()).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk::<NONCE_LEN>()?;
        PageCursor::decode(&*self.cipher().decrypt(&XNonce::from(*nonce), sealed).ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_only_opens_unchanged_and_for_its_own_query_and_store() {
        let key = TokenKey::new("store", b"query");
        let cursor = PageCursor { id: Some(vec![1; 16]), entry: vec![7; 2049] };
        let token = key.seal(&cursor);
        assert_eq!(key.open(&token), Some(cursor));
        assert_eq!(TokenKey::new("store", b"other").open(&token), None);
        assert_eq!(TokenKey::new("other", b"query").open(&token), None);
        for damaged in [&token[1..], &token[..token.len() - 4], "é", "AAAA"] {
            assert_eq!(key.open(damaged), None);
        }
    }
}
