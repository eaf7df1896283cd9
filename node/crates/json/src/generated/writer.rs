//! Serializes the fields of a message.

use serde::{Serialize, Serializer, ser::SerializeStruct};

use super::{Codec, JsonMessage, stored_form::is_stored_form};

pub fn serialize<M: JsonMessage, S: Serializer>(message: &M, serializer: S) -> Result<S::Ok, S::Error> {
    // MessagePack needs the number of fields first.
    let mut fields = FieldWriter { out: None, count: 0 };
    message.write_fields(&mut fields)?;
    fields.out = Some(serializer.serialize_struct(M::NAME, fields.count)?);
    message.write_fields(&mut fields)?;
    fields.out.expect("it was set above").end()
}

/// Writes the fields that are set, or only counts them.
#[derive(Debug)]
pub struct FieldWriter<S> {
    out: Option<S>,
    count: usize,
}

type Name = &'static str;

impl<S: SerializeStruct> FieldWriter<S> {
    /// Writes a field that is known to be set.
    pub fn present<T>(&mut self, name: Name, codec: impl Codec<T>, value: &T) -> Result<(), S::Error> {
        self.write(name, false, &Encoded(codec, value))
    }

    /// Writes a field whose default value means that it is not set.
    pub fn implicit<T: Default + PartialEq>(
        &mut self,
        name: Name,
        codec: impl Codec<T>,
        value: &T,
    ) -> Result<(), S::Error> {
        self.write(name, *value == T::default(), &Encoded(codec, value))
    }

    pub fn optional<T>(&mut self, name: Name, codec: impl Codec<T>, value: &Option<T>) -> Result<(), S::Error> {
        value.as_ref().map_or(Ok(()), |value| self.present(name, codec, value))
    }

    pub fn list<T>(&mut self, name: Name, codec: impl Codec<T>, values: &[T]) -> Result<(), S::Error> {
        self.write(name, values.is_empty(), &EncodedList(codec, values))
    }

    pub fn map<'a, K: Serialize + Ord + 'a, T: 'a>(
        &mut self,
        name: Name,
        codec: impl Codec<T>,
        map: impl IntoIterator<Item = (&'a K, &'a T)> + Copy,
    ) -> Result<(), S::Error> {
        self.write(name, map.into_iter().next().is_none(), &EncodedMap(codec, map))
    }

    fn write(&mut self, name: Name, is_default: bool, value: &impl Serialize) -> Result<(), S::Error> {
        if is_default && !is_stored_form() {
            return Ok(());
        }
        self.count += 1;
        self.out.as_mut().map_or(Ok(()), |out| out.serialize_field(name, value))
    }
}

struct Encoded<'a, C, T>(C, &'a T);

impl<C: Codec<T>, T> Serialize for Encoded<'_, C, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.write(self.1, serializer)
    }
}

struct EncodedList<'a, C, T>(C, &'a [T]);

impl<C: Codec<T>, T> Serialize for EncodedList<'_, C, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.1.iter().map(|value| Encoded(self.0, value)))
    }
}

struct EncodedMap<C, M>(C, M);

impl<'a, C, M, K, T> Serialize for EncodedMap<C, M>
where
    C: Codec<T>,
    M: IntoIterator<Item = (&'a K, &'a T)> + Copy,
    K: Serialize + Ord + 'a,
    T: 'a,
{
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // With sorted keys, equal messages have the same JSON.
        let mut entries: Vec<_> = self.1.into_iter().collect();
        entries.sort_unstable_by_key(|(key, _)| *key);
        serializer.collect_map(entries.into_iter().map(|(key, value)| (key, Encoded(self.0, value))))
    }
}
