//! The canonical form of a serde value.

use std::any::type_name;

use outpost_json::generated::in_stored_form;
use serde::{Serialize, Serializer, ser};
use serde_json::Error;

use super::{sort_parts, write_bytes};

/// The first byte of a value, or the one that ends a container.
#[derive(Clone, Copy)]
enum Tag {
    None,
    Some,
    Unit,
    Integer,
    Float,
    Bytes,
    Variant,
    List,
    Set,
    Map,
    End,
}

/// Returns the canonical form of a value.
pub fn of_value<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let mut out = Vec::new();
    in_stored_form(|| value.serialize(Writer(&mut out)))?;
    Ok(out)
}

/// Returns `true` for collections such as `HashSet` and `BinaryHeap`. Only their names tell them from lists in serde.
fn is_unordered<Collection>() -> bool {
    let name = type_name::<Collection>();
    let name = name.split_once('<').map_or(name, |(name, _)| name);
    name.ends_with("Set") || name.ends_with("Heap")
}

struct Writer<'a>(&'a mut Vec<u8>);

impl<'a> Writer<'a> {
    fn tag(self, tag: Tag) -> Self {
        self.0.push(tag as u8);
        self
    }

    fn bytes(self, tag: Tag, bytes: &[u8]) -> Self {
        let writer = self.tag(tag);
        write_bytes(writer.0, bytes);
        writer
    }

    fn variant(self, name: &str) -> Self {
        self.bytes(Tag::Variant, name.as_bytes())
    }

    fn list(self) -> Container<'a> {
        Container { out: self.tag(Tag::List).0, starts: None }
    }

    fn unordered(self, tag: Tag) -> Container<'a> {
        Container { out: self.tag(tag).0, starts: Some(Vec::new()) }
    }
}

/// Defines the `Serializer` methods for numbers that widen to `$wide`.
macro_rules! widen {
    ($wide:ident: $($method:ident($number:ty)),*) => {
        $(fn $method(self, value: $number) -> Result<(), Error> {
            self.$wide(value.into())
        })*
    };
}

impl<'a> Serializer for Writer<'a> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Container<'a>;
    type SerializeTuple = Container<'a>;
    type SerializeTupleStruct = Container<'a>;
    type SerializeTupleVariant = Container<'a>;
    type SerializeMap = Container<'a>;
    type SerializeStruct = Container<'a>;
    type SerializeStructVariant = Container<'a>;

    widen!(serialize_i128: serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64));
    widen!(serialize_u128: serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64));
    widen!(serialize_f64: serialize_f32(f32));

    fn serialize_bool(self, value: bool) -> Result<(), Error> {
        self.serialize_unit_variant("bool", 0, if value { "true" } else { "false" })
    }

    fn serialize_i128(self, value: i128) -> Result<(), Error> {
        self.serialize_u128(value.cast_unsigned())
    }

    fn serialize_u128(self, value: u128) -> Result<(), Error> {
        let length = 16 - value.leading_zeros() as u8 / 8;
        self.0.extend([Tag::Integer as u8, length]);
        self.0.extend(&value.to_le_bytes()[..length.into()]);
        Ok(())
    }

    fn serialize_f64(self, value: f64) -> Result<(), Error> {
        self.tag(Tag::Float).0.extend(value.to_le_bytes());
        Ok(())
    }

    fn serialize_char(self, value: char) -> Result<(), Error> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Result<(), Error> {
        self.serialize_bytes(value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<(), Error> {
        self.bytes(Tag::Bytes, value);
        Ok(())
    }

    fn serialize_none(self) -> Result<(), Error> {
        self.tag(Tag::None);
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(self.tag(Tag::Some))
    }

    fn serialize_unit(self) -> Result<(), Error> {
        self.tag(Tag::Unit);
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Error> {
        self.serialize_unit()
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<(), Error> {
        self.variant(variant).serialize_unit()
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        value.serialize(self.variant(variant))
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<(), Error> {
        let mut container = if is_unordered::<I>() { self.unordered(Tag::Set) } else { self.list() };
        for item in items {
            container.add(&item)?;
        }
        container.finish()
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Container<'a>, Error> {
        Ok(self.list())
    }

    fn serialize_tuple(self, _: usize) -> Result<Container<'a>, Error> {
        Ok(self.list())
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Container<'a>, Error> {
        Ok(self.list())
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Container<'a>, Error> {
        Ok(self.variant(variant).list())
    }

    // A struct with a flattened field also arrives here. Its unset fields stay, since serde passes them in the same way as
    // the null entry of a flattened map, or the variant of a flattened enum.
    fn serialize_map(self, _: Option<usize>) -> Result<Container<'a>, Error> {
        Ok(self.unordered(Tag::Map))
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Container<'a>, Error> {
        Ok(self.unordered(Tag::Map))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Container<'a>, Error> {
        Ok(self.variant(variant).unordered(Tag::Map))
    }
}

struct Container<'a> {
    out: &'a mut Vec<u8>,
    /// The position of each member, unless their order matters.
    starts: Option<Vec<usize>>,
}

impl Container<'_> {
    fn add<T: Serialize + ?Sized>(&mut self, member: &T) -> Result<(), Error> {
        if let Some(starts) = &mut self.starts {
            starts.push(self.out.len());
        }
        member.serialize(Writer(self.out))
    }

    /// Adds a field of a struct, unless it is `None`.
    fn add_field<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) -> Result<(), Error> {
        self.add(name)?;
        let value_start = self.out.len();
        value.serialize(Writer(self.out))?;
        if self.out[value_start..] == [Tag::None as u8]
            && let Some(start) = self.starts.as_mut().and_then(Vec::pop)
        {
            self.out.truncate(start);
        }
        Ok(())
    }

    fn finish(self) -> Result<(), Error> {
        sort_parts(self.out, &self.starts.unwrap_or_default());
        self.out.push(Tag::End as u8);
        Ok(())
    }
}

/// Implements one of serde's compound serializer traits. `$name` is the parameter that holds a field's name, if any.
macro_rules! container {
    ($compound:ident: $method:ident($($name:ident)?) => $add:ident) => {
        impl ser::$compound for Container<'_> {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result<(), Error> {
                self.$add($($name,)? value)
            }

            fn end(self) -> Result<(), Error> {
                self.finish()
            }
        }
    };
}

container!(SerializeSeq: serialize_element() => add);
container!(SerializeTuple: serialize_element() => add);
container!(SerializeTupleStruct: serialize_field() => add);
container!(SerializeTupleVariant: serialize_field() => add);
container!(SerializeStruct: serialize_field(name) => add_field);
container!(SerializeStructVariant: serialize_field(name) => add_field);

impl ser::SerializeMap for Container<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.add(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        value.serialize(Writer(self.out))
    }

    fn end(self) -> Result<(), Error> {
        self.finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap, HashSet};

    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
    use serde_json::{Value, json};

    use super::*;

    fn form(value: impl Serialize) -> Vec<u8> {
        of_value(&value).unwrap()
    }

    #[test]
    fn order_of_a_map_or_a_set_does_not_matter() {
        let entries = (0..100).map(|number| (number, HashSet::<u8>::from_iter(0..number)));
        assert_eq!(form(HashMap::<_, _>::from_iter(entries.clone())), form(BTreeMap::from_iter(entries)));
        assert_eq!(form(BinaryHeap::from([1, 2, 3])), form(BTreeSet::from([3, 2, 1])));
        assert_ne!(form(vec![HashSet::from([1]), HashSet::new()]), form(vec![HashSet::new(), HashSet::from([1])]));
    }

    #[test]
    fn nulls_of_a_flattened_map_or_enum_matter() {
        #[derive(Serialize)]
        struct Patch<T> {
            #[serde(flatten)]
            change: T,
        }
        #[derive(Serialize)]
        enum Change {
            Email(Option<String>),
            Phone(Option<String>),
        }
        let patch = |change: BTreeMap<&str, Option<u8>>| form(Patch { change });
        assert_ne!(patch(BTreeMap::from([("a", None)])), patch(BTreeMap::new()));
        assert_ne!(form(Patch { change: Change::Email(None) }), form(Patch { change: Change::Phone(None) }));
    }

    fn random_value(rng: &mut StdRng, depth: u8) -> Value {
        let length = rng.random_range(0..3);
        let name = |rng: &mut StdRng| ["", "a", "aa", "\u{8}"][rng.random_range(0..4)];
        match rng.random_range(0..if depth == 0 { 4 } else { 8 }) {
            0 => Value::Null,
            1 => json!(length == 0),
            2 => json!([0, 1, 8, 256, -1][rng.random_range(0..5)]),
            3 => json!(name(rng)),
            4 | 5 => (0..length).map(|_| random_value(rng, depth - 1)).collect(),
            _ => (0..length).map(|_| (name(rng), random_value(rng, depth - 1))).collect(),
        }
    }

    #[test]
    fn different_values_have_different_forms() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut seen = HashMap::new();
        for _ in 0..20_000 {
            let value = random_value(&mut rng, 3);
            assert_eq!(*seen.entry(form(&value)).or_insert(value.clone()), value);
        }
        assert_eq!(BTreeSet::from([form(None::<Option<u8>>), form(Some(None::<u8>)), form(Some(Some(0)))]).len(), 3);
    }

    #[test]
    fn form_is_that_of_earlier_releases() {
        #[derive(Serialize)]
        struct Order {
            note: Option<String>,
            n: Vec<u16>,
        }
        let expected = [9, 5, 1, 0, 0, 0, 0, 0, 0, 0, b'n', 7, 3, 2, 0, 1, 3, 0, 10, 10];
        assert_eq!(form(Order { note: None, n: vec![256, 0] }), expected);
    }
}
