//! Compiles descriptors into lookup tables, so that transcoding does not have to resolve types by name.

use std::collections::HashMap;

use prost::encoding::WireType;
use prost_reflect::{DescriptorPool, EnumDescriptor, Kind as DescriptorKind, MessageDescriptor};

/// Maximum message nesting depth. This matches the limit used by protobuf decoders.
pub(crate) const MAX_DEPTH: usize = 100;

/// Index of a message type in a [`Schema`].
pub(crate) type MessageId = usize;

/// All message types known to an application.
#[derive(Debug, Default)]
pub(crate) struct Schema {
    messages: Vec<Message>,
    /// Message types by fully qualified name, used to resolve `Any`. If a name is defined twice, the first one wins.
    named: HashMap<String, MessageId>,
}

#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) name: String,
    pub(crate) form: JsonForm,
    /// Fields and extensions, sorted by field number.
    pub(crate) fields: Vec<Field>,
    pub(crate) has_oneofs: bool,
    /// Maps both `.proto` names and JSON names to indices into `fields`.
    names: HashMap<String, usize, foldhash::fast::FixedState>,
}

/// The JSON representation of a message. Well-known types have special forms; all others are objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JsonForm {
    Object,
    /// Represented by the value of its only field. Used for wrapper types, `Struct` and `ListValue`.
    Unwrapped,
    Value,
    Any,
    Timestamp,
    Duration,
    FieldMask,
}

#[derive(Debug, Clone)]
pub(crate) struct Field {
    /// The field name as declared in the `.proto` file.
    pub(crate) name: String,
    pub(crate) json_name: String,
    /// The preformatted object key: the quoted JSON name followed by a colon.
    pub(crate) key: String,
    pub(crate) number: u32,
    pub(crate) kind: FieldKind,
    pub(crate) wire_type: WireType,
    pub(crate) cardinality: Cardinality,
    /// Index of the containing `oneof`, if it has more than one field.
    pub(crate) oneof: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cardinality {
    /// A singular field with implicit presence, meaning that the default value is treated as unset.
    Implicit,
    Optional,
    List,
    /// A map field, encoded as a list of key-value entries of the given message type.
    Map(MessageId),
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum FieldKind {
    Double,
    Float,
    Integer(Integer),
    Bool,
    String,
    Bytes,
    Enum(EnumDescriptor),
    /// `google.protobuf.NullValue`.
    Null,
    Message(MessageId),
    Group(MessageId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Integer {
    pub(crate) bits: u32,
    pub(crate) signed: bool,
    pub(crate) encoding: IntegerEncoding,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IntegerEncoding {
    Varint,
    ZigZag,
    Fixed,
}

impl Schema {
    /// Adds all message types in `pool` and returns their IDs, keyed by name.
    pub(crate) fn add(&mut self, pool: &DescriptorPool) -> HashMap<String, MessageId> {
        let names = pool.all_messages().map(|message| message.full_name().to_owned());
        let ids: HashMap<_, _> = names.zip(self.messages.len()..).collect();
        for message in pool.all_messages() {
            self.named.entry(message.full_name().to_owned()).or_insert(self.messages.len());
            self.messages.push(Message::of(&message, &ids));
        }
        ids
    }

    pub(crate) fn get(&self, id: MessageId) -> &Message {
        &self.messages[id]
    }

    /// Returns the type of a singular message field, or `None` for any other kind of field.
    pub(crate) fn single(&self, field: &Field) -> Option<&Message> {
        match (&field.kind, field.cardinality) {
            (FieldKind::Message(id) | FieldKind::Group(id), Cardinality::Optional) => Some(self.get(*id)),
            _ => None,
        }
    }

    /// Resolves the type URL of an `Any`. The type name is the part after the last slash, if there is one.
    pub(crate) fn resolve_type_url(&self, url: &str) -> Result<&Message, String> {
        let id = url.rsplit('/').next().and_then(|name| self.named.get(name));
        id.map(|id| self.get(*id)).ok_or_else(|| format!("unknown message type `{url:.200}`"))
    }

    /// Resolves a dotted path such as `book.author.name` to the sequence of fields along it.
    pub(crate) fn path(&self, from: MessageId, path: &str) -> Option<Vec<&Field>> {
        let mut next = Some(from);
        let step = |(depth, name)| {
            let message = self.get(next.filter(|_| depth < MAX_DEPTH)?);
            let field = &message.fields[message.find(name)?];
            next = if let (FieldKind::Message(id), Cardinality::Optional) = (&field.kind, field.cardinality) {
                Some(*id)
            } else {
                None
            };
            Some(field)
        };
        path.split('.').enumerate().map(step).collect()
    }
}

impl Message {
    fn of(message: &MessageDescriptor, ids: &HashMap<String, MessageId>) -> Self {
        let own = message.fields().map(|field| {
            let kind = FieldKind::of(field.kind(), field.is_group(), ids);
            let cardinality = match kind {
                FieldKind::Message(entry) if field.is_map() => Cardinality::Map(entry),
                _ if field.is_list() => Cardinality::List,
                _ if field.supports_presence() => Cardinality::Optional,
                _ => Cardinality::Implicit,
            };
            // A `oneof` with a single field, such as the one synthesized for a proto3 `optional`, can never have a
            // conflict.
            let shared = field.containing_oneof().filter(|oneof| oneof.fields().len() > 1);
            let oneof = shared.and_then(|shared| message.oneofs().position(|oneof| oneof == shared));
            Field { oneof, ..Field::new(field.name(), field.json_name(), field.number(), kind, cardinality) }
        });
        let extensions = message.extensions().map(|field| {
            let cardinality = if field.is_list() { Cardinality::List } else { Cardinality::Optional };
            Field::new(
                field.full_name(),
                field.json_name(),
                field.number(),
                FieldKind::of(field.kind(), field.is_group(), ids),
                cardinality,
            )
        });
        let mut fields: Vec<Field> = own.chain(extensions).collect();
        fields.sort_by_key(|field| field.number);
        let indexed = || fields.iter().zip(0..);
        let names = indexed().filter_map(|(field, at)| Some((message.get_field(field.number)?.name().to_owned(), at)));
        // JSON names are inserted last, so they take precedence if one matches the `.proto` name of another field.
        let names = names.chain(indexed().map(|(field, at)| (field.json_name.clone(), at))).collect();
        // Check the field count as well as the name, because the fields of well-known types are accessed by index.
        let form = match (message.full_name().strip_prefix("google.protobuf.").unwrap_or_default(), fields.len()) {
            ("Any", 2) => JsonForm::Any,
            ("Value", 6) => JsonForm::Value,
            ("Timestamp", 2) => JsonForm::Timestamp,
            ("Duration", 2) => JsonForm::Duration,
            ("FieldMask", 1) => JsonForm::FieldMask,
            (name, 1) if name == "Struct" || name.ends_with("Value") => JsonForm::Unwrapped,
            _ => JsonForm::Object,
        };
        let has_oneofs = fields.iter().any(|field| field.oneof.is_some());
        Self { name: message.full_name().to_owned(), form, fields, has_oneofs, names }
    }

    /// Returns the index of the field with the given number.
    #[inline]
    pub(crate) fn find_by_number(&self, number: u32) -> Option<usize> {
        // Most messages number their fields consecutively from 1, so try that before searching.
        let guess = (number as usize).wrapping_sub(1);
        if self.fields.get(guess).is_some_and(|field| field.number == number) {
            return Some(guess);
        }
        self.fields.binary_search_by_key(&number, |field| field.number).ok()
    }

    /// Returns the index of the field with the given `.proto` name or JSON name.
    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        self.names.get(name).copied()
    }
}

impl Field {
    fn new(name: &str, json_name: &str, number: u32, kind: FieldKind, cardinality: Cardinality) -> Self {
        let key = format!("{}:", serde_json::Value::from(json_name));
        let wire_type = kind.wire_type();
        Self {
            name: name.to_owned(),
            json_name: json_name.to_owned(),
            key,
            number,
            kind,
            wire_type,
            cardinality,
            oneof: None,
        }
    }

    /// Returns `true` for singular non-message fields, which are the common case and have a fast path.
    #[inline]
    pub(crate) fn is_scalar(&self) -> bool {
        matches!(self.cardinality, Cardinality::Implicit | Cardinality::Optional)
            && !matches!(self.kind, FieldKind::Message(_) | FieldKind::Group(_))
    }
}

impl FieldKind {
    fn of(kind: DescriptorKind, is_group: bool, ids: &HashMap<String, MessageId>) -> Self {
        let integer = |bits, signed, encoding| Self::Integer(Integer { bits, signed, encoding });
        match kind {
            DescriptorKind::Double => Self::Double,
            DescriptorKind::Float => Self::Float,
            DescriptorKind::Int32 => integer(32, true, IntegerEncoding::Varint),
            DescriptorKind::Int64 => integer(64, true, IntegerEncoding::Varint),
            DescriptorKind::Uint32 => integer(32, false, IntegerEncoding::Varint),
            DescriptorKind::Uint64 => integer(64, false, IntegerEncoding::Varint),
            DescriptorKind::Sint32 => integer(32, true, IntegerEncoding::ZigZag),
            DescriptorKind::Sint64 => integer(64, true, IntegerEncoding::ZigZag),
            DescriptorKind::Fixed32 => integer(32, false, IntegerEncoding::Fixed),
            DescriptorKind::Fixed64 => integer(64, false, IntegerEncoding::Fixed),
            DescriptorKind::Sfixed32 => integer(32, true, IntegerEncoding::Fixed),
            DescriptorKind::Sfixed64 => integer(64, true, IntegerEncoding::Fixed),
            DescriptorKind::Bool => Self::Bool,
            DescriptorKind::String => Self::String,
            DescriptorKind::Bytes => Self::Bytes,
            DescriptorKind::Enum(values) if values.full_name() == "google.protobuf.NullValue" => Self::Null,
            DescriptorKind::Enum(values) => Self::Enum(values),
            DescriptorKind::Message(message) if is_group => Self::Group(ids[message.full_name()]),
            DescriptorKind::Message(message) => Self::Message(ids[message.full_name()]),
        }
    }

    fn wire_type(&self) -> WireType {
        match self {
            Self::Double | Self::Integer(Integer { bits: 64, encoding: IntegerEncoding::Fixed, .. }) => {
                WireType::SixtyFourBit
            }
            Self::Float | Self::Integer(Integer { encoding: IntegerEncoding::Fixed, .. }) => WireType::ThirtyTwoBit,
            Self::Integer(_) | Self::Bool | Self::Enum(_) | Self::Null => WireType::Varint,
            Self::String | Self::Bytes | Self::Message(_) => WireType::LengthDelimited,
            Self::Group(_) => WireType::StartGroup,
        }
    }
}
