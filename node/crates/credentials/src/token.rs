//! Bearer tokens that operators can use instead of a certificate. Nodes only store a hash of each token.
//!
//! ```text
//! outpost_token_9c1f…07            256 random bits, known only to the operator
//!      └── SHA-256 ──▶ 5d41…ff     stored in the `admin.operators` file; does not reveal the token
//! ```

use std::{fmt, str::FromStr};

use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use crate::hex;

/// Prefix of every operator token. It distinguishes tokens from hashes and makes leaked tokens easy to scan for.
pub const PREFIX: &str = "outpost_token_";

/// An operator's bearer token.
///
/// The `Debug` implementation redacts the value.
#[derive(Clone)]
pub struct Token([u8; 32]);

/// The SHA-256 digest of a token string, including its [`PREFIX`].
///
/// Tokens contain 256 random bits and cannot be brute-forced, so unlike passwords they don't need a salt or a slow hash
/// function.
#[derive(Clone, Copy, Eq)]
pub struct TokenHash([u8; 32]);

/// Error returned when a string is not a valid [`Token`].
///
/// The error deliberately omits the input, which could be a real token with a typo in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid token: expected `{PREFIX}` followed by 64 hexadecimal digits, as printed by `outpost token generate`")]
pub struct ParseTokenError;

/// Error returned when a string is not a valid [`TokenHash`].
///
/// The error deliberately omits the input, in case the token was pasted instead of its hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid token hash: expected 64 hexadecimal digits, as printed by `outpost token generate`")]
pub struct ParseTokenHashError;

impl Token {
    /// Creates a token from random bytes.
    #[must_use]
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the secret token string that an operator sends to authenticate.
    #[must_use]
    pub fn secret(&self) -> String {
        format!("{PREFIX}{}", hex::render(&self.0))
    }

    /// Returns the hash of the token, which is safe to store and log.
    #[must_use]
    pub fn hash(&self) -> TokenHash {
        TokenHash(Sha256::digest(self.secret()).into())
    }
}

impl FromStr for Token {
    type Err = ParseTokenError;

    fn from_str(text: &str) -> Result<Self, ParseTokenError> {
        text.strip_prefix(PREFIX).and_then(hex::parse).map(Self).ok_or(ParseTokenError)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

/// Compares hashes in constant time to avoid timing attacks.
impl PartialEq for TokenHash {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl FromStr for TokenHash {
    type Err = ParseTokenHashError;

    fn from_str(text: &str) -> Result<Self, ParseTokenHashError> {
        hex::parse(text).map(Self).ok_or(ParseTokenHashError)
    }
}

impl fmt::Display for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::render(&self.0))
    }
}

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenHash({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_round_trips_and_debug_output_hides_it() {
        let token = Token::new([0xab; 32]);
        let read: Token = token.secret().parse().unwrap();
        assert_eq!(read.secret(), token.secret());
        assert!(!format!("{token:?} {:?}", token.hash()).contains("abab"));
    }

    #[test]
    fn token_hash_equals_sha256sum_output() {
        let hash = Token::new([0; 32]).hash();
        assert_eq!(hash.to_string(), HASH_OF_ZEROS);
        assert_eq!(hash.to_string().to_uppercase().parse(), Ok(hash));
        assert_ne!(Token::new([1; 32]).hash(), hash);
    }

    #[test]
    fn token_and_hash_parse_errors_hide_their_input() {
        let secret = Token::new([0xab; 32]).secret();
        for text in
            ["", PREFIX, &secret[1..], &secret[..secret.len() - 1], &format!("{secret}0"), &secret.replace("ab", "xy")]
        {
            let error = text.parse::<Token>().unwrap_err().to_string();
            assert!(!error.contains("abab"), "{error}");
        }
        let error = secret.parse::<TokenHash>().unwrap_err().to_string();
        assert!(!error.contains("abab"), "{error}");
    }

    /// Output of `printf outpost_token_%064d 0 | sha256sum`.
    const HASH_OF_ZEROS: &str = "52c6b7146254cc5818c26deb24215d3327b11fc784d1a2ff4c0bac221b884573";
}
