//! Reads the option `google.api.http` of a method, and builds a request from a URL and a body by such a rule.
//!
//! The option is specified in <https://google.aip.dev/127>.

use std::sync::Arc;

use prost_reflect::{DynamicMessage, MethodDescriptor, Value};

use crate::{
    field_mask,
    http_body::{self, HttpBody},
    method::Method,
    query::{self, Claims, Source, Target},
    reader::{Part, ReadOptions, Reader, UnknownNames},
    schema::{Field, Form, Message, Schema, Shape},
    template::Template,
};

/// A URL of a method.
#[derive(Debug)]
pub struct HttpRule {
    /// The method that the URL calls.
    pub method: Arc<Method>,
    /// The number of the rule among those of its method. Additional bindings begin at 1.
    pub(crate) binding: usize,
    /// The HTTP method, such as `GET`; `*` stands for each.
    pub(crate) verb: String,
    pub(crate) template: Template,
    pub(crate) body: Body,
    /// The index of the response's field that is sent in place of the whole response.
    pub response_field: Option<usize>,
    /// Whether the body of the request is a `google.api.HttpBody`, and not JSON.
    pub takes_bytes: bool,
    /// Whether the body of the response is a `google.api.HttpBody`, and not JSON.
    pub gives_bytes: bool,
}

/// The part of the request that the body has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Body {
    Nothing,
    All,
    Field(usize),
}

/// Returns the rule of a method and its additional bindings, as they are in the descriptors.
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
        method: &Arc<Method>,
        binding: usize,
        option: &DynamicMessage,
    ) -> Result<Self, String> {
        let text = |of: &DynamicMessage, name: &str| {
            Some(of.get_field_by_name(name)?.as_str()?.to_owned()).filter(|text| !text.is_empty())
        };
        let usual = |verb: &str| Some((verb.to_ascii_uppercase(), text(option, verb)?));
        let custom = || {
            let custom = option.get_field_by_name("custom")?;
            text(custom.as_message()?, "kind").zip(text(custom.as_message()?, "path"))
        };
        let (verb, path) = ["get", "put", "post", "delete", "patch"]
            .into_iter()
            .find_map(usual)
            .or_else(custom)
            .ok_or("it has no path")?;
        if method.streams_requests {
            return Err("the method takes a stream".to_owned());
        }
        let template = Template::parse(&path).ok_or_else(|| format!("`{path}` is not a path template"))?;
        for (variable, _) in &template.variables {
            let field = schema.path(method.input, variable).and_then(|mut path| path.pop());
            if !field.is_some_and(|field| matches!(field.shape, Shape::Implicit | Shape::Optional)) {
                return Err(format!("the request has no field `{variable}` with a single value"));
            }
        }
        let field = |of, name: &str| {
            let message = schema.get(of);
            message.find(name).ok_or_else(|| format!("`{}` has no field `{name}`", message.name))
        };
        let body = match text(option, "body").as_deref() {
            None => Body::Nothing,
            Some("*") => Body::All,
            Some(name) => Body::Field(field(method.input, name)?),
        };
        let response_field = text(option, "response_body").map(|name| field(method.output, &name)).transpose()?;
        let is_bytes = |of, field: Option<usize>| {
            let message = schema.get(of);
            field.map_or(Some(message), |field| schema.single(&message.fields[field])).is_some_and(http_body::is_one)
        };
        let takes_bytes = match body {
            Body::Nothing => false,
            Body::All => is_bytes(method.input, None),
            Body::Field(field) => is_bytes(method.input, Some(field)),
        };
        let gives_bytes = is_bytes(method.output, response_field);
        Ok(Self { method: Arc::clone(method), binding, verb, template, body, response_field, takes_bytes, gives_bytes })
    }

    /// Appends the request. The path's variables come after the body, so they replace what the body says.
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
        self.read_body(input, body, &mut Reader::new(schema, options, out))?;

        // An unknown value in a URL is an error, whatever the options say.
        let mut reader = Reader::new(schema, ReadOptions { unknown: UnknownNames::Reject, ..options }, out);
        let mut claims = Claims::default();
        let mut variables = Vec::new();
        let values = self.template.matches(url.path()).unwrap_or_default();
        for ((name, _), text) in self.template.variables.iter().zip(values) {
            let target = Target { path: schema.path(self.method.input, name).unwrap_or_default(), key: None };
            claims.add(schema, &target, Source::Path).map_err(|problem| wrong(name, &problem))?;
            reader.parameter(&target.path, None, &text).map_err(|error| wrong(name, &error))?;
            variables.push((numbers(&target.path), text));
        }
        if let Body::Field(field) = self.body {
            claims.add(schema, &Target { path: vec![&input.fields[field]], key: None }, Source::Body)?;
        }
        let mask = self.mask(schema);
        for (name, text) in query::parameters(url.query().unwrap_or_default()) {
            let name = String::from_utf8_lossy(&name);
            let mut set = || {
                let Some(target) = Target::of(schema, input, &name, options.unknown)? else { return Ok(()) };
                let text = str::from_utf8(&text).ok().filter(|_| !name.contains(char::REPLACEMENT_CHARACTER));
                let text = text.ok_or("it is not UTF-8")?;
                let numbers = numbers(&target.path);
                let repeats_path = variables.iter().any(|(known, value)| *known == numbers && value == text);
                let is_no_mask = text.is_empty() && mask.is_some_and(|(mask, _)| numbers == [mask.number]);
                if repeats_path || is_no_mask {
                    return Ok(());
                }
                if self.body == Body::All {
                    return Err(query::IN_THE_BODY.to_owned());
                }
                claims.add(schema, &target, Source::Query)?;
                let is_mask = target.path.last().is_some_and(|field| field_mask::is_one(schema, field));
                let about = [mask.map_or(output, |(_, resource)| resource), input];
                let paths = is_mask.then(|| field_mask::from_url(schema, about, text));
                let hint = if text.contains(' ') { "; a `+` in a URL is a space, so write `%2B`" } else { "" };
                let set = reader.parameter(&target.path, target.key, paths.as_deref().unwrap_or(text));
                set.map(drop).map_err(|error| format!("{error}{hint}"))
            };
            set().map_err(|problem| wrong(&name, &problem))?;
        }
        if let Some((mask, resource)) = mask.filter(|(mask, _)| !claims.has(mask)) {
            let paths = field_mask::paths(schema, resource, body.data).map_err(|error| error.to_string())?;
            if paths.is_empty() {
                return Err(format!(
                    "the body names no field of a `{}`; name some, or set `{}` in the query",
                    resource.name, mask.json_name
                ));
            }
            reader.mask(mask, &paths).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn read_body<'s>(&self, input: &'s Message, body: &HttpBody<&[u8]>, reader: &mut Reader<'s>) -> Result<(), String> {
        let field = match self.body {
            // Some clients send an empty object with each request.
            Body::Nothing if matches!(body.data.trim_ascii(), b"" | b"{}") => return Ok(()),
            Body::Nothing => return Err("this URL takes no body; set the fields in the query".to_owned()),
            Body::All => None,
            Body::Field(field) => Some(&input.fields[field]),
        };
        if self.takes_bytes {
            reader.encoded(field, &http_body::encode(body));
        } else if !body.data.is_empty() {
            reader
                .read(field.map_or(Part::Message(input), Part::Field), body.data)
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Returns the mask of a PATCH, and the message of the body, whose fields the mask names.
    fn mask<'s>(&self, schema: &'s Schema) -> Option<(&'s Field, &'s Message)> {
        let input = schema.get(self.method.input);
        let (Body::Field(field), "PATCH", false) = (self.body, self.verb.as_str(), self.takes_bytes) else {
            return None;
        };
        let resource = schema.single(&input.fields[field]).filter(|message| message.form == Form::Object)?;
        Some((field_mask::field(schema, input)?, resource))
    }
}

fn numbers(path: &[&Field]) -> Vec<u32> {
    path.iter().map(|field| field.number).collect()
}

pub(crate) fn wrong(name: &str, problem: &dyn std::fmt::Display) -> String {
    format!("parameter `{name:.80}`: {problem}")
}
