//! Gossip encryption keys and the keyring file format.
//!
//! ```text
//! # a comment
//! 8f1d…e0      64 hexadecimal digits; the first key encrypts, every key decrypts
//! 03aa…17
//! ```
//!
//! To rotate a key, append the new key to the file, then move it to the top, and finally remove the old key. Each step
//! must be rolled out to all nodes before starting the next, so that every node can always decrypt what the others
//! send.

use std::fmt;

use sha2::{Digest as _, Sha256};

use crate::hex;

/// A 256-bit gossip encryption key.
///
/// The `Debug` implementation only prints the key ID.
#[derive(Clone, PartialEq, Eq)]
pub struct GossipKey([u8; 32]);

/// A key identifier, consisting of the first four bytes of the key's SHA-256 digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(pub [u8; 4]);

/// Error returned by [`GossipKey::parse`].
///
/// The error deliberately omits the input, which could be a real key with a typo in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid gossip key: expected 64 hexadecimal digits; generate one with `outpost keyring generate`")]
pub struct ParseKeyError;

/// Error returned when parsing a keyring file fails.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseKeyringError {
    /// A line does not contain a valid key.
    #[error("line {line}: {error}")]
    Line {
        /// Line number, starting at 1.
        line: usize,
        /// The underlying parse error.
        error: ParseKeyError,
    },
    /// The file does not contain any keys.
    #[error("keyring is empty; generate a key with `outpost keyring generate`")]
    Empty,
    /// The file contains more than 8 keys.
    #[error("keyring contains {0} keys, which exceeds the limit of 8")]
    TooMany(usize),
    /// The same key appears more than once.
    #[error("duplicate key {0} in keyring")]
    Duplicate(KeyId),
}

impl GossipKey {
    /// Creates a key from random bytes.
    #[must_use]
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Parses a key from a string of 64 hexadecimal digits.
    ///
    /// # Errors
    /// Returns [`ParseKeyError`] if the string has the wrong length or contains a non-hex character.
    pub fn parse(text: &str) -> Result<Self, ParseKeyError> {
        hex::parse(text).map(Self).ok_or(ParseKeyError)
    }

    /// Returns the hex-encoded key, as it appears in a keyring file.
    #[must_use]
    pub fn secret(&self) -> String {
        hex::render(&self.0)
    }

    /// Returns the raw key material.
    #[must_use]
    pub fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the key ID, which is safe to log.
    #[must_use]
    pub fn id(&self) -> KeyId {
        let digest: [u8; 32] = Sha256::digest(self.0).into();
        KeyId([digest[0], digest[1], digest[2], digest[3]])
    }
}

impl fmt::Debug for GossipKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GossipKey({})", self.id())
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::render(&self.0))
    }
}

/// Parses a keyring file. The first key returned is the one used for encryption.
///
/// # Errors
/// Returns [`ParseKeyringError`] if a key is malformed or duplicated, or if the file does not contain between 1 and 8
/// keys.
pub fn parse(text: &str) -> Result<Vec<GossipKey>, ParseKeyringError> {
    let mut keys: Vec<GossipKey> = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.split('#').next().unwrap_or_default().trim();
        if line.is_empty() {
            continue;
        }
        let key = GossipKey::parse(line).map_err(|error| ParseKeyringError::Line { line: index + 1, error })?;
        // Compare IDs rather than keys, because the ID is what selects the key when decrypting.
        if keys.iter().any(|known| known.id() == key.id()) {
            return Err(ParseKeyringError::Duplicate(key.id()));
        }
        keys.push(key);
    }
    match keys.len() {
        0 => Err(ParseKeyringError::Empty),
        1..=8 => Ok(keys),
        more => Err(ParseKeyringError::TooMany(more)),
    }
}

/// Serializes `keys` in the keyring file format.
#[must_use]
pub fn render(keys: &[GossipKey]) -> String {
    let head = "# Gossip keys. The first encrypts; all can decrypt. Keep secret: any key grants access to gossip.\n";
    keys.iter().fold(head.to_owned(), |file, key| format!("{file}{}\n", key.secret()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(byte: u8) -> GossipKey {
        GossipKey::new([byte; 32])
    }

    #[test]
    fn written_file_parses_back_unchanged() {
        let keys = vec![key(1), key(0xab)];
        assert_eq!(parse(&render(&keys)), Ok(keys));
        assert_eq!(parse(&format!("\n  {}  # the new one\n", key(7).secret().to_uppercase())), Ok(vec![key(7)]));
    }

    #[test]
    fn keyring_errors_report_line_number_without_leaking_keys() {
        let good = key(1).secret();
        let bad = format!("{good}\n{}\n", &good[1..]);
        let error = parse(&bad).unwrap_err();
        assert_eq!(error, ParseKeyringError::Line { line: 2, error: ParseKeyError });
        assert!(!error.to_string().contains(&good[1..9]));
        assert_eq!(parse("# nothing\n"), Err(ParseKeyringError::Empty));
        assert_eq!(parse(&format!("{good}\n{good}")), Err(ParseKeyringError::Duplicate(key(1).id())));
        let many: Vec<_> = (0..9).map(key).collect();
        assert_eq!(parse(&render(&many)), Err(ParseKeyringError::TooMany(9)));
        for text in ["é".repeat(32), "g".repeat(64), String::new()] {
            assert_eq!(GossipKey::parse(&text), Err(ParseKeyError));
        }
    }

    #[test]
    fn debug_output_hides_gossip_key() {
        let shown = format!("{:?}", key(9));
        assert!(!shown.contains(&key(9).secret()[..8]) && shown.contains(&key(9).id().to_string()));
    }
}
