//! The JSON API of an application: method lookup, URL routing and message transcoding.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use outpost_proto::signature::Signature;
use prost::Message as _;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use prost_types::{Any, method_options::IdempotencyLevel};

use crate::{
    http_body::{self, HttpBody},
    http_rule::{self, HttpRule},
    method::JsonMethod,
    query::ParameterTarget,
    reader::{JsonReader, ParseTarget, ReadOptions, UnknownNames},
    schema::{MessageId, Schema},
    writer::{self, WriteOptions},
};

/// The methods that an application exposes to JSON clients, along with their HTTP rules.
#[derive(Debug, Default)]
pub struct JsonApi {
    pub(crate) schema: Schema,
    pub(crate) methods: BTreeMap<String, Arc<JsonMethod>>,
    /// HTTP rules for all methods, sorted from most to least specific.
    pub(crate) rules: Vec<Arc<HttpRule>>,
    /// Warnings about services and HTTP rules that could not be exposed.
    pub problems: Vec<String>,
}

impl JsonApi {
    /// Builds the API from a map of service names to encoded descriptor sets.
    ///
    /// `decode` is called once per distinct descriptor set.
    pub fn new(services: &BTreeMap<String, &[u8]>, decode: fn(&[u8]) -> Result<DescriptorPool, String>) -> Self {
        let mut api = Self::default();
        let mut pools = BTreeMap::new();
        for (service, set) in services {
            let add = |pool| (api.schema.add(&pool), pool);
            match &*pools.entry(*set).or_insert_with(|| decode(set).map(add)) {
                Ok((ids, pool)) => {
                    let Some(service) = pool.get_service_by_name(service) else { continue };
                    for method in service.methods() {
                        api.add(&method, ids);
                    }
                }
                Err(error) => api.problems.push(format!("service `{service}` is not available as JSON: {error}")),
            }
        }
        // An `Any` can contain a well-known type even if none of the files import it.
        api.schema.add(&DescriptorPool::global());
        api.rules.sort_by_key(|rule| rule.template.specificity());
        api
    }

    /// Registers additional message types that can appear in an `Any`.
    pub fn add_messages(&mut self, pool: &DescriptorPool) {
        self.schema.add(pool);
    }

    fn add(&mut self, descriptor: &MethodDescriptor, ids: &HashMap<String, MessageId>) {
        let options = descriptor.method_descriptor_proto().options.as_ref();
        let service_options = descriptor.parent_service().options();
        let entities = service_options.extensions().find(|(option, _)| option.full_name() == "outpost.v1.entities");
        let is_keyless =
            descriptor.options().extensions().any(|(option, _)| option.full_name() == "outpost.v1.keyless");
        let method = Arc::new(JsonMethod {
            path: format!("/{}/{}", descriptor.parent_service().full_name(), descriptor.name()),
            input: ids[descriptor.input().full_name()],
            output: ids[descriptor.output().full_name()],
            streams_requests: descriptor.is_client_streaming(),
            streams_responses: descriptor.is_server_streaming(),
            is_safe: options.is_some_and(|it| it.idempotency_level() == IdempotencyLevel::NoSideEffects),
            has_entity: !is_keyless && entities.is_some_and(|(_, value)| value.as_bool() == Some(true)),
            signature: Signature::of(descriptor),
        });
        let url = |rule: &HttpRule| (rule.verb.clone(), rule.template.segments.clone(), rule.template.verb.clone());
        for (binding, option) in http_rule::options(descriptor).iter().enumerate() {
            let rule = HttpRule::new(&self.schema, &method, binding, option).and_then(|rule| {
                match self.rules.iter().find(|other| url(other) == url(&rule)) {
                    Some(other) => Err(format!("the URL is already bound to `{}`", other.method.path)),
                    None => Ok(rule),
                }
            });
            match rule {
                Ok(rule) => self.rules.push(Arc::new(rule)),
                Err(problem) => self.problems.push(format!("ignoring HTTP rule for `{}`: {problem}", method.path)),
            }
        }
        self.methods.insert(method.path.clone(), method);
    }

    /// Returns `true` if the API contains any method of the given fully qualified service.
    pub fn has_service(&self, service: &str) -> bool {
        self.methods.keys().any(|path| path.split('/').nth(1) == Some(service))
    }

    /// Looks up a method by its gRPC path.
    pub fn method(&self, path: &str) -> Option<&Arc<JsonMethod>> {
        self.methods.get(path)
    }

    /// Looks up the Rust method for a URL such as `/Counter/add/ada`, in which the key follows the method.
    pub fn rust_method(&self, path: &str) -> Option<&Arc<JsonMethod>> {
        let end = path.match_indices('/').nth(2).map_or(path.len(), |(index, _)| index);
        let (path, key) = path.split_at(end);
        self.methods
            .get(path)
            .filter(|method| method.has_key_in_url() || (method.signature.is_some() && key.is_empty()))
    }

    /// Returns `true` if the first segment of `path` is a service that is defined in Rust.
    pub fn is_rust_service(&self, path: &str) -> bool {
        let service = path.split('/').nth(1);
        self.methods.values().any(|method| method.signature.is_some() && method.path.split('/').nth(1) == service)
    }

    /// Finds the HTTP rule that matches a request.
    ///
    /// `HEAD` requests fall back to the `GET` rule if there is no explicit `HEAD` rule.
    ///
    /// # Errors
    /// If no rule matches, returns the HTTP methods that are allowed for `path`.
    pub fn rule(&self, verb: &str, path: &str) -> Result<&Arc<HttpRule>, Vec<&str>> {
        let candidates = || self.rules.iter().filter(|rule| rule.template.matches(path).is_some());
        // Only consider rules with the same custom verb as the best match. Otherwise a suffix such as `:archive` could
        // be captured as part of a path variable by a rule for a different HTTP method.
        let custom = candidates().next().map(|rule| &rule.template.verb);
        let matching = || candidates().filter(|rule| Some(&rule.template.verb) == custom);
        let of = |verb| matching().find(|rule| rule.verb == verb || rule.verb == "*");
        let found = of(verb).or_else(|| of("GET").filter(|_| verb == "HEAD"));
        found.ok_or_else(|| matching().map(|rule| rule.verb.as_str()).collect())
    }

    /// Transcodes a JSON request to protobuf and appends it to `out`.
    ///
    /// # Errors
    /// Returns a client-facing message that describes the error and the offending field.
    pub fn read(
        &self,
        method: &JsonMethod,
        options: ReadOptions,
        json: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let input = ParseTarget::Message(self.schema.get(method.input));
        JsonReader::new(&self.schema, options, out).read(input, json).map_err(|error| error.to_string())
    }

    /// Validates a query parameter of a Connect request. Connect does not allow request fields to be set through query
    /// parameters.
    ///
    /// # Errors
    /// Returns a client-facing message if `name` refers to a request field.
    pub fn check_parameter(&self, method: &JsonMethod, name: &str) -> Result<(), String> {
        match ParameterTarget::of(&self.schema, self.schema.get(method.input), name, UnknownNames::Ignore) {
            Ok(None) => Ok(()),
            _ => Err(http_rule::parameter_error(
                name,
                &"this endpoint does not accept fields as query parameters; set the field in the request message",
            )),
        }
    }

    /// Builds a protobuf request from a URL and body according to `rule`, and appends it to `out`.
    ///
    /// # Errors
    /// Returns a client-facing message that describes the error and the offending field.
    pub fn read_with_rule(
        &self,
        rule: &HttpRule,
        options: ReadOptions,
        url: &http::Uri,
        body: &HttpBody<&[u8]>,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        rule.read(&self.schema, options, url, body, out)
    }

    /// Extracts the HTTP body from the response to a rule that [returns a raw body](HttpRule::has_raw_response).
    ///
    /// # Errors
    /// Returns an error if `bytes` cannot be decoded as the method's response type.
    pub fn raw_response_body<'a>(&self, rule: &HttpRule, bytes: &'a [u8]) -> Result<HttpBody<&'a [u8]>, String> {
        let output = self.schema.get(rule.method.output);
        let field = rule.response_field.map(|field| output.fields[field].number);
        http_body::decode(bytes, field)
            .ok_or_else(|| format!("failed to decode `{}`: invalid protobuf data", output.name))
    }

    /// Converts an error detail to JSON, or returns `None` if its type is unknown to the application.
    pub fn detail(&self, detail: &Any) -> Option<serde_json::Value> {
        let any = self.schema.resolve_type_url("google.protobuf.Any").ok()?;
        let mut json = Vec::new();
        writer::write(&self.schema, any, None, &detail.encode_to_vec(), WriteOptions::default(), &mut json).ok()?;
        serde_json::from_slice(&json).ok()
    }

    /// Transcodes a protobuf response to JSON and appends it to `out`.
    ///
    /// If `only` is set, just the field at that index is written.
    ///
    /// # Errors
    /// Returns an error if `bytes` cannot be decoded as the method's response type, or if it contains a value that
    /// cannot be represented in JSON.
    pub fn write(
        &self,
        method: &JsonMethod,
        only: Option<usize>,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        writer::write(&self.schema, self.schema.get(method.output), only, bytes, WriteOptions::default(), out).map(drop)
    }
}
