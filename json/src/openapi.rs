//! Describes a program's JSON API in OpenAPI 3.1.
//!
//! **Invariant:** a generated client can call each listed operation. So the document lacks streams, Connect's GET, and
//! paths with `**`, for which OpenAPI has no words. It lacks maps in a query too, about which generators disagree.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::{Map, Value, json};

use crate::{
    api::Api,
    code::CODE_NAMES,
    comments::Comments,
    http_rule::{Body, HttpRule},
    method::Method,
    schema::{Field, Form, Integer, Kind, Message, MessageId, Schema, Shape},
    template::Segment,
};

const JSON: &str = "application/json";
const BYTES: &str = "application/octet-stream";
const CONNECT_ERROR: &str = "connect.Error";
const RULE_ERROR: &str = "rule.Error";
/// The most fields in the name of a listed query parameter. Messages may contain themselves.
const QUERY_DEPTH: usize = 3;

/// Returns the document with each unary method whose path `is_public` accepts.
pub fn openapi(api: &Api, is_public: impl Fn(&str) -> bool, comments: &Comments, title: &str, version: &str) -> Value {
    let mut document =
        Document { schema: &api.schema, comments, paths: json!({}), components: Map::new(), ids: BTreeSet::new() };
    // Rules come first, and so get the plain names in generated clients.
    let mut shapes = BTreeMap::new();
    let is_listed = |method: &Method| method.is_unary() && is_public(&method.path);
    let is_callable =
        |rule: &&Arc<HttpRule>| is_listed(&rule.method) && !rule.template.segments.contains(&Segment::Many);
    let mut rules: Vec<_> = api.rules.iter().filter(is_callable).collect();
    rules.sort_by_key(|rule| rule.binding);
    for rule in rules {
        document.rule(rule, &mut shapes);
    }
    let methods = || api.methods.values().filter(|method| is_listed(method));
    for method in methods() {
        document.connect(method);
    }
    let services: BTreeSet<&str> = methods().map(|method| names(method).0).collect();
    let tags: Vec<_> = services.into_iter().map(|name| described(json!({"name": name}), comments.of(name))).collect();
    json!({
        "openapi": "3.1.0",
        "info": {"title": title, "version": version},
        "tags": tags,
        "paths": document.paths,
        "components": {"schemas": document.components},
    })
}

/// Returns the full name of a method's service, and the method's own name.
fn names(method: &Method) -> (&str, &str) {
    method.path[1..].split_once('/').unwrap_or_default()
}

/// Adds paragraphs to the description of an item.
fn described<'a>(mut item: Value, paragraphs: impl IntoIterator<Item = &'a str>) -> Value {
    let paragraphs: Vec<&str> = paragraphs.into_iter().filter(|text| !text.is_empty()).collect();
    if !paragraphs.is_empty() {
        item["description"] = paragraphs.join("\n\n").into();
    }
    item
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

/// Returns the schema of an integer. One of 64 bits is a string, which has a pattern in place of bounds.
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

struct Document<'s> {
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

impl<'s> Document<'s> {
    /// Returns an operation without its request. `error` is the name of the schema of its errors.
    fn operation(&mut self, method: &Method, response: &Value, error: &str) -> Value {
        let (service, name) = names(method);
        let mut numbered = std::iter::once(String::new()).chain((2..).map(|number| format!("_{number}")));
        let id = numbered
            .find_map(|suffix| Some(format!("{service}.{name}{suffix}")).filter(|id| self.ids.insert(id.clone())));
        let operation = json!({"operationId": id, "summary": name, "tags": [service], "responses": {
            "200": {"description": "The response.", "content": response},
            "default": {"description": "An error.", "content": content(JSON, &reference(error))},
        }});
        described(operation, self.comments.of(&format!("{service}.{name}")))
    }

    fn connect(&mut self, method: &Method) {
        self.components.entry(CONNECT_ERROR).or_insert_with(connect_error);
        let request = content(JSON, &self.message(method.input));
        let response = content(JSON, &self.message(method.output));
        let mut post = self.operation(method, &response, CONNECT_ERROR);
        post["requestBody"] = json!({"required": true, "content": request});
        self.paths[&method.path]["post"] = post;
    }

    fn comment(&self, message: &Message, field: &Field) -> Option<&'s str> {
        self.comments.of(&format!("{}.{}", message.name, field.name))
    }

    /// Adds a rule. OpenAPI forbids paths that differ only in names, so `shapes` has the first names of each path.
    fn rule(&mut self, rule: &HttpRule, shapes: &mut BTreeMap<(Vec<Segment>, String), Vec<String>>) {
        let schema = self.schema;
        let template = &rule.template;
        let method = &rule.method;
        let verb = rule.verb.to_ascii_lowercase();
        if !["get", "put", "post", "delete", "patch", "head", "options"].contains(&verb.as_str()) {
            return;
        }
        let names = shapes.entry((template.segments.clone(), template.verb.clone())).or_default();
        let mut path = String::new();
        let mut parameters = Vec::new();
        for (index, segment) in template.segments.iter().enumerate() {
            if let Segment::Literal(literal) = segment {
                path += &format!("/{literal}");
                continue;
            }
            let whole = template.variables.iter().find(|(_, range)| *range == (index..index + 1)).map(|(name, _)| name);
            if names.len() == parameters.len() {
                let collection = path.rsplit('/').next().filter(|last| !last.contains('{')).unwrap_or_default();
                // Generators take a dot for the way into an object.
                let name = whole.cloned().unwrap_or_else(|| format!("{collection}Id"));
                let name = name.replace(|sign: char| !sign.is_ascii_alphanumeric(), "_");
                names.push(if names.contains(&name) { format!("{name}{index}") } else { name });
            }
            let field = whole.and_then(|name| schema.path(method.input, name)?.pop());
            let name = &names[parameters.len()];
            let value = field.map_or(json!({"type": "string"}), |field| self.field(field));
            let parameter = json!({"name": name, "in": "path", "required": true, "schema": value});
            let comment = field.and_then(|field| self.comment(schema.get(method.input), field));
            parameters.push(described(parameter, comment));
            path += &format!("/{{{name}}}");
        }
        let input = schema.get(method.input);
        let dotted =
            |path: Vec<&Field>| path.iter().map(|field| field.json_name.as_str()).collect::<Vec<_>>().join(".");
        let mut bound: Vec<_> =
            template.variables.iter().filter_map(|(name, _)| schema.path(method.input, name)).map(dotted).collect();
        let body = match rule.body {
            Body::Nothing => None,
            _ if rule.takes_bytes => Some(binary()),
            Body::All => Some(content(JSON, &self.message(method.input))),
            Body::Field(field) => Some(content(JSON, &self.field(&input.fields[field]))),
        };
        if let Body::Field(field) = rule.body {
            bound.push(input.fields[field].json_name.clone());
        }
        if rule.body != Body::All {
            self.query(method.input, "", &bound, &mut parameters);
        }
        let response = match rule.response_field {
            _ if rule.gives_bytes => binary(),
            Some(field) => content(JSON, &self.field(&schema.get(method.output).fields[field])),
            None => content(JSON, &self.message(method.output)),
        };
        self.components.entry(RULE_ERROR).or_insert_with(rule_error);
        let mut operation = self.operation(method, &response, RULE_ERROR);
        operation["parameters"] = parameters.into();
        if let Some(body) = body {
            operation["requestBody"] = json!({"required": true, "content": body});
        }
        self.paths[path + &template.verb][verb] = operation;
    }

    /// Lists the fields that a query can set.
    fn query(&mut self, of: MessageId, prefix: &str, bound: &[String], parameters: &mut Vec<Value>) {
        let schema = self.schema;
        for field in &schema.get(of).fields {
            let name = format!("{prefix}{}", field.json_name);
            let is_text = match field.kind {
                _ if bound.contains(&name) => false,
                Kind::Message(id) => match schema.get(id).form {
                    Form::Object if field.shape == Shape::Optional && name.split('.').count() < QUERY_DEPTH => {
                        self.query(id, &format!("{name}."), bound, parameters);
                        false
                    }
                    Form::Object | Form::Any | Form::Value => false,
                    Form::Unwrapped => schema.get(id).fields[0].shape == Shape::Implicit,
                    Form::Timestamp | Form::Duration | Form::FieldMask => true,
                },
                Kind::Group(_) | Kind::Null => false,
                _ => true,
            };
            if is_text {
                let parameter = json!({"name": name, "in": "query", "schema": self.field(field)});
                parameters.push(described(parameter, self.comment(schema.get(of), field)));
            }
        }
    }

    fn message(&mut self, id: MessageId) -> Value {
        let message = self.schema.get(id);
        match message.form {
            Form::Object => {}
            Form::Unwrapped => return self.field(&message.fields[0]),
            Form::Value => return json!({}),
            Form::Any => return any(),
            Form::Timestamp => return json!({"type": "string", "format": "date-time"}),
            Form::Duration => return json!({"type": "string", "pattern": r"^-?[0-9]+(\.[0-9]{1,9})?s$"}),
            Form::FieldMask => return json!({"type": "string", "format": "field-mask"}),
        }
        if !self.components.contains_key(&message.name) {
            // The name is taken first, since a message may contain itself.
            self.components.insert(message.name.clone(), Value::Null);
            let property = |field: &Field| {
                let rivals = message.fields.iter().filter(|it| it.oneof == field.oneof).map(|it| it.json_name.as_str());
                let oneof =
                    field.oneof.map(|_| format!("At most one of {} is set.", rivals.collect::<Vec<_>>().join(", ")));
                let paragraphs = self.comment(message, field).into_iter().chain(oneof.as_deref());
                (field.json_name.clone(), described(self.field(field), paragraphs))
            };
            let properties: Map<_, _> = message.fields.iter().map(property).collect();
            let object = json!({"type": "object", "properties": properties});
            self.components[&message.name] = described(object, self.comments.of(&message.name));
        }
        reference(&message.name)
    }

    fn field(&mut self, field: &Field) -> Value {
        match field.shape {
            Shape::Implicit | Shape::Optional => self.value(&field.kind),
            Shape::List => json!({"type": "array", "items": self.value(&field.kind)}),
            Shape::Map(entry) => {
                json!({"type": "object", "additionalProperties": self.field(&self.schema.get(entry).fields[1])})
            }
        }
    }

    fn value(&mut self, kind: &Kind) -> Value {
        let float = |format| json!({"anyOf": [{"type": "number", "format": format}, {"type": "string", "enum": ["NaN", "Infinity", "-Infinity"]}]});
        match kind {
            Kind::Double => float("double"),
            Kind::Float => float("float"),
            Kind::Integer(kind) => integer(*kind),
            Kind::Bool => json!({"type": "boolean"}),
            Kind::String => json!({"type": "string"}),
            Kind::Bytes => bytes(),
            Kind::Null => json!({"type": "null"}),
            Kind::Enum(values) => {
                let names: Vec<String> = values.values().map(|value| value.name().to_owned()).collect();
                let name = values.full_name();
                let line =
                    |value: &String| Some(format!("- `{value}`: {}\n", self.comments.of(&format!("{name}.{value}"))?));
                let list: String = names.iter().filter_map(line).collect();
                let paragraphs = self.comments.of(name).into_iter().chain([list.trim_end()]);
                self.components
                    .insert(name.to_owned(), described(json!({"type": "string", "enum": names}), paragraphs));
                reference(name)
            }
            Kind::Message(id) | Kind::Group(id) => self.message(*id),
        }
    }
}
