//! Uses a method's descriptor to determine how its calls are routed to shards.
//!
//! This file is also compiled into `outpost-build` through a symlink, which guarantees that generated handles and nodes
//! agree on the key.

use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MethodDescriptor, Value};

/// The value of `reply_to` that marks a service's fallback reply method.
pub const ANY_METHOD: &str = "*";

/// The strategy for routing a method's calls to shards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Routing {
    /// Calls are routed by the request field at the given path, such as `owner.id`.
    Key(String),
    /// Any shard can handle the call.
    Any,
    /// Every shard handles the call, and the response streams are merged.
    Each,
}

/// Returns the value of the custom option with the given fully qualified name, if it is set.
#[must_use]
pub fn option(options: &DynamicMessage, name: &str) -> Option<Value> {
    options.extensions().find(|(extension, _)| extension.full_name() == name).map(|(_, value)| value.clone())
}

/// Returns `true` if the method's service sets `option (outpost.v1.entities) = true;`.
#[must_use]
pub fn has_entities(method: &MethodDescriptor) -> bool {
    option(&method.parent_service().options(), "outpost.v1.entities") == Some(Value::Bool(true))
}

/// Returns the value of the method's `reply_to` option, if it is a reply method.
#[must_use]
pub fn reply_to(method: &MethodDescriptor) -> Option<String> {
    Some(option(&method.options(), "outpost.v1.reply_to")?.as_str()?.to_owned())
}

/// Returns the method that a `reply_to` option refers to, if it exists.
///
/// The lookup follows protobuf scoping: it searches the package of the method first, then each enclosing package.
/// A name with a leading dot is fully qualified.
#[must_use]
pub fn reply_target(method: &MethodDescriptor) -> Option<MethodDescriptor> {
    let target = reply_to(method)?;
    let (service, name) = target.rsplit_once('.')?;
    let file = method.parent_file();
    let mut scope = if service.starts_with('.') { "" } else { file.package_name() };
    loop {
        let full_name = format!("{scope}.{service}");
        let service = method.parent_pool().get_service_by_name(full_name.trim_start_matches('.'));
        let found = service.and_then(|service| service.methods().find(|method| method.name() == name));
        if found.is_some() || scope.is_empty() {
            return found;
        }
        scope = scope.rsplit_once('.').map_or("", |(parent, _)| parent);
    }
}

impl Routing {
    /// Returns the routing declared by a method's options, falling back to the `key` option of its service.
    ///
    /// A reply method is always routed by the `key` field of `outpost.v1.Reply`. That field holds the bytes that the
    /// sender's key is hashed and stored as, so the reply reaches the sender regardless of the key's declared type.
    ///
    /// # Errors
    /// Returns an error message if the method sets both `method_key` and `keyless`.
    pub fn declared(method: &MethodDescriptor) -> Result<Option<Self>, String> {
        if reply_to(method).is_some() {
            return Ok(Some(Self::Key("key".to_owned())));
        }
        let key = |options, name| Some(Self::Key(option(&options, name)?.as_str()?.to_owned()));
        let keyless = match option(&method.options(), "outpost.v1.keyless") {
            Some(Value::EnumNumber(1)) => Some(Self::Any),
            Some(Value::EnumNumber(2)) => Some(Self::Each),
            _ => None,
        };
        match (key(method.options(), "outpost.v1.method_key"), keyless) {
            (Some(_), Some(_)) => Err(format!("method `{}` cannot set both `method_key` and `keyless`", method.name())),
            (own, keyless) => Ok(own.or(keyless).or_else(|| key(method.parent_service().options(), "outpost.v1.key"))),
        }
    }

    /// Validates this routing for `method`, and returns the path of fields to its key (empty for keyless methods).
    ///
    /// # Errors
    /// Returns an error message with a suggested fix if the key is invalid or the routing is not supported by the
    /// method.
    pub fn fields(&self, method: &MethodDescriptor) -> Result<Vec<FieldDescriptor>, String> {
        let name = method.name();
        let resumes = option(&method.options(), "outpost.v1.resume").is_some();
        // Such a method reads from the store that all shards share, so any shard can resume its stream.
        let is_entity_query = *self == Self::Any && has_entities(method);
        match self {
            Self::Key(path) => key_fields(method, path).map_err(|problem| {
                format!(
                    "method `{name}` has an invalid key `{path}`: {problem}; set `option (outpost.v1.method_key) = \
                     \"FIELD\";` on the method, or set `option (outpost.v1.keyless)` to `ANY` or `EACH`"
                )
            }),
            Self::Each if method.is_client_streaming() || !method.is_server_streaming() => {
                Err(format!("method `{name}` must take a single request and return a stream to use `keyless = EACH`"))
            }
            Self::Each | Self::Any if resumes && !is_entity_query => Err(format!(
                "method `{name}` cannot use `resume` because it has no key to identify the shard to resume from; \
                 remove the option, or use `keyless = ANY` in a service with `entities = true`"
            )),
            Self::Any | Self::Each => Ok(Vec::new()),
        }
    }
}

fn key_fields(method: &MethodDescriptor, path: &str) -> Result<Vec<FieldDescriptor>, String> {
    let mut kind = Kind::Message(method.input());
    let mut fields = Vec::new();
    for name in path.split('.') {
        let Kind::Message(message) = kind else {
            return Err(format!("cannot access `{name}` because its parent field is not a message"));
        };
        let field = message.get_field_by_name(name).ok_or_else(|| {
            let names: Vec<String> = message.fields().map(|field| field.name().to_owned()).collect();
            format!("field not found in message `{}` (available fields: [{}])", message.full_name(), names.join(", "))
        })?;
        // proto3 represents an `optional` field as a synthetic oneof, which doesn't count here.
        let in_oneof = field.containing_oneof().is_some() && !field.field_descriptor_proto().proto3_optional();
        if field.is_list() || field.is_map() || field.is_group() || in_oneof {
            return Err(format!("field `{}` is repeated, a group or part of a oneof", field.full_name()));
        }
        kind = field.kind();
        fields.push(field);
    }
    match kind {
        Kind::Message(_) | Kind::Double | Kind::Float => {
            Err("the key field must be an integer, string, bytes, bool or enum".to_owned())
        }
        _ => Ok(fields),
    }
}
