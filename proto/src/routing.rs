//! Reads from descriptors how the calls of a method find their shard.
//!
//! `outpost-build` compiles this file too, through a link. So a handle and a node never read different keys.

use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MethodDescriptor, Value};

/// The way in which the calls of a method find their shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Routing {
    /// The request has a key, at this path of fields: `owner.id`.
    Key(String),
    /// Any shard can answer.
    Any,
    /// All shards answer, and their streams are merged.
    Each,
}

/// Returns the value of the option with this full name, if it is set.
#[must_use]
pub fn option(options: &DynamicMessage, name: &str) -> Option<Value> {
    options.extensions().find(|(extension, _)| extension.full_name() == name).map(|(_, value)| value.clone())
}

impl Routing {
    /// Returns the routing that the options of a method declare, or else those of its service.
    ///
    /// # Errors
    /// The options contradict each other. The text is for people.
    pub fn declared(method: &MethodDescriptor) -> Result<Option<Self>, String> {
        let key = |options, name| Some(Self::Key(option(&options, name)?.as_str()?.to_owned()));
        let keyless = match option(&method.options(), "outpost.v1.keyless") {
            Some(Value::EnumNumber(1)) => Some(Self::Any),
            Some(Value::EnumNumber(2)) => Some(Self::Each),
            _ => None,
        };
        match (key(method.options(), "outpost.v1.method_key"), keyless) {
            (Some(_), Some(_)) => Err(format!("method `{}` has `method_key` and `keyless`; remove one", method.name())),
            (own, keyless) => Ok(own.or(keyless).or_else(|| key(method.parent_service().options(), "outpost.v1.key"))),
        }
    }

    /// Checks that a method can be routed so. Returns the fields that lead to its key, if it has one.
    ///
    /// # Errors
    /// A text for people, with the remedy.
    pub fn fields(&self, method: &MethodDescriptor) -> Result<Vec<FieldDescriptor>, String> {
        let name = method.name();
        match self {
            Self::Key(path) => key_fields(method, path).map_err(|problem| {
                format!(
                    "method `{name}` has no key `{path}`: {problem}; give the method `option (outpost.v1.method_key) = \
                     \"FIELD\";`, or `option (outpost.v1.keyless) = ANY;` or `EACH`"
                )
            }),
            Self::Each if method.is_client_streaming() || !method.is_server_streaming() => {
                Err(format!("method `{name}` can't ask each shard: it must take one request, and return a stream"))
            }
            Self::Each | Self::Any if option(&method.options(), "outpost.v1.resume").is_some() => {
                Err(format!("method `{name}` has no key, so no one shard could resume its stream; remove `resume`"))
            }
            // 2 is DEDUPE.
            Self::Any if option(&method.options(), "outpost.v1.delivery") == Some(Value::EnumNumber(2)) => {
                Err(format!("method `{name}` has no key, so a second call may reach another shard; remove DEDUPE"))
            }
            Self::Any | Self::Each => Ok(Vec::new()),
        }
    }
}

fn key_fields(method: &MethodDescriptor, path: &str) -> Result<Vec<FieldDescriptor>, String> {
    let mut kind = Kind::Message(method.input());
    let mut fields = Vec::new();
    for name in path.split('.') {
        let Kind::Message(message) = kind else { return Err(format!("the field before `{name}` is no message")) };
        let field = message.get_field_by_name(name).ok_or_else(|| {
            let names: Vec<String> = message.fields().map(|field| field.name().to_owned()).collect();
            format!("message `{}` has the fields [{}]", message.full_name(), names.join(", "))
        })?;
        // proto3 represents an optional field as a oneof that nobody wrote.
        let in_oneof = field.containing_oneof().is_some() && !field.field_descriptor_proto().proto3_optional();
        if field.is_list() || field.is_map() || field.is_group() || in_oneof {
            return Err(format!("`{}` is repeated, a group, or in a oneof", field.full_name()));
        }
        kind = field.kind();
        fields.push(field);
    }
    match kind {
        Kind::Message(_) | Kind::Double | Kind::Float => {
            Err("a key is an integer, string, bytes, bool or enum".to_owned())
        }
        _ => Ok(fields),
    }
}
