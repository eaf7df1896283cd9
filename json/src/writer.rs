//! Turns protobuf's wire format into JSON. Fields and the keys of maps are sorted, so equal messages give equal texts.
//!
//! The wire format allows any order and any repetition of fields. So the writer first lists a message's records on a stack,
//! and then writes all records of each field together.

use std::{borrow::Cow, ops::Range};

use bytes::Buf as _;
use prost::encoding::{DecodeContext, WireType, skip_field};

use crate::{
    scalar::{self, put_json},
    schema::{Field, Form, Kind, MAX_DEPTH, Message, Schema, Shape},
    well_known::{self, Time},
    wire::{take_key, take_varint},
};

/// The choices of a person who reads a message. The default is what programs expect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// Whether a field without presence is written although it has its default value.
    pub emit_defaults: bool,
    /// Whether a well-known type without a JSON form is left out, such as a time that no calendar has. It is an error otherwise.
    pub omit_invalid: bool,
}

/// A value on the wire: a number or bytes. The default is that of each type.
#[derive(Clone, Copy, Default)]
struct Record<'a> {
    /// The index of the field in its message.
    field: usize,
    bits: u64,
    bytes: &'a [u8],
}

/// Some records on the stack.
type Records = Range<usize>;

struct Writer<'a> {
    schema: &'a Schema,
    stack: Vec<Record<'a>>,
    out: &'a mut Vec<u8>,
    depth: usize,
    options: WriteOptions,
    /// The path of each value that was left out, with the reason.
    omitted: Vec<String>,
}

/// Appends the JSON of a message, or `only` that of one field. Returns what `options` had it leave out.
pub(crate) fn write(
    schema: &Schema,
    message: &Message,
    only: Option<usize>,
    bytes: &[u8],
    options: WriteOptions,
    out: &mut Vec<u8>,
) -> Result<Vec<String>, String> {
    let mut writer = Writer { schema, stack: Vec::with_capacity(32), out, depth: 0, options, omitted: Vec::new() };
    writer.stack.push(Record { bytes, ..Record::default() });
    match only {
        None => writer.message(message, 0..1)?,
        Some(field) => {
            let records = writer.scan(message, 0..1)?;
            writer.field(&message.fields[field], writer.of(field, &records))?;
        }
    }
    Ok(writer.omitted.iter().map(|note| note.trim_start_matches('.').to_owned()).collect())
}

impl<'a> Writer<'a> {
    /// Lists the records of a message by field. A message that comes in several `parts` is merged.
    fn scan(&mut self, message: &Message, parts: Records) -> Result<Records, String> {
        let start = self.stack.len();
        for part in parts {
            self.push(message, self.stack[part].bytes).ok_or_else(|| format!("the bytes are no `{}`", message.name))?;
        }
        if message.has_oneofs {
            self.drop_replaced(message, start);
        }
        let records = &mut self.stack[start..];
        if !records.is_sorted_by_key(|record| record.field) {
            records.sort_by_key(|record| record.field);
        }
        Ok(start..self.stack.len())
    }

    fn push(&mut self, message: &Message, mut rest: &'a [u8]) -> Option<()> {
        while !rest.is_empty() {
            let (number, wire_type) = take_key(&mut rest)?;
            let record = take(number, wire_type, &mut rest)?;
            let Some(field) = message.numbered(number) else { continue };
            let Field { wire_type: expected, shape, .. } = message.fields[field];
            if wire_type == expected {
                self.stack.push(Record { field, ..record });
            } else if shape == Shape::List && wire_type == WireType::LengthDelimited {
                let mut packed = record.bytes;
                while !packed.is_empty() {
                    self.stack.push(Record { field, ..take(number, expected, &mut packed)? });
                }
            }
        }
        Some(())
    }

    /// Removes each record of a `oneof` that a record of another of its fields follows.
    fn drop_replaced(&mut self, message: &Message, start: usize) {
        let mut winners = std::collections::BTreeMap::new();
        let mut records = self.stack.split_off(start);
        records.reverse();
        records.retain(|record| {
            let Some(oneof) = message.fields[record.field].oneof else { return true };
            let winner = winners.entry(oneof).or_insert(Some(record.field));
            winner.take_if(|field| *field != record.field);
            winner.is_some()
        });
        self.stack.extend(records.into_iter().rev());
    }

    /// Returns the records of one field.
    fn of(&self, field: usize, records: &Records) -> Records {
        let before = |field| records.start + self.stack[records.clone()].partition_point(|record| record.field < field);
        before(field)..before(field + 1)
    }

    /// Returns the record that counts for a single value.
    fn last(&self, records: Records) -> Record<'a> {
        self.stack[records].last().copied().unwrap_or_default()
    }

    fn message(&mut self, message: &Message, parts: Records) -> Result<(), String> {
        if self.depth > MAX_DEPTH {
            return Err(format!("messages are nested more than {MAX_DEPTH} deep"));
        }
        self.depth += 1;
        let records = self.scan(message, parts)?;
        match message.form {
            Form::Object => {
                self.out.push(b'{');
                self.members(message, records.clone())?;
            }
            Form::Unwrapped => self.field(&message.fields[0], records.clone())?,
            Form::Any => self.any(&records)?,
            Form::Value => {
                let Record { field, bits, .. } = self.last(records.clone());
                if records.is_empty() || message.fields[field].kind == Kind::Double && !f64::from_bits(bits).is_finite()
                {
                    return Err("a `google.protobuf.Value` has no kind, or a number that is not finite".to_owned());
                }
                self.value(&message.fields[field], records.clone())?;
            }
            Form::Timestamp | Form::Duration => {
                let seconds = self.last(self.of(0, &records)).bits.cast_signed();
                let nanos = self.last(self.of(1, &records)).bits as i32;
                let write = if message.form == Form::Duration {
                    well_known::write_duration
                } else {
                    well_known::write_timestamp
                };
                let invalid = || format!("{seconds} s and {nanos} ns are no valid `{}`", message.name);
                put_json(&write(Time { seconds, nanos }).ok_or_else(invalid)?, self.out);
            }
            Form::FieldMask => {
                let paths = self.stack[records.clone()].iter().map(|record| {
                    let path = scalar::text(record.bytes)?;
                    well_known::write_path(path)
                        .ok_or_else(|| format!("the path `{path:.80}` of a field mask has no JSON name"))
                });
                put_json(&paths.collect::<Result<Vec<_>, _>>()?.join(","), self.out);
            }
        }
        self.stack.truncate(records.start);
        self.depth -= 1;
        Ok(())
    }

    /// Writes the fields that are set, and closes the object.
    fn members(&mut self, message: &Message, records: Records) -> Result<(), String> {
        let mut next_field = 0;
        let mut first = records.start;
        for at in records.clone() {
            let last = self.stack[at];
            if at + 1 < records.end && self.stack[at + 1].field == last.field {
                continue;
            }
            let field = &message.fields[last.field];
            if self.options.emit_defaults {
                self.defaults(&message.fields[next_field..last.field])?;
            }
            let is_default = field.shape == Shape::Implicit && matches!(last, Record { bits: 0, bytes: [], .. });
            if !is_default || self.options.emit_defaults {
                self.member(field, first..at + 1)?;
            }
            next_field = last.field + 1;
            first = at + 1;
        }
        if self.options.emit_defaults {
            self.defaults(&message.fields[next_field..])?;
        }
        self.close(b'}');
        Ok(())
    }

    /// Writes fields that are not on the wire.
    fn defaults(&mut self, fields: &[Field]) -> Result<(), String> {
        fields.iter().filter(|field| field.shape != Shape::Optional).try_for_each(|field| self.member(field, 0..0))
    }

    #[inline(always)]
    fn member(&mut self, field: &Field, records: Records) -> Result<(), String> {
        if field.is_scalar() {
            let Record { bits, bytes, .. } = self.last(records);
            self.out.extend_from_slice(field.key.as_bytes());
            scalar::write(&field.kind, bits, bytes, self.out)?;
            self.out.push(b',');
            return Ok(());
        }
        let write = |writer: &mut Self| {
            writer.out.extend_from_slice(field.key.as_bytes());
            writer.field(field, records)
        };
        self.item(&field.kind, || format!(".{}", field.json_name), write)
    }

    /// Writes a member of an object or an element of a list, and a comma. `step` names it in the path of what is left out.
    fn item(
        &mut self,
        kind: &Kind,
        step: impl Fn() -> String,
        write: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let start = self.out.len();
        let depth = self.depth;
        let known = self.omitted.len();
        let is_well_known = |schema: &Schema| matches!(kind, Kind::Message(id) if schema.get(*id).form != Form::Object);
        match write(self) {
            Ok(()) => self.out.push(b','),
            Err(problem) if self.options.omit_invalid && is_well_known(self.schema) => {
                self.out.truncate(start);
                self.depth = depth;
                self.omitted.truncate(known);
                self.omitted.push(format!(": {problem}"));
            }
            Err(problem) => return Err(problem),
        }
        for note in &mut self.omitted[known..] {
            note.insert_str(0, &step());
        }
        Ok(())
    }

    fn field(&mut self, field: &Field, records: Records) -> Result<(), String> {
        match field.shape {
            Shape::Implicit | Shape::Optional => self.value(field, records),
            Shape::Map(entry) => self.map(self.schema.get(entry), records),
            Shape::List => {
                self.out.push(b'[');
                for (index, record) in records.enumerate() {
                    self.item(&field.kind, || format!("[{index}]"), |writer| writer.value(field, record..record + 1))?;
                }
                self.close(b']');
                Ok(())
            }
        }
    }

    fn value(&mut self, field: &Field, records: Records) -> Result<(), String> {
        match &field.kind {
            Kind::Message(id) | Kind::Group(id) => self.message(self.schema.get(*id), records),
            kind => {
                let Record { bits, bytes, .. } = self.last(records);
                scalar::write(kind, bits, bytes, self.out)
            }
        }
    }

    fn map(&mut self, entry: &Message, records: Records) -> Result<(), String> {
        let kind = &entry.fields[0].kind;
        let mut entries = Vec::with_capacity(records.len());
        // The last entry of a key counts.
        for record in records.rev() {
            let fields = self.scan(entry, record..record + 1)?;
            let Record { bits, bytes, .. } = self.last(self.of(0, &fields));
            let number = if let Kind::Integer(integer) = kind { integer.value(bits) } else { (bits != 0).into() };
            entries.push(((number, bytes), self.of(1, &fields)));
        }
        entries.sort_by_key(|(key, _)| *key);
        entries.dedup_by_key(|(key, _)| *key);
        self.out.push(b'{');
        for ((number, bytes), value) in entries {
            let key: Cow<'_, str> = match kind {
                Kind::String => scalar::text(bytes)?.into(),
                Kind::Bool => (number != 0).to_string().into(),
                _ => number.to_string().into(),
            };
            let write = |writer: &mut Self| {
                put_json(&key, writer.out);
                writer.out.push(b':');
                writer.value(&entry.fields[1], value)
            };
            self.item(&entry.fields[1].kind, || format!("[{key:?}]"), write)?;
        }
        self.close(b'}');
        Ok(())
    }

    fn any(&mut self, records: &Records) -> Result<(), String> {
        let url = scalar::text(self.last(self.of(0, records)).bytes)?;
        let value = self.last(self.of(1, records));
        self.out.push(b'{');
        if !url.is_empty() || !value.bytes.is_empty() {
            let message = self.schema.of_url(url)?;
            let part = self.stack.len()..self.stack.len() + 1;
            self.stack.push(value);
            self.out.extend_from_slice(br#""@type":"#);
            put_json(url, self.out);
            self.out.push(b',');
            if message.form == Form::Object {
                return self.scan(message, part).and_then(|records| self.members(message, records));
            }
            self.out.extend_from_slice(br#""value":"#);
            self.message(message, part)?;
        }
        self.close(b'}');
        Ok(())
    }

    /// Puts a bracket in the place of the last comma.
    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }
}

/// Returns the bytes of each record of one field. `None` if the bytes are no message.
pub(crate) fn occurrences(mut message: &[u8], field: u32) -> Option<Vec<&[u8]>> {
    let mut found = Vec::new();
    while !message.is_empty() {
        let (number, wire_type) = take_key(&mut message)?;
        let record = take(number, wire_type, &mut message)?;
        if number == field {
            found.push(record.bytes);
        }
    }
    Some(found)
}

/// Takes the value of a record whose key was read.
#[inline(always)]
fn take<'a>(number: u32, wire_type: WireType, rest: &mut &'a [u8]) -> Option<Record<'a>> {
    let mut record = Record::default();
    match wire_type {
        WireType::Varint => record.bits = take_varint(rest)?,
        WireType::SixtyFourBit => record.bits = rest.try_get_u64_le().ok()?,
        WireType::ThirtyTwoBit => record.bits = rest.try_get_u32_le().ok()?.into(),
        WireType::LengthDelimited => {
            let length = usize::try_from(take_varint(rest)?).ok()?;
            record.bytes = rest.split_off(..length)?;
        }
        WireType::StartGroup | WireType::EndGroup => {
            let group = *rest;
            skip_field(wire_type, number, rest, DecodeContext::default()).ok()?;
            record.bytes = &group[..group.len() - rest.len() - prost::encoding::key_len(number)];
        }
    }
    Some(record)
}
