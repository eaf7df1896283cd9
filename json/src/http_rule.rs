//! Reads the option `google.api.http` of a method, and builds a request from a URL and a body by such a rule.
//!
//! The option is specified in <https://google.aip.dev/127>.

use std::sync::Arc;

use prost_reflect::{DynamicMessage, MethodDescriptor, Value};

use crate::{
    method::Method,
    reader::{Part, Reader, UnknownNames},
    schema::{Schema, Shape},
    template::Template,
};

/// A URL of a method.
#[derive(Debug)]
pub struct HttpRule {
    /// The method that the URL calls.
    pub method: Arc<Method>,
    /// The HTTP method, such as `GET`; `*` stands for each.
    pub(crate) verb: String,
    pub(crate) template: Template,
    pub(crate) body: Body,
    /// The index of the response's field that is sent in place of the whole response.
    pub response_field: Option<usize>,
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
    pub(crate) fn new(schema: &Schema, method: &Arc<Method>, option: &DynamicMessage) -> Result<Self, String> {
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
        Ok(Self { method: Arc::clone(method), verb, template, body, response_field })
    }

    /// Appends the request. The path's variables come last, so they replace what the body or the query says.
    pub(crate) fn read(&self, schema: &Schema, url: &http::Uri, body: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        let mut reader = Reader::new(schema, UnknownNames::Ignore, out);
        let input = schema.get(self.method.input);
        let part = match self.body {
            Body::Nothing => None,
            Body::All => Some(Part::Message(input)),
            Body::Field(field) => Some(Part::Field(&input.fields[field])),
        };
        if let Some(part) = part.filter(|_| !body.is_empty()) {
            reader.read(part, body).map_err(|error| error.to_string())?;
        }
        let wrong = |name: &str, error| format!("parameter `{name}`: {error}");
        let query = url.query().filter(|_| self.body != Body::All).unwrap_or_default();
        for (name, text) in url::form_urlencoded::parse(query.as_bytes()) {
            let Some(path) = schema.path(self.method.input, &name) else { continue };
            if !matches!(self.body, Body::Field(field) if input.fields[field].number == path[0].number) {
                reader.parameter(&path, &text).map_err(|error| wrong(&name, error.to_string()))?;
            }
        }
        for ((name, _), text) in
            self.template.variables.iter().zip(self.template.matches(url.path()).unwrap_or_default())
        {
            let path = schema.path(self.method.input, name).unwrap_or_default();
            if !reader.parameter(&path, &text).map_err(|error| wrong(name, error.to_string()))? {
                return Err(wrong(name, format!("its enum has no value `{text}`")));
            }
        }
        Ok(())
    }
}
