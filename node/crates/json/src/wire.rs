//! Encoding and decoding of protobuf tags and varints.
//!
//! Most tags and varints fit in a single byte, so that case is handled inline to avoid a function call into prost.

use prost::encoding::{WireType, decode_key, decode_varint, encode_varint};

#[inline(always)]
pub(crate) fn put_varint(value: u64, out: &mut Vec<u8>) {
    if value < 0x80 { out.push(value as u8) } else { encode_varint(value, out) }
}

#[inline(always)]
pub(crate) fn put_key(number: u32, wire_type: WireType, out: &mut Vec<u8>) {
    put_varint(u64::from(number) << 3 | wire_type as u64, out);
}

#[inline(always)]
pub(crate) fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    match **rest {
        [value @ ..0x80, ref tail @ ..] => {
            *rest = tail;
            Some(value.into())
        }
        _ => decode_varint(rest).ok(),
    }
}

/// Consumes a tag and returns its field number and wire type.
#[inline(always)]
pub(crate) fn take_key(rest: &mut &[u8]) -> Option<(u32, WireType)> {
    match **rest {
        // Tags below 8 would have field number 0, which is invalid.
        [key @ 8..0x80, ref tail @ ..] => {
            *rest = tail;
            Some((u32::from(key >> 3), WireType::try_from(u64::from(key & 7)).ok()?))
        }
        _ => decode_key(rest).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_paths_match_prost() {
        for value in 0..300 {
            let mut bytes = Vec::new();
            put_varint(value, &mut bytes);
            assert_eq!(decode_varint(&mut &*bytes), Ok(value));
            assert_eq!(take_varint(&mut &*bytes), Some(value));
            assert_eq!(take_key(&mut &*bytes), decode_key(&mut &*bytes).ok());
        }
    }
}
