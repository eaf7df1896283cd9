//! Validates reply methods, and arranges for prost to resolve the Rust types that they receive.
//!
//! A reply method takes `outpost.v1.Reply` on the wire, but its Rust signature uses the request and response types of
//! its target. Only prost knows how to spell those types, since they may be in another package or have an extern path.
//! We therefore give the reply method its target's types in the descriptors that prost sees, and restore the wire types
//! before tonic generates the final code.

use prost_reflect::{DescriptorPool, FieldDescriptor, MethodDescriptor, Value};
use prost_types::FileDescriptorSet;

use crate::{
    options::{self, Options},
    routing::{self, ANY_METHOD},
};

const REPLY: &str = "outpost.v1.Reply";
const EMPTY: &str = "google.protobuf.Empty";
/// Rust path of the type that `outpost.v1.Reply` maps to.
const REPLY_MESSAGE: &str = "::outpost::codegen::ReplyMessage";

/// The method whose outcome a reply method receives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReplyTarget {
    /// The reply method is the fallback for replies whose own method doesn't exist.
    Any,
    /// A specific method, described by its path and the fully qualified names of its message types.
    Method { path: String, request: String, response: String },
}

/// Error returned when a reply method is declared incorrectly. The message completes a sentence about the method.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplyError {
    #[error(
        "uses `{REPLY}` but is not a reply method; add `option (outpost.v1.reply_to) = \"PACKAGE.SERVICE.METHOD\";`"
    )]
    MissingOption,
    #[error("cannot use `reply_to` outside of an entity service; add `option (outpost.v1.entities) = true;`")]
    NotAnEntity,
    #[error("has the wrong signature for `reply_to`; declare it as `rpc {0}({REPLY}) returns ({EMPTY})`")]
    Signature(String),
    #[error("cannot use `reply_to` because it is read-only; remove `idempotency_level = NO_SIDE_EFFECTS`")]
    ReadOnly,
    #[error(
        "cannot use both `reply_to` and `{0}`, because a reply goes to the entity that sent the call; remove `{0}`"
    )]
    Conflict(&'static str),
    #[error("cannot use `reply_to = \"*\"` because `{0}` is already the service's fallback; remove one of them")]
    DuplicateFallback(String),
    #[error(
        "has an unknown `reply_to` target `{0}`; expected a name such as `shop.v1.Payment.Charge`, and an import of \
         the file that defines it"
    )]
    UnknownTarget(String),
    #[error("cannot receive replies from `{0}`, which is a streaming method; choose a unary method")]
    StreamingTarget(String),
    #[error(
        "cannot receive replies from `{0}`, which is a read-only entity method; call it through its handle instead"
    )]
    ReadOnlyTarget(String),
    #[error("cannot receive replies from `{0}`, which is a reply method itself; choose the method that is called")]
    ReplyTarget(String),
}

/// Returns the target of a reply method, or `None` if the method doesn't have the `reply_to` option.
pub(crate) fn target(method: &MethodDescriptor) -> Result<Option<ReplyTarget>, ReplyError> {
    let Some(name) = routing::reply_to(method) else {
        let uses_reply = method.input().full_name() == REPLY || method.output().full_name() == REPLY;
        return if uses_reply { Err(ReplyError::MissingOption) } else { Ok(None) };
    };
    check_declaration(method)?;
    if name == ANY_METHOD {
        let service = method.parent_service();
        let first = service.methods().find(|other| routing::reply_to(other).as_deref() == Some(ANY_METHOD));
        return match first {
            Some(first) if first != *method => Err(ReplyError::DuplicateFallback(first.name().to_owned())),
            _ => Ok(Some(ReplyTarget::Any)),
        };
    }
    let Some(target) = routing::reply_target(method) else { return Err(ReplyError::UnknownTarget(name)) };
    if !is_unary(&target) {
        return Err(ReplyError::StreamingTarget(name));
    }
    if options::is_read_only(&target) {
        return Err(ReplyError::ReadOnlyTarget(name));
    }
    if routing::reply_to(&target).is_some() {
        return Err(ReplyError::ReplyTarget(name));
    }
    let request = target.input().full_name().to_owned();
    let response = target.output().full_name().to_owned();
    let path = format!("/{}/{}", target.parent_service().full_name(), target.name());
    Ok(Some(ReplyTarget::Method { path, request, response }))
}

fn check_declaration(method: &MethodDescriptor) -> Result<(), ReplyError> {
    if !routing::has_entities(method) {
        return Err(ReplyError::NotAnEntity);
    }
    if !is_unary(method) || method.input().full_name() != REPLY || method.output().full_name() != EMPTY {
        return Err(ReplyError::Signature(method.name().to_owned()));
    }
    if options::is_read_only(method) {
        return Err(ReplyError::ReadOnly);
    }
    for name in ["method_key", "keyless", "subscribe"] {
        let value = routing::option(&method.options(), &format!("outpost.v1.{name}"));
        if value.is_some_and(|value| value != Value::Bool(false)) {
            return Err(ReplyError::Conflict(name));
        }
    }
    Ok(())
}

fn is_unary(method: &MethodDescriptor) -> bool {
    !method.is_client_streaming() && !method.is_server_streaming()
}

/// Returns the application's fields whose type is `outpost.v1.Reply` or is nested in it.
///
/// These fields would not compile, because no code is generated for the options file.
pub(crate) fn fields_of_reply_type(pool: &DescriptorPool) -> Vec<FieldDescriptor> {
    let mut fields = Vec::new();
    for message in pool.all_messages().filter(|message| message.parent_file().name() != options::FILE) {
        for field in message.fields() {
            let kind = field.kind();
            let Some(inner) = kind.as_message() else { continue };
            if inner.parent_message().as_ref().unwrap_or(inner).full_name() == REPLY {
                fields.push(field);
            }
        }
    }
    fields
}

/// Replaces the message types of each reply method with those of its target.
pub(crate) fn use_target_types(descriptors: &mut FileDescriptorSet, options: &Options) {
    for file in &mut descriptors.file {
        let prefix = if file.package().is_empty() { String::new() } else { format!("{}.", file.package()) };
        for service in &mut file.service {
            let service_name = format!("{prefix}{}", service.name());
            for method in &mut service.method {
                let options = options.get(&format!("/{service_name}/{}", method.name()));
                if let Some(ReplyTarget::Method { request, response, .. }) = options.and_then(|it| it.reply_to.as_ref())
                {
                    method.input_type = Some(format!(".{request}"));
                    method.output_type = Some(format!(".{response}"));
                }
            }
        }
    }
}

/// Gives a reply method the Rust types of the messages that it has on the wire.
pub(crate) fn use_wire_types(method: &mut prost_build::Method) {
    method.input_proto_type = format!(".{REPLY}");
    method.input_type = REPLY_MESSAGE.to_owned();
    method.output_proto_type = format!(".{EMPTY}");
    method.output_type = "()".to_owned();
}

#[cfg(test)]
mod tests;
