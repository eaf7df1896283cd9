//! Compiles descriptors into tables, so that a translation looks up no names of types.

use std::collections::HashMap;

use prost::encoding::WireType;
use prost_reflect::{DescriptorPool, EnumDescriptor, Kind as DescriptorKind, MessageDescriptor};

/// The most messages within one another. Decoders of protobuf have the same limit.
pub(crate) const MAX_DEPTH: usize = 100;

/// The index of a message in its schema.
pub(crate) type MessageId = usize;

/// The messages of a program.
#[derive(Debug, Default)]
pub(crate) struct Schema {
    messages: Vec<Message>,
    /// The message of each full name, for `Any`. The first definition wins.
    named: HashMap<String, MessageId>,
}

#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) name: String,
    pub(crate) form: Form,
    /// The fields and extensions, in the order of their numbers.
    pub(crate) fields: Vec<Field>,
    pub(crate) has_oneofs: bool,
    /// The index of each field, by its name and by its JSON name.
    names: HashMap<String, usize, foldhash::fast::FixedState>,
}

/// The JSON of a message: an object, or the special form of a well-known type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Object,
    /// The JSON of its only field: wrappers, `Struct` and `ListValue`.
    Unwrapped,
    Value,
    Any,
    Timestamp,
    Duration,
    FieldMask,
}

#[derive(Debug, Clone)]
pub(crate) struct Field {
    /// The name in the `.proto` file.
    pub(crate) name: String,
    pub(crate) json_name: String,
    /// The JSON name in quotes, with a colon.
    pub(crate) key: String,
    pub(crate) number: u32,
    pub(crate) kind: Kind,
    pub(crate) wire_type: WireType,
    pub(crate) shape: Shape,
    /// The index of the field's `oneof`, if that has other fields too.
    pub(crate) oneof: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    /// A single value, whose default counts as not set.
    Implicit,
    Optional,
    List,
    /// A list of entries with a key and a value.
    Map(MessageId),
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Kind {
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
    pub(crate) encoding: Encoding,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    Varint,
    ZigZag,
    Fixed,
}

impl Schema {
    /// Adds all messages of a pool, and returns their ids by name.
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

    /// Returns the message of a field that holds a single one.
    pub(crate) fn single(&self, field: &Field) -> Option<&Message> {
        match (&field.kind, field.shape) {
            (Kind::Message(id) | Kind::Group(id), Shape::Optional) => Some(self.get(*id)),
            _ => None,
        }
    }

    /// Returns the message of an `Any`. Its name follows the last slash of the URL, or is all of it.
    pub(crate) fn of_url(&self, url: &str) -> Result<&Message, String> {
        let id = url.rsplit('/').next().and_then(|name| self.named.get(name));
        id.map(|id| self.get(*id)).ok_or_else(|| format!("this program has no message `{url:.200}`"))
    }

    /// Returns the fields along a path such as `book.author.name`.
    pub(crate) fn path(&self, from: MessageId, path: &str) -> Option<Vec<&Field>> {
        let mut next = Some(from);
        let step = |(depth, name)| {
            let message = self.get(next.filter(|_| depth < MAX_DEPTH)?);
            let field = &message.fields[message.find(name)?];
            next = if let (Kind::Message(id), Shape::Optional) = (&field.kind, field.shape) { Some(*id) } else { None };
            Some(field)
        };
        path.split('.').enumerate().map(step).collect()
    }
}

impl Message {
    fn of(message: &MessageDescriptor, ids: &HashMap<String, MessageId>) -> Self {
        let own = message.fields().map(|field| {
            let kind = Kind::of(field.kind(), field.is_group(), ids);
            let shape = match kind {
                Kind::Message(entry) if field.is_map() => Shape::Map(entry),
                _ if field.is_list() => Shape::List,
                _ if field.supports_presence() => Shape::Optional,
                _ => Shape::Implicit,
            };
            let shared = field.containing_oneof().filter(|oneof| oneof.fields().len() > 1);
            let oneof = shared.and_then(|shared| message.oneofs().position(|oneof| oneof == shared));
            Field { oneof, ..Field::new(field.name(), field.json_name(), field.number(), kind, shape) }
        });
        let extensions = message.extensions().map(|field| {
            let shape = if field.is_list() { Shape::List } else { Shape::Optional };
            Field::new(
                field.full_name(),
                field.json_name(),
                field.number(),
                Kind::of(field.kind(), field.is_group(), ids),
                shape,
            )
        });
        let mut fields: Vec<Field> = own.chain(extensions).collect();
        fields.sort_by_key(|field| field.number);
        let indexed = || fields.iter().zip(0..);
        let names = indexed().filter_map(|(field, at)| Some((message.get_field(field.number)?.name().to_owned(), at)));
        let names = names.chain(indexed().map(|(field, at)| (field.json_name.clone(), at))).collect();
        let form = match (message.full_name().strip_prefix("google.protobuf.").unwrap_or_default(), fields.len()) {
            ("Any", 2) => Form::Any,
            ("Value", 6) => Form::Value,
            ("Timestamp", 2) => Form::Timestamp,
            ("Duration", 2) => Form::Duration,
            ("FieldMask", 1) => Form::FieldMask,
            (name, 1) if name == "Struct" || name.ends_with("Value") => Form::Unwrapped,
            _ => Form::Object,
        };
        let has_oneofs = fields.iter().any(|field| field.oneof.is_some());
        Self { name: message.full_name().to_owned(), form, fields, has_oneofs, names }
    }

    /// Returns the index of a field, by its number.
    #[inline]
    pub(crate) fn numbered(&self, number: u32) -> Option<usize> {
        // Most messages count their fields from 1, without gaps.
        let guess = (number as usize).wrapping_sub(1);
        if self.fields.get(guess).is_some_and(|field| field.number == number) {
            return Some(guess);
        }
        self.fields.binary_search_by_key(&number, |field| field.number).ok()
    }

    /// Returns the index of a field, by either of its names.
    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        self.names.get(name).copied()
    }
}

impl Field {
    fn new(name: &str, json_name: &str, number: u32, kind: Kind, shape: Shape) -> Self {
        let key = format!("{}:", serde_json::Value::from(json_name));
        let wire_type = kind.wire_type();
        Self {
            name: name.to_owned(),
            json_name: json_name.to_owned(),
            key,
            number,
            kind,
            wire_type,
            shape,
            oneof: None,
        }
    }

    /// Returns whether the field has one value, which is no message. Most fields do, so they take few steps.
    #[inline]
    pub(crate) fn is_scalar(&self) -> bool {
        matches!(self.shape, Shape::Implicit | Shape::Optional)
            && !matches!(self.kind, Kind::Message(_) | Kind::Group(_))
    }
}

impl Kind {
    fn of(kind: DescriptorKind, is_group: bool, ids: &HashMap<String, MessageId>) -> Self {
        let integer = |bits, signed, encoding| Self::Integer(Integer { bits, signed, encoding });
        match kind {
            DescriptorKind::Double => Self::Double,
            DescriptorKind::Float => Self::Float,
            DescriptorKind::Int32 => integer(32, true, Encoding::Varint),
            DescriptorKind::Int64 => integer(64, true, Encoding::Varint),
            DescriptorKind::Uint32 => integer(32, false, Encoding::Varint),
            DescriptorKind::Uint64 => integer(64, false, Encoding::Varint),
            DescriptorKind::Sint32 => integer(32, true, Encoding::ZigZag),
            DescriptorKind::Sint64 => integer(64, true, Encoding::ZigZag),
            DescriptorKind::Fixed32 => integer(32, false, Encoding::Fixed),
            DescriptorKind::Fixed64 => integer(64, false, Encoding::Fixed),
            DescriptorKind::Sfixed32 => integer(32, true, Encoding::Fixed),
            DescriptorKind::Sfixed64 => integer(64, true, Encoding::Fixed),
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
            Self::Double | Self::Integer(Integer { bits: 64, encoding: Encoding::Fixed, .. }) => WireType::SixtyFourBit,
            Self::Float | Self::Integer(Integer { encoding: Encoding::Fixed, .. }) => WireType::ThirtyTwoBit,
            Self::Integer(_) | Self::Bool | Self::Enum(_) | Self::Null => WireType::Varint,
            Self::String | Self::Bytes | Self::Message(_) => WireType::LengthDelimited,
            Self::Group(_) => WireType::StartGroup,
        }
    }
}
