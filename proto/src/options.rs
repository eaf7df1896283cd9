//! Reads the options defined in `outpost/v1/options.proto` from encoded descriptors.
//!
//! prost discards unknown options when decoding, so this module declares its own minimal subset of
//! `google/protobuf/descriptor.proto` with Outpost's options added as regular fields.

pub mod rust_service;

use std::collections::HashMap;

use prost::{DecodeError, Message};
use prost_types::{SourceCodeInfo, method_options::IdempotencyLevel};

use crate::{routing::ANY_METHOD, v1::Keyless};

#[derive(Message)]
struct FileSet {
    #[prost(message, repeated, tag = "1")]
    file: Vec<File>,
}

#[derive(Message)]
struct File {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    package: String,
    #[prost(string, repeated, tag = "3")]
    dependency: Vec<String>,
    #[prost(message, repeated, tag = "6")]
    service: Vec<Service>,
    #[prost(message, optional, tag = "9")]
    source_code_info: Option<SourceCodeInfo>,
    #[prost(string, tag = "12")]
    syntax: String,
}

#[derive(Message)]
struct Service {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    method: Vec<Method>,
    #[prost(message, optional, tag = "3")]
    options: Option<ServiceOptions>,
}

#[derive(Message)]
struct ServiceOptions {
    #[prost(bool, tag = "52120")]
    entities: bool,
}

#[derive(Message)]
struct Method {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    input_type: String,
    #[prost(string, tag = "3")]
    output_type: String,
    #[prost(message, optional, tag = "4")]
    options: Option<MethodOptions>,
    #[prost(bool, tag = "5")]
    client_streaming: bool,
    #[prost(bool, tag = "6")]
    server_streaming: bool,
}

#[derive(Message)]
struct MethodOptions {
    #[prost(enumeration = "IdempotencyLevel", tag = "34")]
    idempotency_level: i32,
    #[prost(string, optional, tag = "52121")]
    method_key: Option<String>,
    #[prost(enumeration = "Keyless", tag = "52122")]
    keyless: i32,
    #[prost(bool, tag = "52123")]
    internal: bool,
    #[prost(bool, tag = "52124")]
    subscribe: bool,
    #[prost(bool, tag = "52125")]
    retired: bool,
    #[prost(string, optional, tag = "52126")]
    reply_to: Option<String>,
    #[prost(string, optional, tag = "52127")]
    signature: Option<String>,
    #[prost(string, optional, tag = "52128")]
    event: Option<String>,
}

impl MethodOptions {
    /// Returns `true` if a method of an entity service with these options can change its entity.
    fn writes_entity(&self) -> bool {
        self.idempotency_level() != IdempotencyLevel::NoSideEffects
            && !matches!(self.keyless(), Keyless::Any | Keyless::Each)
    }
}

/// The properties of a method that determine whether its calls can be retried and who can make them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MethodDelivery {
    /// Whether a call is retried when its response is lost.
    pub idempotent: bool,
    /// Whether the method is unary.
    pub unary: bool,
    /// Whether the method takes a single request, meaning that it is unary or server-streaming.
    pub single_request: bool,
    /// Whether calls from external clients are rejected.
    pub internal: bool,
}

/// Returns the delivery options for each method of `service`, keyed by method path, such as `/shop.v1.Cart/Add`.
///
/// `descriptors` is an encoded `FileDescriptorSet`, which may also contain other services.
///
/// # Errors
/// Returns an error if `descriptors` is not a valid `FileDescriptorSet`.
pub fn deliveries(descriptors: &[u8], service: &str) -> Result<HashMap<String, MethodDelivery>, DecodeError> {
    let read = |method: Method| {
        let options = method.options.unwrap_or_default();
        let unary = !method.client_streaming && !method.server_streaming;
        let idempotent = options.idempotency_level() != IdempotencyLevel::IdempotencyUnknown;
        let internal = options.internal || options.subscribe || options.retired || options.reply_to.is_some();
        let single_request = !method.client_streaming;
        (format!("/{service}/{}", method.name), MethodDelivery { idempotent, unary, single_request, internal })
    };
    Ok(methods(descriptors, service)?.into_iter().map(read).collect())
}

/// Returns the event subscriptions of `service`, as pairs of fully qualified event name and method path.
///
/// # Errors
/// Returns an error if `descriptors` is not a valid `FileDescriptorSet`.
pub fn subscriptions(descriptors: &[u8], service: &str) -> Result<Vec<(String, String)>, DecodeError> {
    let mut methods = methods(descriptors, service)?;
    methods.retain(|method| method.options.as_ref().is_some_and(|options| options.subscribe && !options.retired));
    let mut subscriptions = Vec::new();
    for Method { name, input_type, options, .. } in methods {
        let event = options.and_then(|options| options.event);
        let event = event.unwrap_or_else(|| input_type.trim_start_matches('.').to_owned());
        subscriptions.push((event, format!("/{service}/{name}")));
    }
    Ok(subscriptions)
}

/// Returns the paths of a service's retired methods.
///
/// # Errors
/// Returns an error if `descriptors` is not a valid `FileDescriptorSet`.
pub fn retired(descriptors: &[u8], service: &str) -> Result<Vec<String>, DecodeError> {
    let mut methods = methods(descriptors, service)?;
    methods.retain(|method| method.options.as_ref().is_some_and(|options| options.retired));
    Ok(methods.into_iter().map(|method| format!("/{service}/{}", method.name)).collect())
}

/// Returns the path of the service's method with `reply_to = "*"`, which receives replies whose own method is missing.
///
/// # Errors
/// Returns an error if `descriptors` is not a valid `FileDescriptorSet`.
pub fn reply_fallback(descriptors: &[u8], service: &str) -> Result<Option<String>, DecodeError> {
    let mut methods = methods(descriptors, service)?;
    methods.retain(|method| method.options.as_ref().is_some_and(|options| options.reply_to() == ANY_METHOD));
    Ok(methods.first().map(|method| format!("/{service}/{}", method.name)))
}

/// Returns the paths of the methods that can change an entity, or an empty list if `service` is not an entity service.
///
/// # Errors
/// Returns an error if `descriptors` is not a valid `FileDescriptorSet`.
pub fn entity_writers(descriptors: &[u8], service: &str) -> Result<Vec<String>, DecodeError> {
    let Some(Service { mut method, options, .. }) = find_service(descriptors, service)? else { return Ok(Vec::new()) };
    if !options.is_some_and(|options| options.entities) {
        return Ok(Vec::new());
    }
    method.retain(|method| method.options.as_ref().is_none_or(MethodOptions::writes_entity));
    Ok(method.into_iter().map(|method| format!("/{service}/{}", method.name)).collect())
}

fn methods(descriptors: &[u8], service: &str) -> Result<Vec<Method>, DecodeError> {
    Ok(find_service(descriptors, service)?.map(|service| service.method).unwrap_or_default())
}

fn find_service(descriptors: &[u8], service: &str) -> Result<Option<Service>, DecodeError> {
    let (package, name) = service.rsplit_once('.').unwrap_or(("", service));
    let files = FileSet::decode(descriptors)?.file.into_iter().filter(|file| file.package == package);
    Ok(files.flat_map(|file| file.service).find(|service| service.name == name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn method(name: &str, level: IdempotencyLevel, server_streaming: bool) -> Method {
        let options = Some(MethodOptions { idempotency_level: level.into(), ..MethodOptions::default() });
        Method { name: name.to_owned(), options, server_streaming, ..Method::default() }
    }

    #[test]
    fn only_methods_with_an_idempotency_level_are_idempotent() {
        let methods = vec![
            Method { name: "Plain".to_owned(), ..Method::default() },
            method("Read", IdempotencyLevel::NoSideEffects, false),
            method("Idempotent", IdempotencyLevel::Idempotent, true),
        ];
        let service = |name: &str, method| Service { name: name.to_owned(), method, options: None };
        let services = vec![
            service("Cart", methods),
            service("Other", vec![method("Other", IdempotencyLevel::Idempotent, false)]),
        ];
        let set = FileSet { file: vec![File { package: "shop".to_owned(), service: services, ..File::default() }] };
        let found = deliveries(&set.encode_to_vec(), "shop.Cart").unwrap();
        let once = |unary| MethodDelivery { idempotent: false, unary, single_request: true, internal: false };
        let expected = [
            ("/shop.Cart/Plain".to_owned(), once(true)),
            ("/shop.Cart/Read".to_owned(), MethodDelivery { idempotent: true, ..once(true) }),
            ("/shop.Cart/Idempotent".to_owned(), MethodDelivery { idempotent: true, ..once(false) }),
        ];
        assert_eq!(found, HashMap::from(expected));
        assert!(deliveries(b"\xff\xff", "shop.Cart").is_err());
    }

    #[test]
    fn reply_methods_are_internal_writers() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.proto");
        let source = "syntax = 'proto3'; package a; import 'outpost/v1/options.proto'; message M {}
            service Plain { rpc Add(M) returns (M); }
            service Order {
              option (outpost.v1.entities) = true;
              rpc Add(M) returns (M);
              rpc Get(M) returns (M) { option idempotency_level = NO_SIDE_EFFECTS; }
              rpc List(M) returns (M) { option (outpost.v1.keyless) = ANY; }
              rpc Added(outpost.v1.Reply) returns (M) { option (outpost.v1.reply_to) = 'Plain.Add'; }
              rpc Other(outpost.v1.Reply) returns (M) { option (outpost.v1.reply_to) = '*'; }
            }";
        std::fs::write(&path, source).unwrap();
        let mut compiler = protox::Compiler::new([dir.path(), "proto".as_ref()]).unwrap();
        let set = compiler.open_file(&path).unwrap().encode_file_descriptor_set();

        assert_eq!(entity_writers(&set, "a.Order").unwrap(), ["/a.Order/Add", "/a.Order/Added", "/a.Order/Other"]);
        assert_eq!(entity_writers(&set, "a.Plain").unwrap(), [""; 0]);
        assert_eq!(reply_fallback(&set, "a.Order").unwrap().as_deref(), Some("/a.Order/Other"));
        assert_eq!(reply_fallback(&set, "a.Plain").unwrap(), None);
        let methods = deliveries(&set, "a.Order").unwrap();
        assert!(methods["/a.Order/Added"].internal && !methods["/a.Order/Add"].internal);
    }

    /// The option's field number is duplicated between this module and `options.proto`, and the two must agree.
    #[test]
    fn option_number_matches_the_published_file() {
        let file = include_str!("../proto/outpost/v1/options.proto");
        assert!(file.contains("Keyless keyless = 52122;"));
    }
}
