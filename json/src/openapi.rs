//! Describes a program's JSON API in OpenAPI 3.1.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use crate::{
    api::Api,
    code::CODE_NAMES,
    http_rule::{Body, HttpRule},
    method::Method,
    schema::{Field, Form, Integer, Kind, MessageId, Schema, Shape},
    template::Segment,
};

const JSON: &str = "application/json";
const ERROR: &str = "connect.Error";
/// The most fields in the name of a listed query parameter. Messages may contain themselves.
const QUERY_DEPTH: usize = 3;

/// Returns the document with each method that takes a single request.
pub fn openapi(api: &Api, title: &str, version: &str) -> Value {
    let mut document = Document { schema: &api.schema, paths: json!({}), components: Map::new(), ids: BTreeSet::new() };
    // Rules come first, and so get the plain names in generated clients.
    let mut shapes = BTreeMap::new();
    for rule in api.rules.iter() {
        document.rule(rule, &mut shapes);
    }
    for method in api.methods.values().filter(|method| !method.streams_requests) {
        document.connect(method);
    }
    let detail = json!({"type": "object", "properties": {"type": {"type": "string"}, "value": bytes()}});
    let error = json!({"type": "object", "required": ["code"], "properties": {
        "code": {"type": "string", "enum": CODE_NAMES[1..]},
        "message": {"type": "string"},
        "details": {"type": "array", "items": detail},
    }});
    document.components.insert(ERROR.to_owned(), error);
    json!({
        "openapi": "3.1.0",
        "info": {"title": title, "version": version},
        "paths": document.paths,
        "components": {"schemas": document.components},
    })
}

struct Document<'s> {
    schema: &'s Schema,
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

fn bytes() -> Value {
    json!({"type": "string", "contentEncoding": "base64"})
}

impl Document<'_> {
    fn operation(&mut self, method: &Method, response: &Value) -> Value {
        let (service, name) = method.path[1..].split_once('/').unwrap_or_default();
        let mut numbered = std::iter::once(String::new()).chain((2..).map(|number| format!("_{number}")));
        let id = numbered
            .find_map(|suffix| Some(format!("{service}.{name}{suffix}")).filter(|id| self.ids.insert(id.clone())));
        let description = if method.streams_responses { "A stream of responses." } else { "The response." };
        json!({"operationId": id, "summary": name, "tags": [service], "responses": {
            "200": {"description": description, "content": response},
            "default": {"description": "An error.", "content": content(JSON, &reference(ERROR))},
        }})
    }

    fn connect(&mut self, method: &Method) {
        let media_type = if method.is_unary() { JSON } else { "application/connect+json" };
        let [request, response] = [method.input, method.output].map(|id| content(media_type, &self.message(id)));
        let mut post = self.operation(method, &response);
        post["requestBody"] = json!({"required": true, "content": request});
        self.paths[&method.path]["post"] = post;
        if method.is_safe && method.is_unary() {
            let mut get = self.operation(method, &response);
            get["parameters"] = json!([
                {"name": "encoding", "in": "query", "required": true, "schema": {"type": "string", "enum": ["json"]}},
                {"name": "message", "in": "query", "required": true, "content": request},
            ]);
            self.paths[&method.path]["get"] = get;
        }
    }

    /// Adds a rule. OpenAPI forbids paths that differ only in names, so `shapes` has the first names of each path.
    fn rule(&mut self, rule: &HttpRule, shapes: &mut BTreeMap<Vec<Segment>, Vec<String>>) {
        let schema = self.schema;
        let template = &rule.template;
        let method = &rule.method;
        let verb = rule.verb.to_ascii_lowercase();
        if !["get", "put", "post", "delete", "patch", "head", "options"].contains(&verb.as_str()) {
            return;
        }
        let names = shapes.entry(template.segments.clone()).or_default();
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
                let name = whole.cloned().unwrap_or_else(|| format!("{collection}Id"));
                names.push(if names.contains(&name) { format!("{name}{index}") } else { name });
            }
            let field = whole.and_then(|name| schema.path(method.input, name)?.pop());
            let name = &names[parameters.len()];
            let value = field.map_or(json!({"type": "string"}), |field| self.field(field));
            parameters.push(json!({"name": name, "in": "path", "required": true, "schema": value}));
            path += &format!("/{{{name}}}");
        }
        let input = schema.get(method.input);
        let dotted =
            |path: Vec<&Field>| path.iter().map(|field| field.json_name.as_str()).collect::<Vec<_>>().join(".");
        let mut bound: Vec<_> =
            template.variables.iter().filter_map(|(name, _)| schema.path(method.input, name)).map(dotted).collect();
        let body = match rule.body {
            Body::Nothing => None,
            Body::All => Some(self.message(method.input)),
            Body::Field(field) => {
                bound.push(input.fields[field].json_name.clone());
                Some(self.field(&input.fields[field]))
            }
        };
        if rule.body != Body::All {
            self.query(method.input, "", &bound, &mut parameters);
        }
        let response = match rule.response_field {
            Some(field) => self.field(&schema.get(method.output).fields[field]),
            None => self.message(method.output),
        };
        let line = json!({"type": "object", "properties": {"result": response, "error": reference(ERROR)}});
        let response =
            if method.is_unary() { content(JSON, &response) } else { content("application/x-ndjson", &line) };
        let mut operation = self.operation(method, &response);
        operation["parameters"] = parameters.into();
        if let Some(body) = body {
            operation["requestBody"] = json!({"required": true, "content": content(JSON, &body)});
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
            parameters.extend(is_text.then(|| json!({"name": name, "in": "query", "schema": self.field(field)})));
        }
    }

    fn message(&mut self, id: MessageId) -> Value {
        let message = self.schema.get(id);
        match message.form {
            Form::Object => {}
            Form::Unwrapped => return self.field(&message.fields[0]),
            Form::Value => return json!({}),
            Form::Any => {
                return json!({"type": "object", "properties": {"@type": {"type": "string"}}, "additionalProperties": true});
            }
            Form::Timestamp => return json!({"type": "string", "format": "date-time"}),
            Form::Duration => return json!({"type": "string", "pattern": r"^-?[0-9]+(\.[0-9]{1,9})?s$"}),
            Form::FieldMask => return json!({"type": "string", "format": "field-mask"}),
        }
        if !self.components.contains_key(&message.name) {
            // The name is taken first, since a message may contain itself.
            self.components.insert(message.name.clone(), Value::Null);
            let property = |field: &Field| {
                let mut property = self.field(field);
                if field.oneof.is_some() {
                    let all =
                        message.fields.iter().filter(|it| it.oneof == field.oneof).map(|it| it.json_name.as_str());
                    property["description"] =
                        format!("At most one of {} is set.", all.collect::<Vec<_>>().join(", ")).into();
                }
                (field.json_name.clone(), property)
            };
            let properties: Map<_, _> = message.fields.iter().map(property).collect();
            self.components[&message.name] = json!({"type": "object", "properties": properties});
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
            Kind::Integer(Integer { bits, signed, .. }) => {
                json!({"type": if *bits == 64 { "string" } else { "integer" }, "format": format!("{}int{bits}", if *signed { "" } else { "u" })})
            }
            Kind::Bool => json!({"type": "boolean"}),
            Kind::String => json!({"type": "string"}),
            Kind::Bytes => bytes(),
            Kind::Null => json!({"type": "null"}),
            Kind::Enum(values) => {
                let names: Vec<String> = values.values().map(|value| value.name().to_owned()).collect();
                self.components.insert(values.full_name().to_owned(), json!({"type": "string", "enum": names}));
                reference(values.full_name())
            }
            Kind::Message(id) | Kind::Group(id) => self.message(*id),
        }
    }
}
