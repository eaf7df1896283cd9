//! A serializer that hashes a value, and rejects the values that JSON would silently change.
//!
//! `serde_json` writes both non-finite floats and `Some(None)` as `null`, which is read back as `None`.
//!
//! The hash ignores the order of a collection, because hash maps and sets iterate in a different order after a round
//! trip. It is the sum of the members' hashes, as in Clarke et al., "Incremental Multiset Hash Functions" (2003).

use serde::{
    Serialize, Serializer,
    ser::{self, Error as _},
};
use serde_json::Error;
use twox_hash::XxHash3_64;

/// Distinguishes values of different kinds that have the same bits.
#[derive(Clone, Copy)]
enum Kind {
    Null = 1,
    Bool,
    Integer,
    Float,
    Bytes,
    Sequence,
    Object,
}

impl Kind {
    #[inline]
    fn hash(self, bits: u64) -> u64 {
        combine(self as u64, bits)
    }
}

/// Hashes an ordered pair.
#[inline]
fn combine(first: u64, second: u64) -> u64 {
    mix(mix(first).wrapping_add(second))
}

/// The output function of SplitMix64 (Steele et al., "Fast Splittable Pseudorandom Number Generators", 2014).
#[inline]
fn mix(bits: u64) -> u64 {
    let mut bits = bits.wrapping_add(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

fn hash_text(text: &str) -> u64 {
    XxHash3_64::oneshot(text.as_bytes())
}

/// A serializer whose output is a hash of the value.
#[derive(Clone, Copy)]
pub(super) struct ContentHasher {
    /// Whether the current value is directly inside a `Some`.
    is_in_some: bool,
}

impl ContentHasher {
    pub(super) const TOP: Self = Self { is_in_some: false };

    fn null(self) -> Result<u64, Error> {
        if self.is_in_some {
            return Err(Error::custom("`Some` containing a null value would be deserialized as `None`"));
        }
        Ok(Kind::Null.hash(0))
    }
}

/// Defines the `Serializer` methods for integer types that fit into an `i128`.
macro_rules! integers {
    ($($method:ident($integer:ty)),*) => {
        $(#[inline]
        fn $method(self, value: $integer) -> Result<u64, Error> {
            self.serialize_i128(value.into())
        })*
    };
}

impl Serializer for ContentHasher {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Members;
    type SerializeTuple = Members;
    type SerializeTupleStruct = Members;
    type SerializeTupleVariant = Members;
    type SerializeMap = Members;
    type SerializeStruct = Members;
    type SerializeStructVariant = Members;

    integers!(serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64));
    integers!(serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64));

    #[inline]
    fn serialize_i128(self, value: i128) -> Result<u64, Error> {
        self.serialize_u128(value.cast_unsigned())
    }

    #[inline]
    fn serialize_u128(self, value: u128) -> Result<u64, Error> {
        Ok(combine(Kind::Integer.hash((value >> 64) as u64), value as u64))
    }

    fn serialize_bool(self, value: bool) -> Result<u64, Error> {
        Ok(Kind::Bool.hash(value.into()))
    }

    fn serialize_f32(self, value: f32) -> Result<u64, Error> {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> Result<u64, Error> {
        if !value.is_finite() {
            return Err(Error::custom(format_args!("{value} is not a valid JSON number")));
        }
        Ok(Kind::Float.hash(value.to_bits()))
    }

    fn serialize_char(self, value: char) -> Result<u64, Error> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Result<u64, Error> {
        Ok(hash_text(value))
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<u64, Error> {
        Ok(Kind::Bytes.hash(XxHash3_64::oneshot(value)))
    }

    fn serialize_none(self) -> Result<u64, Error> {
        self.null()
    }

    fn serialize_unit(self) -> Result<u64, Error> {
        self.null()
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<u64, Error> {
        self.null()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<u64, Error> {
        value.serialize(Self { is_in_some: true })
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<u64, Error> {
        // A newtype struct is serialized as its contents, so `is_in_some` carries over.
        value.serialize(self)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<u64, Error> {
        Ok(hash_text(variant))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<u64, Error> {
        Ok(combine(hash_text(variant), value.serialize(Self::TOP)?))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Members, Error> {
        Ok(Members::new(Kind::Sequence as u64))
    }

    fn serialize_tuple(self, _: usize) -> Result<Members, Error> {
        self.serialize_seq(None)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Members, Error> {
        self.serialize_seq(None)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Members, Error> {
        Ok(Members::new(Kind::Sequence.hash(hash_text(variant))))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Members, Error> {
        Ok(Members::new(Kind::Object as u64))
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Members, Error> {
        self.serialize_map(None)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Members, Error> {
        Ok(Members::new(Kind::Object.hash(hash_text(variant))))
    }
}

/// Accumulates the hashes of the members of a sequence, map, struct or enum variant.
pub(super) struct Members {
    /// Identifies the kind of container, and the variant if it is part of an enum.
    container: u64,
    /// Hash of the key that belongs to the next value. This is zero in a sequence.
    key: u64,
    sum: u64,
}

impl Members {
    fn new(container: u64) -> Self {
        Self { container, key: 0, sum: 0 }
    }

    fn add<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let member = combine(self.key, value.serialize(ContentHasher::TOP)?);
        self.sum = self.sum.wrapping_add(member);
        Ok(())
    }

    fn finish(self) -> u64 {
        combine(self.container, self.sum)
    }
}

/// Implements one of serde's compound serializer traits. `$name` is the parameter that holds a field's name, if any.
macro_rules! add_members {
    ($compound:ident: $method:ident($($name:ident)?)) => {
        impl ser::$compound for Members {
            type Ok = u64;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result<(), Error> {
                $(self.key = hash_text($name);)?
                self.add(value)
            }

            fn end(self) -> Result<u64, Error> {
                Ok(self.finish())
            }
        }
    };
}

add_members!(SerializeSeq: serialize_element());
add_members!(SerializeTuple: serialize_element());
add_members!(SerializeTupleStruct: serialize_field());
add_members!(SerializeTupleVariant: serialize_field());
add_members!(SerializeStruct: serialize_field(name));
add_members!(SerializeStructVariant: serialize_field(name));

impl ser::SerializeMap for Members {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.key = key.serialize(ContentHasher::TOP)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.add(value)
    }

    fn end(self) -> Result<u64, Error> {
        Ok(self.finish())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet, HashMap};

    use serde_json::json;

    use super::*;

    fn hash(value: &impl Serialize) -> u64 {
        value.serialize(ContentHasher::TOP).unwrap()
    }

    #[test]
    fn order_of_a_collection_does_not_matter() {
        let entries = (0..100).map(|number| (number.to_string(), number));
        assert_eq!(hash(&HashMap::<_, _>::from_iter(entries.clone())), hash(&BTreeMap::from_iter(entries)));
        assert_eq!(hash(&[1, 2, 3]), hash(&[3, 1, 2]));
    }

    #[test]
    fn similar_values_have_different_hashes() {
        let scalars = json!([null, false, true, 0, 1, -1, u64::MAX, 0.0, 1.0, "", "0", "a"]);
        let arrays = json!([[], [0], [0, 0], [[]], [null], [1, 4], [2, 3], [[1], [2]], [[1, 2], []]]);
        let objects = json!([{}, {"a": null}, {"a": "b"}, {"b": "a"}, {"a": 1, "b": 2}, {"a": 2, "b": 1}]);
        let mut hashes = BTreeSet::from([hash(&Ok::<u8, u8>(1)), hash(&Err::<u8, u8>(1))]);
        assert_eq!(hashes.len(), 2);
        for values in [scalars, arrays, objects] {
            for value in values.as_array().unwrap() {
                assert!(hashes.insert(hash(value)), "{value} has the same hash as an earlier value");
            }
        }
    }
}
