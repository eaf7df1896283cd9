//! Parses the `google.api.http` method option and uses it to build requests from a URL and body.
//!
//! The option is specified in <https://google.aip.dev/127>.

use std::sync::Arc;

use prost_reflect::{DynamicMessage, MethodDescriptor, Value};

use crate::{
    field_mask,
    http_body::{self, HttpBody},
    method::JsonMethod,
    query::{self, AssignedFields, ParameterSource, ParameterTarget},
    reader::{JsonReader, ParseTarget, ReadOptions, UnknownNames},
    schema::{Cardinality, Field, JsonForm, Message, Schema},
    template::PathTemplate,
};

/// A binding from an HTTP method and URL template to a gRPC method.
#[derive(Debug)]
pub struct HttpRule {
    /// The gRPC method to call.
    pub method: Arc<JsonMethod>,
    /// Index of this binding within the method: 0 for the primary rule, 1 and up for additional bindings.
    pub(crate) binding: usize,
    /// The HTTP method, such as `GET`, or `*` to match any method.
    pub(crate) verb: String,
    pub(crate) template: PathTemplate,
    pub(crate) body: BodyMapping,
    /// Index of the response field to send instead of the entire response (`response_body`).
    pub response_field: Option<usize>,
    /// Whether the request body is a raw `google.api.HttpBody` rather than JSON.
    pub has_raw_request: bool,
    /// Whether the response body is a raw `google.api.HttpBody` rather than JSON.
    pub has_raw_response: bool,
}

/// The part of the request message that the HTTP body maps to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BodyMapping {
    None,
    All,
    Field(usize),
}

/// Returns the method's `google.api.http` option, followed by its additional bindings.
pub(crate) fn options(method: &MethodDescriptor) -> Vec<DynamicMessage> {
    let options = method.options();
    let Some((_, Value::Message(rule))) = options.extensions().find(|(it, _)| it.full_name() == "google.api.http")
    else {
        return Vec::new();
    };
    let more = rule.get_field_by_name("additional_bindings");
    let more = more.iter().filter_map(|more| more.as_list()).flatten().filter_map(Value::as_message);
    std::iter::once(rule).chain(more).cloned().collect()
}

impl HttpRule {
    pub(crate) fn new(
        schema: &Schema,
        method: &Arc<JsonMethod>,
        binding: usize,
        option: &DynamicMessage,
    ) -> Result<Self, String> {
        let text = |of: &DynamicMessage, name: &str| {
            Some(of.get_field_by_name(name)?.as_str()?.to_owned()).filter(|text| !text.is_empty())
        };
        let standard = |verb: &str| Some((verb.to_ascii_uppercase(), text(option, verb)?));
        let custom = || {
            let custom = option.get_field_by_name("custom")?;
            text(custom.as_message()?, "kind").zip(text(custom.as_message()?, "path"))
        };
        let (verb, path) = ["get", "put", "post", "delete", "patch"]
            .into_iter()
            .find_map(standard)
            .or_else(custom)
            .ok_or("missing URL path")?;
        if method.streams_requests {
            return Err("client-streaming methods are not supported".to_owned());
        }
        let template = PathTemplate::parse(&path).ok_or_else(|| format!("invalid path template `{path}`"))?;
        for (variable, _) in &template.variables {
            let field = schema.path(method.input, variable).and_then(|mut path| path.pop());
            if !field.is_some_and(|field| matches!(field.cardinality, Cardinality::Implicit | Cardinality::Optional)) {
                return Err(format!("path variable `{variable}` does not refer to a singular request field"));
            }
        }
        let field = |of, name: &str| {
            let message = schema.get(of);
            message.find(name).ok_or_else(|| format!("field `{name}` not found in `{}`", message.name))
        };
        let body = match text(option, "body").as_deref() {
            None => BodyMapping::None,
            Some("*") => BodyMapping::All,
            Some(name) => BodyMapping::Field(field(method.input, name)?),
        };
        let response_field = text(option, "response_body").map(|name| field(method.output, &name)).transpose()?;
        let is_raw_body = |of, field: Option<usize>| {
            let message = schema.get(of);
            field
                .map_or(Some(message), |field| schema.single(&message.fields[field]))
                .is_some_and(http_body::is_http_body)
        };
        let has_raw_request = match body {
            BodyMapping::None => false,
            BodyMapping::All => is_raw_body(method.input, None),
            BodyMapping::Field(field) => is_raw_body(method.input, Some(field)),
        };
        let has_raw_response = is_raw_body(method.output, response_field);
        Ok(Self {
            method: Arc::clone(method),
            binding,
            verb,
            template,
            body,
            response_field,
            has_raw_request,
            has_raw_response,
        })
    }

    /// Builds the request message and appends it to `out`.
    ///
    /// Path variables are encoded after the body, so they take precedence if both set the same field.
    pub(crate) fn read(
        &self,
        schema: &Schema,
        options: ReadOptions,
        url: &http::Uri,
        body: &HttpBody<&[u8]>,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let input = schema.get(self.method.input);
        let output = schema.get(self.method.output);
        self.read_body(input, body, &mut JsonReader::new(schema, options, out))?;

        // Unknown enum values in the URL are always rejected, regardless of the options.
        let mut reader = JsonReader::new(schema, ReadOptions { unknown: UnknownNames::Reject, ..options }, out);
        let mut assigned = AssignedFields::default();
        let mut variables = Vec::new();
        let values = self.template.matches(url.path()).unwrap_or_default();
        for ((name, _), text) in self.template.variables.iter().zip(values) {
            let target = ParameterTarget { path: schema.path(self.method.input, name).unwrap_or_default(), key: None };
            assigned.add(schema, &target, ParameterSource::Path).map_err(|problem| parameter_error(name, &problem))?;
            reader.parameter(&target.path, None, &text).map_err(|error| parameter_error(name, &error))?;
            variables.push((numbers(&target.path), text));
        }
        if let BodyMapping::Field(field) = self.body {
            assigned.add(
                schema,
                &ParameterTarget { path: vec![&input.fields[field]], key: None },
                ParameterSource::Body,
            )?;
        }
        let mask = self.mask(schema);
        for (name, text) in query::parameters(url.query().unwrap_or_default()) {
            let name = String::from_utf8_lossy(&name);
            let mut set = || {
                let Some(target) = ParameterTarget::of(schema, input, &name, options.unknown)? else { return Ok(()) };
                let text = str::from_utf8(&text).ok().filter(|_| !name.contains(char::REPLACEMENT_CHARACTER));
                let text = text.ok_or("invalid UTF-8")?;
                let numbers = numbers(&target.path);
                let repeats_path = variables.iter().any(|(known, value)| *known == numbers && value == text);
                let is_empty_mask = text.is_empty() && mask.is_some_and(|(mask, _)| numbers == [mask.number]);
                // It is harmless to repeat a path variable with the same value, and an empty mask is treated as absent.
                if repeats_path || is_empty_mask {
                    return Ok(());
                }
                if self.body == BodyMapping::All {
                    return Err(query::FIELD_IN_BODY.to_owned());
                }
                assigned.add(schema, &target, ParameterSource::Query)?;
                let is_mask = target.path.last().is_some_and(|field| field_mask::is_field_mask(schema, field));
                let messages = [mask.map_or(output, |(_, resource)| resource), input];
                let paths = is_mask.then(|| field_mask::from_url(schema, messages, text));
                let hint = if text.contains(' ') {
                    "; `+` is decoded as a space in URLs, so use `%2B` for a literal plus sign"
                } else {
                    ""
                };
                let set = reader.parameter(&target.path, target.key, paths.as_deref().unwrap_or(text));
                set.map(drop).map_err(|error| format!("{error}{hint}"))
            };
            set().map_err(|problem| parameter_error(&name, &problem))?;
        }
        // If the URL did not set the update mask, derive it from the fields in the body.
        if let Some((mask, resource)) = mask.filter(|(mask, _)| !assigned.has(mask)) {
            let paths = field_mask::paths(schema, resource, body.data).map_err(|error| error.to_string())?;
            // An empty mask would be treated as a full replacement and clear every field.
            if paths.is_empty() {
                return Err(format!(
                    "request body does not contain any `{}` fields; include the fields to update, or set the `{}` \
                     query parameter",
                    resource.name, mask.json_name
                ));
            }
            reader.mask(mask, &paths).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn read_body<'s>(
        &self,
        input: &'s Message,
        body: &HttpBody<&[u8]>,
        reader: &mut JsonReader<'s>,
    ) -> Result<(), String> {
        let field = match self.body {
            // Some clients send an empty object with every request.
            BodyMapping::None if matches!(body.data.trim_ascii(), b"" | b"{}") => return Ok(()),
            BodyMapping::None => {
                return Err("this endpoint does not accept a request body; use query parameters instead".to_owned());
            }
            BodyMapping::All => None,
            BodyMapping::Field(field) => Some(&input.fields[field]),
        };
        if self.has_raw_request {
            reader.encoded(field, &http_body::encode(body));
        } else if !body.data.is_empty() {
            reader
                .read(field.map_or(ParseTarget::Message(input), ParseTarget::Field), body.data)
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// For a `PATCH` rule, returns the update mask field and the message type of the body that the mask applies to.
    fn mask<'s>(&self, schema: &'s Schema) -> Option<(&'s Field, &'s Message)> {
        let input = schema.get(self.method.input);
        if self.verb != "PATCH" || self.has_raw_request {
            return None;
        }
        let BodyMapping::Field(field) = self.body else { return None };
        let resource = schema.single(&input.fields[field]).filter(|message| message.form == JsonForm::Object)?;
        Some((field_mask::field(schema, input)?, resource))
    }
}

fn numbers(path: &[&Field]) -> Vec<u32> {
    path.iter().map(|field| field.number).collect()
}

pub(crate) fn parameter_error(name: &str, problem: &dyn std::fmt::Display) -> String {
    format!("parameter `{name:.80}`: {problem}")
}
