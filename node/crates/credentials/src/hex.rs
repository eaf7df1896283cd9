//! Hex encoding and decoding.

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};

/// Decodes a 64-digit hex string into 32 bytes. Both lowercase and uppercase digits are accepted.
pub(crate) fn parse(text: &str) -> Option<[u8; 32]> {
    HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()?.try_into().ok()
}

pub(crate) fn render(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}
