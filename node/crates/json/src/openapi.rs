//! Generates an OpenAPI 3.1 document for an application's JSON API.
//!
//! **Invariant:** every operation in the document can be called from a generated client. For this reason, the document
//! omits streaming methods, Connect `GET` requests and paths containing `**`, none of which OpenAPI can express.
//! Map-typed query parameters are also omitted because generators encode them inconsistently. For example,
//! openapi-python-client 0.29.1 sends `?color=red` instead of `?labels[color]=red`.

mod rust_types;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use outpost_proto::signature::Signature;
use serde_json::{Map, Value, json};

use crate::{
    api::JsonApi,
    code::CODE_NAMES,
    comments::Comments,
    http_rule::{BodyMapping, HttpRule},
    method::JsonMethod,
    schema::{Cardinality, Field, FieldKind, Integer, JsonForm, Message, MessageId, Schema},
    template::PathSegment,
};

const JSON: &str = "application/json";
const BYTES: &str = "application/octet-stream";
const CONNECT_ERROR: &str = "connect.Error";
const RULE_ERROR: &str = "rule.Error";
/// Maximum nesting depth of documented query parameters. A limit is needed because messages can be recursive.
const QUERY_DEPTH: usize = 3;

/// Generates an OpenAPI document for all unary methods whose gRPC path satisfies `is_public`.
pub fn openapi(
    api: &JsonApi,
    is_public: impl Fn(&str) -> bool,
    comments: &Comments,
    title: &str,
    version: &str,
) -> Value {
    let mut document = OpenApiBuilder {
        schema: &api.schema,
        comments,
        paths: json!({}),
        components: Map::new(),
        ids: BTreeSet::new(),
    };
    // Add HTTP rules before Connect endpoints, so that they get the operation IDs without a numeric suffix.
    let mut shapes = BTreeMap::new();
    let is_listed = |method: &JsonMethod| method.is_unary() && is_public(&method.path);
    let is_callable =
        |rule: &&Arc<HttpRule>| is_listed(&rule.method) && !rule.template.segments.contains(&PathSegment::Many);
    let mut rules: Vec<_> = api.rules.iter().filter(is_callable).collect();
    rules.sort_by_key(|rule| rule.binding);
    for rule in rules {
        document.rule(rule, &mut shapes);
    }
    let methods = || api.methods.values().filter(|method| is_listed(method));
    for method in methods() {
        match &method.signature {
            Some(signature) => document.rust_method(method, signature),
            None => document.connect(method),
        }
    }
    let services: BTreeSet<&str> = methods().map(|method| names(method).0).collect();
    let tags: Vec<_> =
        services.into_iter().map(|name| with_description(json!({"name": name}), comments.of(name))).collect();
    json!({
        "openapi": "3.1.0",
        "info": {"title": title, "version": version},
        "tags": tags,
        "paths": document.paths,
        "components": {"schemas": document.components},
    })
}

/// Splits a method's path into the fully qualified service name and the method name.
fn names(method: &JsonMethod) -> (&str, &str) {
    method.path[1..].split_once('/').unwrap_or_default()
}

/// Sets the `description` of an item to the given paragraphs, skipping empty ones.
fn with_description<'a>(mut item: Value, paragraphs: impl IntoIterator<Item = &'a str>) -> Value {
    let paragraphs: Vec<&str> = paragraphs.into_iter().filter(|text| !text.is_empty()).collect();
    if !paragraphs.is_empty() {
        item["description"] = paragraphs.join("\n\n").into();
    }
    item
}

/// Returns the `Idempotency-Key` parameter if the method modifies an entity.
fn idempotency_key(method: &JsonMethod) -> Option<Value> {
    (method.has_entity && !method.is_safe).then(|| {
        json!({
            "name": "Idempotency-Key",
            "in": "header",
            "description": "A unique key for this request. If the entity is durable, retries with the same key take \
                            effect only once.",
            "schema": {"type": "string", "pattern": "^[!-~]{1,255}$"},
        })
    })
}

fn connect_error() -> Value {
    let detail = json!({"type": "object", "properties": {"type": {"type": "string"}, "value": bytes()}});
    json!({"type": "object", "required": ["code"], "properties": {
        "code": {"type": "string", "enum": CODE_NAMES[1..]},
        "message": {"type": "string"},
        "details": {"type": "array", "items": detail},
    }})
}

fn rule_error() -> Value {
    json!({"type": "object", "description": "A google.rpc.Status.", "required": ["code"], "properties": {
        "code": {"type": "integer", "minimum": 1, "maximum": CODE_NAMES.len() - 1},
        "message": {"type": "string"},
        "details": {"type": "array", "items": any()},
    }})
}

fn any() -> Value {
    json!({"type": "object", "properties": {"@type": {"type": "string"}}, "additionalProperties": true})
}

/// Returns the schema for an integer type.
///
/// 64-bit integers are encoded as strings, so they are constrained by a pattern rather than a range.
fn integer(integer: Integer) -> Value {
    let range = integer.range();
    let format = format!("{}int{}", if integer.signed { "" } else { "u" }, integer.bits);
    match (integer.bits, integer.signed) {
        (64, true) => json!({"type": "string", "format": format, "pattern": "^-?[0-9]{1,19}$"}),
        (64, false) => json!({"type": "string", "format": format, "pattern": "^[0-9]{1,20}$"}),
        _ => {
            json!({"type": "integer", "format": format, "minimum": *range.start() as i64, "maximum": *range.end() as i64})
        }
    }
}

struct OpenApiBuilder<'s> {
    schema: &'s Schema,
    comments: &'s Comments,
    paths: Value,
    components: Map<String, Value>,
    ids: BTreeSet<String>,
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

fn content(media_type: &str, schema: &Value) -> Value {
    json!({media_type: {"schema": schema}})
}

fn binary() -> Value {
    content(BYTES, &json!({"type": "string", "format": "binary"}))
}

fn bytes() -> Value {
    json!({"type": "string", "contentEncoding": "base64"})
}

impl<'s> OpenApiBuilder<'s> {
    /// Builds an operation without parameters or a request body. `error` is the schema name for error responses.
    fn operation(&mut self, method: &JsonMethod, response: &Value, error: &str) -> Value {
        let (service, name) = names(method);
        let mut numbered = std::iter::once(String::new()).chain((2..).map(|number| format!("_{number}")));
        let id = numbered
            .find_map(|suffix| Some(format!("{service}.{name}{suffix}")).filter(|id| self.ids.insert(id.clone())));
        let operation = json!({"operationId": id, "summary": name, "tags": [service], "responses": {
            "200": {"description": "Successful response.", "content": response},
            "default": {"description": "Error response.", "content": content(JSON, &reference(error))},
        }});
        with_description(operation, self.comments.of(&format!("{service}.{name}")))
    }

    fn connect(&mut self, method: &JsonMethod) {
        self.components.entry(CONNECT_ERROR).or_insert_with(connect_error);
        let request = content(JSON, &self.message(method.input));
        let response = content(JSON, &self.message(method.output));
        let mut post = self.operation(method, &response, CONNECT_ERROR);
        if let Some(parameter) = idempotency_key(method) {
            post["parameters"] = json!([parameter]);
        }
        post["requestBody"] = json!({"required": true, "content": request});
        self.paths[&method.path]["post"] = post;
    }

    fn rust_method(&mut self, method: &JsonMethod, signature: &Signature) {
        let (service, _) = names(method);
        self.components.entry(CONNECT_ERROR).or_insert_with(connect_error);
        let response = rust_types::add(&signature.response, service, &mut self.components);
        let mut post = self.operation(method, &content(JSON, &response), CONNECT_ERROR);
        if let Some(refusal) = &signature.refusal {
            let mut error = connect_error();
            error["properties"]["refusal"] = rust_types::add(refusal, service, &mut self.components);
            post["responses"]["4XX"] =
                json!({"description": "The call was refused.", "content": content(JSON, &error)});
        }
        let arguments = rust_types::add(&signature.arguments, service, &mut self.components);
        post["requestBody"] = json!({"required": signature.requires_arguments(), "content": content(JSON, &arguments)});

        let mut path = method.path.clone();
        let mut parameters = Vec::new();
        if signature.has_key {
            path += "/{key}";
            parameters.push(json!({"name": "key", "in": "path", "required": true, "schema": {"type": "string"}}));
        }
        parameters.extend(idempotency_key(method));
        post["parameters"] = parameters.into();
        self.paths[path]["post"] = post;
    }

    fn comment(&self, message: &Message, field: &Field) -> Option<&'s str> {
        self.comments.of(&format!("{}.{}", message.name, field.name))
    }

    /// Adds the operation for an HTTP rule.
    ///
    /// OpenAPI forbids paths that differ only in their parameter names, so `shapes` records the names that were first
    /// used for each path, and later rules reuse them.
    fn rule(&mut self, rule: &HttpRule, shapes: &mut BTreeMap<(Vec<PathSegment>, String), Vec<String>>) {
        let schema = self.schema;
        let template = &rule.template;
        let method = &rule.method;
        let verb = rule.verb.to_ascii_lowercase();
        // OpenAPI cannot describe custom HTTP methods or the `*` wildcard.
        if !["get", "put", "post", "delete", "patch", "head", "options"].contains(&verb.as_str()) {
            return;
        }
        let names = shapes.entry((template.segments.clone(), template.verb.clone())).or_default();
        let mut path = String::new();
        let mut parameters = Vec::new();
        for (index, segment) in template.segments.iter().enumerate() {
            if let PathSegment::Literal(literal) = segment {
                path += &format!("/{literal}");
                continue;
            }
            // A wildcard only corresponds to a request field if a variable captures exactly this segment.
            let whole = template.variables.iter().find(|(_, range)| *range == (index..index + 1)).map(|(name, _)| name);
            if names.len() == parameters.len() {
                let collection = path.rsplit('/').next().filter(|last| !last.contains('{')).unwrap_or_default();
                // Replace punctuation, because generators interpret a dot as access to a nested property.
                let name = whole.cloned().unwrap_or_else(|| format!("{collection}Id"));
                let name = name.replace(|ch: char| !ch.is_ascii_alphanumeric(), "_");
                names.push(if names.contains(&name) { format!("{name}{index}") } else { name });
            }
            let field = whole.and_then(|name| schema.path(method.input, name)?.pop());
            let name = &names[parameters.len()];
            let value = field.map_or(json!({"type": "string"}), |field| self.field(field));
            let parameter = json!({"name": name, "in": "path", "required": true, "schema": value});
            let comment = field.and_then(|field| self.comment(schema.get(method.input), field));
            parameters.push(with_description(parameter, comment));
            path += &format!("/{{{name}}}");
        }
        let input = schema.get(method.input);
        let dotted =
            |path: Vec<&Field>| path.iter().map(|field| field.json_name.as_str()).collect::<Vec<_>>().join(".");
        let mut bound: Vec<_> =
            template.variables.iter().filter_map(|(name, _)| schema.path(method.input, name)).map(dotted).collect();
        let body = match rule.body {
            BodyMapping::None => None,
            _ if rule.has_raw_request => Some(binary()),
            BodyMapping::All => Some(content(JSON, &self.message(method.input))),
            BodyMapping::Field(field) => Some(content(JSON, &self.field(&input.fields[field]))),
        };
        if let BodyMapping::Field(field) = rule.body {
            bound.push(input.fields[field].json_name.clone());
        }
        if rule.body != BodyMapping::All {
            self.query(method.input, "", &bound, &mut parameters);
        }
        let response = match rule.response_field {
            _ if rule.has_raw_response => binary(),
            Some(field) => content(JSON, &self.field(&schema.get(method.output).fields[field])),
            None => content(JSON, &self.message(method.output)),
        };
        self.components.entry(RULE_ERROR).or_insert_with(rule_error);
        let mut operation = self.operation(method, &response, RULE_ERROR);
        parameters.extend(idempotency_key(method));
        operation["parameters"] = parameters.into();
        if let Some(body) = body {
            operation["requestBody"] = json!({"required": true, "content": body});
        }
        self.paths[path + &template.verb][verb] = operation;
    }

    /// Adds a parameter for each field that can be set in the query string.
    fn query(&mut self, of: MessageId, prefix: &str, bound: &[String], parameters: &mut Vec<Value>) {
        let schema = self.schema;
        for field in &schema.get(of).fields {
            let name = format!("{prefix}{}", field.json_name);
            let is_text = match field.kind {
                _ if bound.contains(&name) => false,
                FieldKind::Message(id) => match schema.get(id).form {
                    JsonForm::Object
                        if field.cardinality == Cardinality::Optional && name.split('.').count() < QUERY_DEPTH =>
                    {
                        self.query(id, &format!("{name}."), bound, parameters);
                        false
                    }
                    JsonForm::Object | JsonForm::Any | JsonForm::Value => false,
                    JsonForm::Unwrapped => schema.get(id).fields[0].cardinality == Cardinality::Implicit,
                    JsonForm::Timestamp | JsonForm::Duration | JsonForm::FieldMask => true,
                },
                FieldKind::Group(_) | FieldKind::Null => false,
                _ => true,
            };
            if is_text {
                let parameter = json!({"name": name, "in": "query", "schema": self.field(field)});
                parameters.push(with_description(parameter, self.comment(schema.get(of), field)));
            }
        }
    }

    fn message(&mut self, id: MessageId) -> Value {
        let message = self.schema.get(id);
        match message.form {
            JsonForm::Object => {}
            JsonForm::Unwrapped => return self.field(&message.fields[0]),
            JsonForm::Value => return json!({}),
            JsonForm::Any => return any(),
            JsonForm::Timestamp => return json!({"type": "string", "format": "date-time"}),
            JsonForm::Duration => return json!({"type": "string", "pattern": r"^-?[0-9]+(\.[0-9]{1,9})?s$"}),
            JsonForm::FieldMask => return json!({"type": "string", "format": "field-mask"}),
        }
        if !self.components.contains_key(&message.name) {
            // Insert a placeholder first, so that recursive messages don't cause infinite recursion.
            self.components.insert(message.name.clone(), Value::Null);
            let property = |field: &Field| {
                let members =
                    message.fields.iter().filter(|it| it.oneof == field.oneof).map(|it| it.json_name.as_str());
                let oneof = field
                    .oneof
                    .map(|_| format!("At most one of {} can be set.", members.collect::<Vec<_>>().join(", ")));
                let paragraphs = self.comment(message, field).into_iter().chain(oneof.as_deref());
                (field.json_name.clone(), with_description(self.field(field), paragraphs))
            };
            let properties: Map<_, _> = message.fields.iter().map(property).collect();
            let object = json!({"type": "object", "properties": properties});
            self.components[&message.name] = with_description(object, self.comments.of(&message.name));
        }
        reference(&message.name)
    }

    fn field(&mut self, field: &Field) -> Value {
        match field.cardinality {
            Cardinality::Implicit | Cardinality::Optional => self.value(&field.kind),
            Cardinality::List => json!({"type": "array", "items": self.value(&field.kind)}),
            Cardinality::Map(entry) => {
                json!({"type": "object", "additionalProperties": self.field(&self.schema.get(entry).fields[1])})
            }
        }
    }

    fn value(&mut self, kind: &FieldKind) -> Value {
        let float = |format| json!({"anyOf": [{"type": "number", "format": format}, {"type": "string", "enum": ["NaN", "Infinity", "-Infinity"]}]});
        match kind {
            FieldKind::Double => float("double"),
            FieldKind::Float => float("float"),
            FieldKind::Integer(kind) => integer(*kind),
            FieldKind::Bool => json!({"type": "boolean"}),
            FieldKind::String => json!({"type": "string"}),
            FieldKind::Bytes => bytes(),
            FieldKind::Null => json!({"type": "null"}),
            FieldKind::Enum(values) => {
                let names: Vec<String> = values.values().map(|value| value.name().to_owned()).collect();
                let name = values.full_name();
                let line =
                    |value: &String| Some(format!("- `{value}`: {}\n", self.comments.of(&format!("{name}.{value}"))?));
                let list: String = names.iter().filter_map(line).collect();
                let paragraphs = self.comments.of(name).into_iter().chain([list.trim_end()]);
                self.components
                    .insert(name.to_owned(), with_description(json!({"type": "string", "enum": names}), paragraphs));
                reference(name)
            }
            FieldKind::Message(id) | FieldKind::Group(id) => self.message(*id),
        }
    }
}
