//! Parses and validates the method options defined in `outpost/v1/options.proto`.

use std::collections::HashMap;

use prost_reflect::{
    Cardinality, DescriptorPool, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, MethodDescriptor, Value,
};
use prost_types::method_options::IdempotencyLevel;
use protox::file::{File, FileResolver};

use crate::{
    replies::{self, ReplyTarget},
    routing::{self, Routing},
};

/// The import path of the options file.
pub(crate) const FILE: &str = "outpost/v1/options.proto";
/// Contents of the options file. The file lives in `outpost-proto` and is included in this package through a symlink.
const SOURCE: &str = include_str!("../options.proto");

const REPLY_TO: &str = "outpost.v1.reply_to";
const RESUME: &str = "outpost.v1.resume";
const RETIRED: &str = "outpost.v1.retired";
const SUBSCRIBE: &str = "outpost.v1.subscribe";

/// Resolves imports of the options file to the built-in copy.
pub(crate) struct BuiltinResolver;

impl FileResolver for BuiltinResolver {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        match name {
            FILE => File::from_source(name, SOURCE),
            _ => Err(protox::Error::file_not_found(name)),
        }
    }
}

/// Method options keyed by method path, such as `/shop.v1.Cart/Add`. Methods that only use the defaults are omitted.
pub(crate) type Options = HashMap<String, MethodOptions>;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct MethodOptions {
    pub(crate) resume: Option<Resume>,
    /// Field path to the key within the request, or empty if the method has no key.
    pub(crate) key: Vec<FieldRef>,
    /// Whether the method belongs to an entity service. If it also has a key, it receives the entity for that key.
    pub(crate) entity: bool,
    /// Whether the method has read-only access to its entity.
    pub(crate) reads: bool,
    /// Whether the method is retired, meaning that it may be removed in the next release.
    pub(crate) retired: bool,
    /// The method whose outcome this method receives, if it is a reply method.
    pub(crate) reply_to: Option<ReplyTarget>,
}

/// The response and request fields that a handle uses to resume an interrupted stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Resume {
    pub(crate) response: FieldRef,
    pub(crate) request: FieldRef,
}

/// A message field accessed by the generated code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FieldRef {
    /// Field name as written in the `.proto` file.
    pub(crate) name: String,
    /// Whether the field is an `Option` in Rust.
    pub(crate) optional: bool,
}

/// An error describing an invalid option and where it was set.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct OptionError {
    pub(crate) file: String,
    /// One-based line and column, if known.
    pub(crate) at: Option<(i32, i32)>,
    pub(crate) problem: String,
}

/// Reads the options of every method in `pool`, which must include source locations and extensions.
///
/// # Errors
/// Returns one error for each invalid option.
pub(crate) fn read(pool: &DescriptorPool) -> Result<Options, Vec<OptionError>> {
    let mut options = Options::new();
    let mut errors = Vec::new();
    let methods = pool.services().flat_map(|service| service.methods().collect::<Vec<_>>());
    for method in methods {
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let reply_to = match replies::target(&method) {
            Ok(target) => target,
            Err(error) => {
                // The remaining checks would only report consequences of this error, such as a missing key field.
                errors.push(option_error(pool, &method, REPLY_TO, format!("method `{}` {error}", method.name())));
                continue;
            }
        };
        if let Err(problem) = check_subscriber(&method) {
            errors.push(option_error(pool, &method, SUBSCRIBE, problem));
        }
        let entity = routing::has_entities(&method);
        let own = MethodOptions {
            key: key(&method, entity).unwrap_or_else(|problem| {
                errors.push(option_error(pool, &method, "", problem));
                Vec::new()
            }),
            entity,
            reads: is_read_only(&method),
            reply_to,
            retired: routing::option(&method.options(), RETIRED) == Some(Value::Bool(true)),
            resume: resume(&method).unwrap_or_else(|problem| {
                errors.push(option_error(pool, &method, RESUME, problem));
                None
            }),
        };
        if own != MethodOptions::default() {
            options.insert(path, own);
        }
    }
    for field in replies::fields_of_reply_type(pool) {
        let file = field.parent_file();
        let problem = format!(
            "field `{}` cannot use `outpost.v1.Reply`, which is reserved for reply methods; define a message of your own",
            field.full_name()
        );
        errors.push(OptionError { file: file.name().to_owned(), at: position(&file, field.path()), problem });
    }
    if errors.is_empty() { Ok(options) } else { Err(errors) }
}

/// Returns `true` if the method belongs to an entity service and cannot change its entity.
pub(crate) fn is_read_only(method: &MethodDescriptor) -> bool {
    let level = method.method_descriptor_proto().options.as_ref().map(|options| options.idempotency_level());
    routing::has_entities(method) && level == Some(IdempotencyLevel::NoSideEffects)
}

fn check_subscriber(method: &MethodDescriptor) -> Result<(), String> {
    let subscribes = routing::option(&method.options(), SUBSCRIBE) == Some(Value::Bool(true));
    if subscribes && (method.is_client_streaming() || method.is_server_streaming()) {
        return Err(format!("subscriber method `{}` must be unary; remove `stream`", method.name()));
    }
    Ok(())
}

/// Returns the field path to the key within a method's request.
fn key(method: &MethodDescriptor, entity: bool) -> Result<Vec<FieldRef>, String> {
    let routing = Routing::declared(method)?;
    if entity {
        check_entity_method(method, routing.as_ref())?;
    }
    let fields = routing.map_or(Ok(Vec::new()), |routing| routing.fields(method))?;
    Ok(fields.iter().map(FieldRef::of).collect())
}

/// Checks that a method of an entity service is either unary with a key, or takes a single request and is keyless.
fn check_entity_method(method: &MethodDescriptor, routing: Option<&Routing>) -> Result<(), String> {
    let problem = match routing {
        _ if method.is_client_streaming() => {
            "cannot take a stream of requests; move the method to another service in the same module"
        }
        None => {
            "must have a key or be keyless; add `option (outpost.v1.key) = \"FIELD\";` to the service, or `option \
             (outpost.v1.keyless) = ANY;` to the method"
        }
        Some(Routing::Key(_)) if method.is_server_streaming() => {
            "must be unary if it has a key; add `option (outpost.v1.keyless) = ANY;` to the method and read the entity \
             through `Queries`, or move the method to another service in the same module"
        }
        Some(Routing::Each) => {
            "cannot use `keyless = EACH`; use `keyless = ANY` and read the entities of all shards through `Queries`, \
             or move the method to another service in the same module"
        }
        Some(Routing::Key(_) | Routing::Any) => return Ok(()),
    };
    Err(format!("method `{}` belongs to an entity service and {problem}", method.name()))
}

impl FieldRef {
    fn of(field: &FieldDescriptor) -> Self {
        Self {
            name: field.name().to_owned(),
            optional: field.supports_presence() && field.cardinality() == Cardinality::Optional,
        }
    }
}

fn resume(method: &MethodDescriptor) -> Result<Option<Resume>, String> {
    let Some(Value::Message(resume)) = routing::option(&method.options(), RESUME) else { return Ok(None) };
    if method.is_client_streaming() || !method.is_server_streaming() {
        return Err(format!(
            "method `{}` cannot be resumed because `resume` is only supported on server-streaming methods; remove the \
             option",
            method.name()
        ));
    }
    let named = |field: &str, message: &MessageDescriptor| {
        let value = resume.get_field_by_name(field);
        let name = value.as_deref().and_then(Value::as_str).unwrap_or_default();
        position_field(field, name, message)
    };
    let response = named("response_field", &method.output())?;
    let request = named("request_field", &method.input())?;
    if response.kind() != request.kind() {
        return Err(format!(
            "mismatched `resume` field types: `{}` is {:?} but `{}` is {:?}",
            response.full_name(),
            response.kind(),
            request.full_name(),
            request.kind()
        ));
    }
    Ok(Some(Resume { response: FieldRef::of(&response), request: FieldRef::of(&request) }))
}

/// Looks up the field that a `resume` option refers to, and checks that it can hold a stream position.
fn position_field(option: &str, name: &str, message: &MessageDescriptor) -> Result<FieldDescriptor, String> {
    if name.is_empty() {
        return Err(format!("missing `{option}`; set it to a field of message `{}`", message.full_name()));
    }
    let Some(field) = message.get_field_by_name(name) else {
        let names: Vec<String> = message.fields().map(|field| format!("`{}`", field.name())).collect();
        let known = if names.is_empty() {
            "the message is empty".to_owned()
        } else {
            format!("expected one of {}", names.join(", "))
        };
        return Err(format!("invalid `{option}`: message `{}` has no field `{name}`; {known}", message.full_name()));
    };
    let proto = field.field_descriptor_proto();
    // proto3 represents an `optional` field as a synthetic oneof, which doesn't count here.
    let in_oneof = field.containing_oneof().is_some() && !proto.proto3_optional();
    let is_ordered =
        !matches!(field.kind(), Kind::Message(_) | Kind::Enum(_) | Kind::Bool | Kind::Double | Kind::Float);
    if field.is_list() || field.is_map() || in_oneof || !is_ordered {
        return Err(format!(
            "invalid `{option}`: `{}` cannot be used as a stream position; expected an integer, string or bytes field \
             that is not repeated or part of a oneof",
            field.full_name()
        ));
    }
    Ok(field)
}

/// Creates an error that points to the given method option, or to the method itself if that option is not set.
fn option_error(pool: &DescriptorPool, method: &MethodDescriptor, option: &str, problem: String) -> OptionError {
    const OPTIONS: i32 = 4; // `MethodDescriptorProto.options`
    let file = method.parent_file();
    let number = pool.get_extension_by_name(option).map(|extension| extension.number());
    let path = [method.path(), &number.map_or(Vec::new(), |number| vec![OPTIONS, number.cast_signed()])].concat();
    let at = position(&file, &path).or_else(|| position(&file, method.path()));
    OptionError { file: file.name().to_owned(), at, problem }
}

/// Returns the one-based line and column of the element at `path`.
fn position(file: &FileDescriptor, path: &[i32]) -> Option<(i32, i32)> {
    let info = file.file_descriptor_proto().source_code_info.as_ref();
    // An aggregate option may only have locations for its individual fields, so match by prefix and use the earliest.
    let locations = info.into_iter().flat_map(|info| &info.location);
    let span = locations.filter(|location| location.path.starts_with(path)).map(|location| &location.span).min()?;
    Some((span.first()? + 1, span.get(1)? + 1))
}
