//! Wire compatibility checks between two versions of an application.
//!
//! The checks follow protobuf's [rules for updating a message type][rules], under which field numbers matter and field
//! names do not. Renumbering a field is still reported, because it is almost always a mistake. Packages, services and
//! methods are identified by name on the wire, so renaming them is a breaking change.
//!
//! During a rolling upgrade both versions call each other, so compatibility is checked in both directions. Additions
//! are compatible, with the exception of required fields, but the new version must not rely on an addition until the
//! old version is no longer running.
//!
//! Methods that are defined in Rust are compared by their [signatures](crate::signature), in which names do matter.
//!
//! A method can be removed once the old version has marked it as retired, since that version no longer calls it.
//!
//! [rules]: https://protobuf.dev/programming-guides/proto3/#updating

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use prost_reflect::{
    Cardinality, EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor, ServiceDescriptor,
};
use serde::{Serialize, Serializer};

use crate::{
    routing,
    signature::{Signature, is_rust_method},
};

/// A breaking change between two versions of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[non_exhaustive]
pub struct Difference {
    /// Fully qualified name of the service, method, field or enum value that changed.
    pub what: String,
    /// The rule that was violated. Its string form is stable, so scripts can match on it.
    pub rule: Rule,
    /// Human-readable description of the change.
    pub problem: String,
}

/// A compatibility rule that a change can violate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Rule {
    /// A service was removed.
    ServiceRemoved,
    /// A method was removed without being retired first.
    MethodRemoved,
    /// A method is no longer an event subscriber, which would expose it to clients.
    SubscriberOpened,
    /// A method's request or response changed between unary and streaming.
    MethodStreaming,
    /// A reply method's `reply_to` option changed to a method with incompatible request or response types.
    ReplyTarget,
    /// The arguments, result or error enum of a Rust method changed incompatibly.
    Signature,
    /// A field was removed without reserving its number.
    FieldRemoved,
    /// A field's number changed.
    FieldNumber,
    /// A field's type changed to one with an incompatible wire encoding.
    FieldType,
    /// A field changed between singular and repeated.
    FieldCardinality,
    /// A field is no longer grouped with the same fields in a `oneof`.
    FieldOneof,
    /// A required field was added or removed, or a field changed between required and optional.
    FieldRequired,
    /// An enum value was removed without reserving its number.
    EnumValueRemoved,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ServiceRemoved => "service-removed",
            Self::MethodRemoved => "method-removed",
            Self::SubscriberOpened => "subscriber-opened",
            Self::MethodStreaming => "method-streaming",
            Self::ReplyTarget => "reply-target",
            Self::Signature => "signature",
            Self::FieldRemoved => "field-removed",
            Self::FieldNumber => "field-number",
            Self::FieldType => "field-type",
            Self::FieldCardinality => "field-cardinality",
            Self::FieldOneof => "field-oneof",
            Self::FieldRequired => "field-required",
            Self::EnumValueRemoved => "enum-value-removed",
        })
    }
}

impl Serialize for Rule {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Compares two versions of a set of services and returns all breaking changes in sorted order.
pub fn compare(old: &[ServiceDescriptor], new: &[ServiceDescriptor]) -> Vec<Difference> {
    let new: BTreeMap<&str, &ServiceDescriptor> = new.iter().map(|service| (service.full_name(), service)).collect();
    let mut comparison = Comparison::default();
    for service in old {
        match new.get(service.full_name()) {
            Some(new) => comparison.service(service, new),
            // A service can be removed if all of its methods were retired.
            None if service.methods().len() > 0 && service.methods().all(|method| has_option(&method, RETIRED)) => {}
            None => comparison.report(
                service.full_name(),
                Rule::ServiceRemoved,
                "service was removed; retire all of its methods in an earlier release first",
            ),
        }
    }
    comparison.found.into_iter().collect()
}

/// Returns the Rust types in `services` that [`compare`] cannot see into, each with the methods that use it.
#[must_use]
pub fn opaque_types(services: &[ServiceDescriptor]) -> BTreeMap<String, BTreeSet<String>> {
    let mut types: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for method in services.iter().flat_map(ServiceDescriptor::methods) {
        let Some(signature) = Signature::of(&method) else { continue };
        for name in signature.opaque_types() {
            types.entry(name.clone()).or_default().insert(path_of(&method));
        }
    }
    types
}

fn path_of(method: &MethodDescriptor) -> String {
    format!("{}/{}", method.parent_service().full_name(), method.name())
}

/// Returns the code that retires a method.
fn retirement(method: &MethodDescriptor) -> &'static str {
    if is_rust_method(method) { "`#[retired]`" } else { "`option (outpost.v1.retired) = true;`" }
}

const INTERNAL: &str = "outpost.v1.internal";
const RETIRED: &str = "outpost.v1.retired";
const SUBSCRIBE: &str = "outpost.v1.subscribe";

fn has_option(method: &MethodDescriptor, name: &str) -> bool {
    method.options().extensions().any(|(option, value)| option.full_name() == name && value.as_bool() == Some(true))
}

#[derive(Default)]
struct Comparison {
    found: BTreeSet<Difference>,
    /// Pairs of type names that have already been visited. This prevents infinite recursion on recursive types.
    seen: BTreeSet<(String, String)>,
}

impl Comparison {
    fn report(&mut self, what: &str, rule: Rule, problem: impl Into<String>) {
        self.found.insert(Difference { what: what.to_owned(), rule, problem: problem.into() });
    }

    fn service(&mut self, old: &ServiceDescriptor, new: &ServiceDescriptor) {
        let methods: BTreeMap<String, MethodDescriptor> =
            new.methods().map(|method| (method.name().to_owned(), method)).collect();
        for old in old.methods() {
            let path = path_of(&old);
            let Some(new) = methods.get(old.name()) else {
                if !has_option(&old, RETIRED) {
                    let problem =
                        format!("method was removed; mark it with {} in an earlier release first", retirement(&old));
                    self.report(&path, Rule::MethodRemoved, problem);
                }
                continue;
            };
            if has_option(&old, SUBSCRIBE) && ![SUBSCRIBE, RETIRED, INTERNAL].iter().any(|name| has_option(new, name)) {
                let problem = format!(
                    "method has stopped subscribing to its event, so clients would be able to call it; mark it with {}",
                    retirement(new)
                );
                self.report(&path, Rule::SubscriberOpened, problem);
            }
            let kind = |method: &MethodDescriptor| match (method.is_client_streaming(), method.is_server_streaming()) {
                (false, false) => "unary",
                (false, true) => "server streaming",
                (true, false) => "client streaming",
                (true, true) => "bidirectional streaming",
            };
            if kind(&old) != kind(new) {
                self.report(
                    &path,
                    Rule::MethodStreaming,
                    format!("method changed from {} to {}", kind(&old), kind(new)),
                );
            }
            if is_rust_method(&old) || is_rust_method(new) {
                self.signature(&path, &old, new);
                continue;
            }
            self.message(&old.input(), &new.input());
            self.message(&old.output(), &new.output());
            if let Some(old) = routing::reply_target(&old)
                && let Some(new) = routing::reply_target(new)
            {
                self.reply_target(&path, &old, &new);
            }
        }
    }

    fn signature(&mut self, path: &str, old: &MethodDescriptor, new: &MethodDescriptor) {
        if old.input().full_name() != new.input().full_name() || is_rust_method(old) != is_rust_method(new) {
            let problem = "method is defined in another way in each version; add a new method and retire this one";
            return self.report(path, Rule::Signature, problem);
        }
        let Some(old) = Signature::of(old) else { return };
        let Some(new) = Signature::of(new) else { return };
        for problem in old.breaking_changes(&new) {
            self.report(path, Rule::Signature, problem);
        }
    }

    /// Compares the targets of a reply method. Pending replies contain the old target's messages, but are decoded as
    /// the new target's.
    fn reply_target(&mut self, path: &str, old: &MethodDescriptor, new: &MethodDescriptor) {
        let mut types = Self::default();
        types.message(&old.input(), &new.input());
        types.message(&old.output(), &new.output());
        if old.full_name() == new.full_name() {
            self.found.extend(types.found);
        } else if !types.found.is_empty() {
            let problem = format!(
                "`reply_to` changed from `{}` to `{}`, which has incompatible message types; add a new reply method \
                 and retire this one",
                old.full_name(),
                new.full_name()
            );
            self.report(path, Rule::ReplyTarget, problem);
        }
    }

    fn message(&mut self, old: &MessageDescriptor, new: &MessageDescriptor) {
        if !self.seen.insert((old.full_name().to_owned(), new.full_name().to_owned())) {
            return;
        }
        for field in old.fields() {
            let what = format!("{}.{}", old.full_name(), field.name());
            // Check by name first, because matching by number alone would miss two fields that swapped numbers.
            let moved = new.get_field_by_name(field.name()).filter(|moved| moved.number() != field.number());
            match (moved, new.get_field(field.number())) {
                (Some(moved), _) => {
                    let problem = format!("field number changed from {} to {}", field.number(), moved.number());
                    self.report(&what, Rule::FieldNumber, problem);
                }
                (None, Some(new)) => self.field(&what, &field, &new),
                (None, None) => self.removed(&what, &field, new),
            }
        }
        for field in new.fields().filter(|field| field.is_required() && old.get_field(field.number()).is_none()) {
            let what = format!("{}.{}", new.full_name(), field.name());
            self.report(&what, Rule::FieldRequired, "required field was added, but the old version does not send it");
        }
    }

    fn removed(&mut self, what: &str, field: &FieldDescriptor, new: &MessageDescriptor) {
        let number = field.number();
        if field.is_required() {
            return self.report(
                what,
                Rule::FieldRequired,
                "required field was removed, but the old version still expects it",
            );
        }
        if !new.reserved_ranges().any(|range| range.contains(&number)) {
            let problem = format!(
                "field was removed without reserving its number; add `reserved {number};` to prevent it from being \
                 reused"
            );
            self.report(what, Rule::FieldRemoved, problem);
        }
    }

    fn field(&mut self, what: &str, old: &FieldDescriptor, new: &FieldDescriptor) {
        let is_repeated = |field: &FieldDescriptor| field.cardinality() == Cardinality::Repeated;
        if is_repeated(old) != is_repeated(new) {
            let cardinality_name = |field| if is_repeated(field) { "repeated" } else { "singular" };
            self.report(
                what,
                Rule::FieldCardinality,
                format!("field changed from {} to {}", cardinality_name(old), cardinality_name(new)),
            );
        }
        if old.is_required() != new.is_required() {
            let presence_name = |field: &FieldDescriptor| if field.is_required() { "required" } else { "optional" };
            self.report(
                what,
                Rule::FieldRequired,
                format!("field changed from {} to {}", presence_name(old), presence_name(new)),
            );
        }
        // A oneof with a single field is encoded just like a regular field, so we compare the field's siblings rather
        // than oneof membership itself. Siblings that exist in only one version are ignored.
        let oneof = |field: &FieldDescriptor| -> Option<BTreeSet<u32>> {
            let oneof = field.containing_oneof().filter(|oneof| !oneof.is_synthetic())?;
            Some(oneof.fields().map(|field| field.number()).collect())
        };
        let others = |field: &FieldDescriptor, of: &MessageDescriptor| -> BTreeSet<u32> {
            let together = oneof(field).unwrap_or_default();
            together.into_iter().filter(|number| *number != field.number() && of.get_field(*number).is_some()).collect()
        };
        if others(old, new.parent_message()) != others(new, old.parent_message()) {
            self.report(what, Rule::FieldOneof, "field no longer shares a oneof with the same set of fields");
        }
        match (old.kind(), new.kind()) {
            (Kind::Message(old_message), Kind::Message(new_message)) if old.is_group() == new.is_group() => {
                self.message(&old_message, &new_message);
            }
            (Kind::Enum(old), Kind::Enum(new)) => self.values(&old, &new),
            (old_kind, new_kind)
                if wire_encoding(&old_kind) != wire_encoding(&new_kind) || old.is_group() != new.is_group() =>
            {
                self.report(what, Rule::FieldType, format!("field type changed from {old_kind:?} to {new_kind:?}"));
            }
            _ => {}
        }
    }

    fn values(&mut self, old: &EnumDescriptor, new: &EnumDescriptor) {
        if !self.seen.insert((old.full_name().to_owned(), new.full_name().to_owned())) {
            return;
        }
        for value in old.values() {
            let number = value.number();
            let is_known =
                new.get_value(number).is_some() || new.reserved_ranges().any(|range| range.contains(&number));
            if !is_known {
                let what = format!("{}.{}", old.full_name(), value.name());
                let problem = format!(
                    "enum value was removed without reserving its number; add `reserved {number};` to prevent it from \
                     being reused"
                );
                self.report(&what, Rule::EnumValueRemoved, problem);
            }
        }
    }
}

/// A class of field types that share a wire encoding and are therefore interchangeable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WireEncoding {
    /// Variable-length integers. Values that do not fit the reader's type are truncated, as in a C cast.
    Varint,
    ZigZag,
    Fixed32,
    Fixed64,
    Float,
    Double,
    String,
    Bytes,
    Message,
}

fn wire_encoding(kind: &Kind) -> WireEncoding {
    match kind {
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => WireEncoding::Varint,
        Kind::Sint32 | Kind::Sint64 => WireEncoding::ZigZag,
        Kind::Fixed32 | Kind::Sfixed32 => WireEncoding::Fixed32,
        Kind::Fixed64 | Kind::Sfixed64 => WireEncoding::Fixed64,
        Kind::Float => WireEncoding::Float,
        Kind::Double => WireEncoding::Double,
        Kind::String => WireEncoding::String,
        Kind::Bytes => WireEncoding::Bytes,
        Kind::Message(_) => WireEncoding::Message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compiles `body` as a `.proto` file, adding the syntax and package lines, and returns its services.
    fn services(body: &str) -> Vec<ServiceDescriptor> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.proto");
        let syntax = if body.contains("required ") { "proto2" } else { "proto3" };
        std::fs::write(&path, format!("syntax = \"{syntax}\";\npackage a;\n{body}")).unwrap();
        let mut compiler = protox::Compiler::new([dir.path(), "proto".as_ref()]).unwrap();
        compiler.open_file(&path).unwrap_or_else(|error| panic!("{error:?}"));
        compiler.descriptor_pool().services().collect()
    }

    /// Returns the breaking changes, each formatted as the item name followed by the rule.
    fn found(old: &str, new: &str) -> Vec<String> {
        let found = compare(&services(old), &services(new));
        found.iter().map(|difference| format!("{} {}", difference.what, difference.rule)).collect()
    }

    /// Returns the source of a service whose request and response message has the given fields.
    fn with(fields: &str) -> String {
        format!("message M {{ {fields} }} service S {{ rpc Do(M) returns (M); }}")
    }

    #[test]
    fn compatible_changes_are_accepted() {
        let same =
            |old: &str, new: &str| assert_eq!(found(&with(old), &with(new)), Vec::<String>::new(), "{old} {new}");
        same("string a = 1;", "string a = 1; string b = 2;");
        same("string a = 1;", "string renamed = 1;");
        same("string a = 1;", "optional string a = 1;");
        same("string a = 1; string b = 2;", "string a = 1; reserved 2;");
        same("int32 a = 1;", "int64 a = 1;");
        same("sint32 a = 1;", "sint64 a = 1;");
        same("bool a = 1;", "uint32 a = 1;");
        same("fixed32 a = 1;", "sfixed32 a = 1;");
        same("repeated int32 a = 1;", "repeated int32 a = 1 [packed = false];");
        same("string a = 1;", "oneof o { string a = 1; }");
        same("oneof o { string a = 1; }", "oneof o { string a = 1; string b = 2; }");
        same("map<string, int32> a = 1;", "map<string, int64> a = 1;");
        same("enum E { X = 0; } E a = 1;", "enum E { Y = 0; Z = 1; } E a = 1;");
        // Type names do not appear on the wire.
        let renamed = "message N { string a = 1; } service S { rpc Do(N) returns (N); rpc Other(N) returns (N); }";
        assert_eq!(found(&with("string a = 1;"), renamed), Vec::<String>::new());
    }

    #[test]
    fn incompatible_changes_are_reported() {
        let is = |old: &str, new: &str, expected: &[&str]| {
            assert_eq!(found(&with(old), &with(new)), expected, "{old} {new}")
        };
        is("string a = 1; string b = 2;", "string a = 1;", &["a.M.b field-removed"]);
        is("string a = 1;", "string a = 2;", &["a.M.a field-number"]);
        let swapped = ["a.M.a field-number", "a.M.b field-number"];
        is("string a = 1; string b = 2;", "string b = 1; string a = 2;", &swapped);
        is("int32 a = 1;", "sint32 a = 1;", &["a.M.a field-type"]);
        is("int32 a = 1;", "fixed32 a = 1;", &["a.M.a field-type"]);
        is("string a = 1;", "bytes a = 1;", &["a.M.a field-type"]);
        is("float a = 1;", "double a = 1;", &["a.M.a field-type"]);
        is("string a = 1;", "repeated string a = 1;", &["a.M.a field-cardinality"]);
        is("map<string, int32> a = 1;", "map<string, string> a = 1;", &["a.M.AEntry.value field-type"]);
        is(
            "string a = 1; string b = 2;",
            "oneof o { string a = 1; string b = 2; }",
            &["a.M.a field-oneof", "a.M.b field-oneof"],
        );
        is("enum E { X = 0; Y = 1; } E a = 1;", "enum E { X = 0; } E a = 1;", &["a.M.E.Y enum-value-removed"]);
        is("enum E { X = 0; Y = 1; } E a = 1;", "enum E { X = 0; reserved 1; } E a = 1;", &[]);
        is("required string a = 1;", "required string a = 1; required string b = 2;", &["a.M.b field-required"]);
        is(
            "required string a = 1;",
            "optional string a = 1; required int32 b = 9;",
            &["a.M.a field-required", "a.M.b field-required"],
        );
    }

    #[test]
    fn services_and_methods_are_compared_by_name() {
        let one = "message M {} service S { rpc A(M) returns (M); rpc B(M) returns (M); }";
        assert_eq!(found(one, "message M {} service S { rpc A(M) returns (M); }"), ["a.S/B method-removed"]);
        assert_eq!(found(one, "message M {} service T { rpc A(M) returns (M); }"), ["a.S service-removed"]);
        let streams = "message M {} service S { rpc A(M) returns (stream M); rpc B(stream M) returns (M); }";
        assert_eq!(found(one, streams), ["a.S/A method-streaming", "a.S/B method-streaming"]);
    }

    #[test]
    fn method_must_be_retired_before_removal() {
        let service = |option: &str| {
            let method = format!("rpc On(M) returns (M) {{ option (outpost.v1.{option}) = true; }}");
            format!("import 'outpost/v1/options.proto'; message M {{}} service S {{ {method} }}")
        };
        let plain = "message M {} service S { rpc On(M) returns (M); }";
        let without = "service S {}";
        assert_eq!(found(&service("subscribe"), without), ["a.S/On method-removed"]);
        assert_eq!(found(&service("subscribe"), plain), ["a.S/On subscriber-opened"]);
        assert_eq!(found(&service("subscribe"), &service("retired")), [""; 0]);
        assert_eq!(found(&service("retired"), without), [""; 0]);
        assert_eq!(found(&service("retired"), "service Other {}"), [""; 0]);
    }

    fn with_reply_to(target: &str) -> String {
        format!(
            "import 'outpost/v1/options.proto'; message M {{ string a = 1; }} message N {{ int32 a = 1; }}
            service S {{
              rpc A(M) returns (M); rpc B(M) returns (M); rpc C(M) returns (N);
              rpc Done(outpost.v1.Reply) returns (M) {{ option (outpost.v1.reply_to) = '{target}'; }}
            }}"
        )
    }

    #[test]
    fn reply_target_must_keep_compatible_types() {
        assert_eq!(found(&with_reply_to("a.S.A"), &with_reply_to("S.B")), [""; 0]);
        assert_eq!(found(&with_reply_to("a.S.A"), &with_reply_to("S.C")), ["a.S/Done reply-target"]);
    }

    #[test]
    fn recursive_types_are_compared_once() {
        let tree =
            |leaf: &str| format!("message T {{ repeated T below = 1; {leaf} }} service S {{ rpc Do(T) returns (T); }}");
        assert_eq!(found(&tree("int32 a = 2;"), &tree("int32 a = 2;")), Vec::<String>::new());
        assert_eq!(found(&tree("int32 a = 2;"), &tree("string a = 2;")), ["a.T.a field-type"]);
    }
}
