//! Transcodes the protobuf wire format to JSON.
//!
//! Fields and map keys are sorted, so equal messages always produce identical output.
//!
//! On the wire, fields can appear in any order and any number of times. The writer therefore first scans a message's
//! records onto a stack, and then writes them grouped by field.

use std::{borrow::Cow, ops::Range};

use bytes::Buf as _;
use prost::encoding::{DecodeContext, WireType, skip_field};

use crate::{
    scalar::{self, put_json},
    schema::{Cardinality, Field, FieldKind, JsonForm, MAX_DEPTH, Message, Schema},
    well_known::{self, SecondsAndNanos},
    wire::{take_key, take_varint},
};

/// Options for producing human-readable JSON. The defaults produce the canonical form that clients expect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// Whether to include fields with implicit presence even if they have their default value.
    pub emit_defaults: bool,
    /// Whether to skip well-known type values that cannot be represented in JSON, such as out-of-range timestamps,
    /// instead of returning an error.
    pub omit_invalid: bool,
}

/// A single wire value, stored in either `bits` or `bytes`. The default record is the zero value for every type.
#[derive(Clone, Copy, Default)]
struct WireRecord<'a> {
    /// Index of the field within its message.
    field: usize,
    bits: u64,
    bytes: &'a [u8],
}

/// A range of records on the writer's stack.
type RecordRange = Range<usize>;

struct JsonWriter<'a> {
    schema: &'a Schema,
    stack: Vec<WireRecord<'a>>,
    out: &'a mut Vec<u8>,
    depth: usize,
    options: WriteOptions,
    /// Values that were skipped, each formatted as `path: reason`.
    omitted: Vec<String>,
}

/// Appends a message to `out` as JSON. If `only` is set, just the field at that index is written.
///
/// Returns the values that were skipped because of [`WriteOptions::omit_invalid`].
pub(crate) fn write(
    schema: &Schema,
    message: &Message,
    only: Option<usize>,
    bytes: &[u8],
    options: WriteOptions,
    out: &mut Vec<u8>,
) -> Result<Vec<String>, String> {
    let mut writer = JsonWriter { schema, stack: Vec::with_capacity(32), out, depth: 0, options, omitted: Vec::new() };
    writer.stack.push(WireRecord { bytes, ..WireRecord::default() });
    match only {
        None => writer.message(message, 0..1)?,
        Some(field) => {
            let records = writer.scan(message, 0..1)?;
            writer.field(&message.fields[field], writer.of(field, &records))?;
        }
    }
    Ok(writer.omitted.iter().map(|note| note.trim_start_matches('.').to_owned()).collect())
}

impl<'a> JsonWriter<'a> {
    /// Pushes a message's records onto the stack, sorted by field. Multiple `parts` are merged into one message.
    fn scan(&mut self, message: &Message, parts: RecordRange) -> Result<RecordRange, String> {
        let start = self.stack.len();
        for part in parts {
            self.push(message, self.stack[part].bytes)
                .ok_or_else(|| format!("failed to decode `{}`: invalid protobuf data", message.name))?;
        }
        if message.has_oneofs {
            self.drop_replaced(message, start);
        }
        let records = &mut self.stack[start..];
        if !records.is_sorted_by_key(|record| record.field) {
            // The sort must be stable to preserve list order and last-value-wins semantics.
            records.sort_by_key(|record| record.field);
        }
        Ok(start..self.stack.len())
    }

    fn push(&mut self, message: &Message, mut rest: &'a [u8]) -> Option<()> {
        while !rest.is_empty() {
            let (number, wire_type) = take_key(&mut rest)?;
            let record = take(number, wire_type, &mut rest)?;
            let Some(field) = message.find_by_number(number) else { continue };
            let Field { wire_type: expected, cardinality, .. } = message.fields[field];
            if wire_type == expected {
                self.stack.push(WireRecord { field, ..record });
            } else if cardinality == Cardinality::List && wire_type == WireType::LengthDelimited {
                // Parsers must accept the packed encoding for repeated scalars, however the field was declared.
                let mut packed = record.bytes;
                while !packed.is_empty() {
                    self.stack.push(WireRecord { field, ..take(number, expected, &mut packed)? });
                }
            }
        }
        Some(())
    }

    /// Discards `oneof` records that are superseded by a later record for a different field in the same `oneof`.
    fn drop_replaced(&mut self, message: &Message, start: usize) {
        // Walk backwards, so that the first record seen for a `oneof` determines the winning field. Once a different
        // field appears, all earlier records are dropped, including those of the winner, because that field cleared
        // them.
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

    /// Returns the subrange of `records` that belongs to `field`.
    fn of(&self, field: usize, records: &RecordRange) -> RecordRange {
        let before = |field| records.start + self.stack[records.clone()].partition_point(|record| record.field < field);
        before(field)..before(field + 1)
    }

    /// Returns the effective record for a singular field: the last one, or the default if there are none.
    fn last(&self, records: RecordRange) -> WireRecord<'a> {
        self.stack[records].last().copied().unwrap_or_default()
    }

    fn message(&mut self, message: &Message, parts: RecordRange) -> Result<(), String> {
        if self.depth > MAX_DEPTH {
            return Err(format!("message nesting exceeds the limit of {MAX_DEPTH} levels"));
        }
        self.depth += 1;
        let records = self.scan(message, parts)?;
        match message.form {
            JsonForm::Object => {
                self.out.push(b'{');
                self.members(message, records.clone())?;
            }
            JsonForm::Unwrapped => self.field(&message.fields[0], records.clone())?,
            JsonForm::Any => self.any(&records)?,
            JsonForm::Value => {
                let WireRecord { field, bits, .. } = self.last(records.clone());
                if records.is_empty()
                    || message.fields[field].kind == FieldKind::Double && !f64::from_bits(bits).is_finite()
                {
                    return Err("invalid `google.protobuf.Value`: kind is unset or number is not finite".to_owned());
                }
                self.value(&message.fields[field], records.clone())?;
            }
            JsonForm::Timestamp | JsonForm::Duration => {
                let seconds = self.last(self.of(0, &records)).bits.cast_signed();
                let nanos = self.last(self.of(1, &records)).bits as i32;
                let write = if message.form == JsonForm::Duration {
                    well_known::write_duration
                } else {
                    well_known::write_timestamp
                };
                let invalid =
                    || format!("`{}` value is out of range (seconds: {seconds}, nanos: {nanos})", message.name);
                put_json(&write(SecondsAndNanos { seconds, nanos }).ok_or_else(invalid)?, self.out);
            }
            JsonForm::FieldMask => {
                let paths = self.stack[records.clone()].iter().map(|record| {
                    let path = scalar::text(record.bytes)?;
                    well_known::write_path(path)
                        .ok_or_else(|| format!("field mask path `{path:.80}` cannot be represented in JSON"))
                });
                put_json(&paths.collect::<Result<Vec<_>, _>>()?.join(","), self.out);
            }
        }
        self.stack.truncate(records.start);
        self.depth -= 1;
        Ok(())
    }

    /// Writes the populated fields of a message, followed by the closing brace.
    fn members(&mut self, message: &Message, records: RecordRange) -> Result<(), String> {
        let mut next_field = 0;
        let mut first = records.start;
        for at in records.clone() {
            let last = self.stack[at];
            // Advance to the last record of this field, so that all of its records are written together.
            if at + 1 < records.end && self.stack[at + 1].field == last.field {
                continue;
            }
            let field = &message.fields[last.field];
            if self.options.emit_defaults {
                self.defaults(&message.fields[next_field..last.field])?;
            }
            let is_default =
                field.cardinality == Cardinality::Implicit && matches!(last, WireRecord { bits: 0, bytes: [], .. });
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

    /// Writes default values for fields that are absent from the encoded message.
    fn defaults(&mut self, fields: &[Field]) -> Result<(), String> {
        fields
            .iter()
            .filter(|field| field.cardinality != Cardinality::Optional)
            .try_for_each(|field| self.member(field, 0..0))
    }

    #[inline(always)]
    fn member(&mut self, field: &Field, records: RecordRange) -> Result<(), String> {
        if field.is_scalar() {
            let WireRecord { bits, bytes, .. } = self.last(records);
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

    /// Writes an object member or array element, followed by a comma.
    ///
    /// `step` returns the item's path segment, which is used to report skipped values.
    fn item(
        &mut self,
        kind: &FieldKind,
        step: impl Fn() -> String,
        write: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let start = self.out.len();
        let depth = self.depth;
        let known = self.omitted.len();
        let is_well_known =
            |schema: &Schema| matches!(kind, FieldKind::Message(id) if schema.get(*id).form != JsonForm::Object);
        match write(self) {
            Ok(()) => self.out.push(b','),
            Err(problem) if self.options.omit_invalid && is_well_known(self.schema) => {
                // Undo the partial write. A failed call to `message` returns without restoring the depth.
                self.out.truncate(start);
                self.depth = depth;
                self.omitted.truncate(known);
                self.omitted.push(format!(": {problem}"));
            }
            Err(problem) => return Err(problem),
        }
        // Paths are built from the inside out as the recursion unwinds, so nothing is formatted in the common case.
        for note in &mut self.omitted[known..] {
            note.insert_str(0, &step());
        }
        Ok(())
    }

    fn field(&mut self, field: &Field, records: RecordRange) -> Result<(), String> {
        match field.cardinality {
            Cardinality::Implicit | Cardinality::Optional => self.value(field, records),
            Cardinality::Map(entry) => self.map(self.schema.get(entry), records),
            Cardinality::List => {
                self.out.push(b'[');
                for (index, record) in records.enumerate() {
                    self.item(&field.kind, || format!("[{index}]"), |writer| writer.value(field, record..record + 1))?;
                }
                self.close(b']');
                Ok(())
            }
        }
    }

    fn value(&mut self, field: &Field, records: RecordRange) -> Result<(), String> {
        match &field.kind {
            FieldKind::Message(id) | FieldKind::Group(id) => self.message(self.schema.get(*id), records),
            kind => {
                let WireRecord { bits, bytes, .. } = self.last(records);
                scalar::write(kind, bits, bytes, self.out)
            }
        }
    }

    fn map(&mut self, entry: &Message, records: RecordRange) -> Result<(), String> {
        let kind = &entry.fields[0].kind;
        let mut entries = Vec::with_capacity(records.len());
        // The last entry for a key wins. Iterate in reverse so that it is the one that `dedup_by_key` retains.
        for record in records.rev() {
            let fields = self.scan(entry, record..record + 1)?;
            let WireRecord { bits, bytes, .. } = self.last(self.of(0, &fields));
            let number = if let FieldKind::Integer(integer) = kind { integer.value(bits) } else { (bits != 0).into() };
            entries.push(((number, bytes), self.of(1, &fields)));
        }
        entries.sort_by_key(|(key, _)| *key);
        entries.dedup_by_key(|(key, _)| *key);
        self.out.push(b'{');
        for ((number, bytes), value) in entries {
            let key: Cow<'_, str> = match kind {
                FieldKind::String => scalar::text(bytes)?.into(),
                FieldKind::Bool => (number != 0).to_string().into(),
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

    fn any(&mut self, records: &RecordRange) -> Result<(), String> {
        let url = scalar::text(self.last(self.of(0, records)).bytes)?;
        let value = self.last(self.of(1, records));
        self.out.push(b'{');
        if !url.is_empty() || !value.bytes.is_empty() {
            let message = self.schema.resolve_type_url(url)?;
            let part = self.stack.len()..self.stack.len() + 1;
            self.stack.push(value);
            self.out.extend_from_slice(br#""@type":"#);
            put_json(url, self.out);
            self.out.push(b',');
            if message.form == JsonForm::Object {
                return self.scan(message, part).and_then(|records| self.members(message, records));
            }
            self.out.extend_from_slice(br#""value":"#);
            self.message(message, part)?;
        }
        self.close(b'}');
        Ok(())
    }

    /// Writes a closing bracket, replacing the trailing comma if there is one.
    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }
}

/// Returns the payload of every occurrence of `field`, or `None` if `message` is malformed.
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

/// Consumes the value that follows a tag.
#[inline(always)]
fn take<'a>(number: u32, wire_type: WireType, rest: &mut &'a [u8]) -> Option<WireRecord<'a>> {
    let mut record = WireRecord::default();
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
            // Exclude the end-group tag, which `skip_field` has also consumed.
            record.bytes = &group[..group.len() - rest.len() - prost::encoding::key_len(number)];
        }
    }
    Some(record)
}
