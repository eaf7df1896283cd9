//! Reads and checks the options that a `.proto` file sets on its methods, as defined in `outpost/v1/options.proto`.

use std::collections::HashMap;

use prost_reflect::{Cardinality, DescriptorPool, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor, Value};
use protox::file::{File, FileResolver};

use crate::routing::{self, Routing};

/// The import path of the options file.
pub(crate) const FILE: &str = "outpost/v1/options.proto";
/// The text of the options file. `outpost-proto` publishes it, and the package of this crate contains a copy through a
/// link.
const SOURCE: &str = include_str!("../options.proto");

const DELIVERY: &str = "outpost.v1.delivery";
const RESUME: &str = "outpost.v1.resume";
const RETIRED: &str = "outpost.v1.retired";
const SUBSCRIBE: &str = "outpost.v1.subscribe";

/// Resolves the import of the options file without a folder that contains it.
pub(crate) struct Resolver;

impl FileResolver for Resolver {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        match name {
            FILE => File::from_source(name, SOURCE),
            _ => Err(protox::Error::file_not_found(name)),
        }
    }
}

/// The options of methods, by path: "/shop.v1.Cart/Add". Methods without options are missing.
pub(crate) type Options = HashMap<String, MethodOptions>;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct MethodOptions {
    /// Whether every call must pass through the table of kept answers.
    pub(crate) dedupe: bool,
    pub(crate) resume: Option<Resume>,
    /// The fields that lead to the key. Empty if the method has none.
    pub(crate) key: Vec<Place>,
    /// Whether the method gets the entity of its key.
    pub(crate) entity: bool,
    /// Whether the method only reads its entity.
    pub(crate) reads: bool,
    /// Whether the next release may remove the method.
    pub(crate) retired: bool,
}

/// The fields with which a handle requests the rest of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Resume {
    pub(crate) response: Place,
    pub(crate) request: Place,
}

/// A field that generated code reads or writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Place {
    /// The name of the field in the .proto file.
    pub(crate) name: String,
    /// Whether the field is an `Option` in Rust.
    pub(crate) optional: bool,
}

/// An invalid option.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) file: String,
    /// The line and column, counted from 1, if they are known.
    pub(crate) at: Option<(i32, i32)>,
    pub(crate) problem: String,
}

/// Reads the options of all methods. `pool` has the positions and extensions.
///
/// # Errors
/// All invalid options.
pub(crate) fn read(pool: &DescriptorPool) -> Result<Options, Vec<Fault>> {
    let mut options = Options::new();
    let mut faults = Vec::new();
    let methods = pool.services().flat_map(|service| service.methods().collect::<Vec<_>>());
    for method in methods {
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let delivery = delivery(pool, &method).unwrap_or_else(|problem| {
            faults.push(fault(pool, &method, DELIVERY, problem));
            String::new()
        });
        if let Err(problem) = check_subscriber(&method) {
            faults.push(fault(pool, &method, SUBSCRIBE, problem));
        }
        let entity =
            routing::option(&method.parent_service().options(), "outpost.v1.entities") == Some(Value::Bool(true));
        let level = method.method_descriptor_proto().options.as_ref().map(|options| options.idempotency_level());
        let own = MethodOptions {
            key: key(&method, entity).unwrap_or_else(|problem| {
                faults.push(fault(pool, &method, "", problem));
                Vec::new()
            }),
            entity,
            reads: entity && level == Some(prost_types::method_options::IdempotencyLevel::NoSideEffects),
            retired: routing::option(&method.options(), RETIRED) == Some(Value::Bool(true)),
            dedupe: delivery == "DEDUPE",
            resume: resume(&method).unwrap_or_else(|problem| {
                faults.push(fault(pool, &method, RESUME, problem));
                None
            }),
        };
        if own != MethodOptions::default() {
            options.insert(path, own);
        }
    }
    if faults.is_empty() { Ok(options) } else { Err(faults) }
}

fn check_subscriber(method: &MethodDescriptor) -> Result<(), String> {
    let subscribes = routing::option(&method.options(), SUBSCRIBE) == Some(Value::Bool(true));
    if subscribes && (method.is_client_streaming() || method.is_server_streaming()) {
        return Err(format!("method `{}` streams, and a subscriber takes one event; remove `stream`", method.name()));
    }
    Ok(())
}

/// Returns the fields that lead to a method's key.
fn key(method: &MethodDescriptor, entity: bool) -> Result<Vec<Place>, String> {
    let fields = Routing::declared(method)?.map_or(Ok(Vec::new()), |routing| routing.fields(method))?;
    if entity && (fields.is_empty() || method.is_client_streaming() || method.is_server_streaming()) {
        return Err(format!(
            "method `{}` of entities must be unary and have a key; write `option (outpost.v1.key) = \"FIELD\";` in the \
             service, or move the method to a second service of the module",
            method.name()
        ));
    }
    Ok(fields.iter().map(Place::of).collect())
}

impl Place {
    fn of(field: &FieldDescriptor) -> Self {
        Self {
            name: field.name().to_owned(),
            optional: field.supports_presence() && field.cardinality() == Cardinality::Optional,
        }
    }
}

/// Returns the name of a method's delivery, or an empty name if the method sets none.
fn delivery(pool: &DescriptorPool, method: &MethodDescriptor) -> Result<String, String> {
    let Some(Value::EnumNumber(number)) = routing::option(&method.options(), DELIVERY) else {
        return Ok(String::new());
    };
    let name = pool.get_enum_by_name("outpost.v1.Delivery").and_then(|delivery| delivery.get_value(number));
    let name = name.map(|value| value.name().to_owned()).unwrap_or_default();
    if name == "DEDUPE" && (method.is_client_streaming() || method.is_server_streaming()) {
        return Err(format!(
            "method `{}` streams, and only the answers of unary methods can be kept; remove DEDUPE, or use IDEMPOTENT",
            method.name()
        ));
    }
    Ok(name)
}

fn resume(method: &MethodDescriptor) -> Result<Option<Resume>, String> {
    let Some(Value::Message(resume)) = routing::option(&method.options(), RESUME) else { return Ok(None) };
    if method.is_client_streaming() || !method.is_server_streaming() {
        return Err(format!(
            "method `{}` can't be resumed: only one with one request and a stream of responses can; remove the option",
            method.name()
        ));
    }
    let named = |field: &str, message: &MessageDescriptor| {
        let value = resume.get_field_by_name(field);
        let name = value.as_deref().and_then(Value::as_str).unwrap_or_default();
        place(field, name, message)
    };
    let response = named("response_field", &method.output())?;
    let request = named("request_field", &method.input())?;
    if response.kind() != request.kind() {
        return Err(format!(
            "`{}` is {:?} and `{}` is {:?}; the fields of a resume are of the same type",
            response.full_name(),
            response.kind(),
            request.full_name(),
            request.kind()
        ));
    }
    Ok(Some(Resume { response: Place::of(&response), request: Place::of(&request) }))
}

/// Returns the field of a message that an option names.
fn place(option: &str, name: &str, message: &MessageDescriptor) -> Result<FieldDescriptor, String> {
    if name.is_empty() {
        return Err(format!("`{option}` is missing: name a field of message `{}`", message.full_name()));
    }
    let Some(field) = message.get_field_by_name(name) else {
        let names: Vec<String> = message.fields().map(|field| format!("`{}`", field.name())).collect();
        let known = if names.is_empty() { "it has none".to_owned() } else { format!("it has {}", names.join(", ")) };
        return Err(format!("`{option}`: message `{}` has no field `{name}`; {known}", message.full_name()));
    };
    let proto = field.field_descriptor_proto();
    // proto3 represents an optional field as a oneof that nobody wrote.
    let in_oneof = field.containing_oneof().is_some() && !proto.proto3_optional();
    let orders = !matches!(field.kind(), Kind::Message(_) | Kind::Enum(_) | Kind::Bool | Kind::Double | Kind::Float);
    if field.is_list() || field.is_map() || in_oneof || !orders {
        return Err(format!(
            "`{option}`: `{}` can't tell a place in a stream; an integer, a string or bytes can, neither repeated nor \
             in a oneof",
            field.full_name()
        ));
    }
    Ok(field)
}

/// Returns a fault at an option of a method, or at the method itself if there is no such option.
fn fault(pool: &DescriptorPool, method: &MethodDescriptor, option: &str, problem: String) -> Fault {
    const OPTIONS: i32 = 4; // `MethodDescriptorProto.options`
    let file = method.parent_file();
    let number = pool.get_extension_by_name(option).map(|extension| extension.number());
    let path = [method.path(), &number.map_or(Vec::new(), |number| vec![OPTIONS, number.cast_signed()])].concat();
    let info = file.file_descriptor_proto().source_code_info.as_ref();
    // An aggregate option may have positions only for its parts.
    let places = info.into_iter().flat_map(|info| &info.location);
    let span = places.filter(|place| place.path.starts_with(&path)).map(|place| &place.span).min();
    let at = span.and_then(|span| Some((span.first()? + 1, span.get(1)? + 1)));
    Fault { file: file.name().to_owned(), at, problem }
}
