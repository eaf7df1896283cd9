//! Lists the methods of a program with their URLs, and translates their messages.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use prost::Message as _;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use prost_types::{Any, method_options::IdempotencyLevel};

use crate::{
    http_body::{self, HttpBody},
    http_rule::{self, HttpRule},
    method::Method,
    query::Target,
    reader::{Part, ReadOptions, Reader, UnknownNames},
    schema::{MessageId, Schema},
    writer::{self, WriteOptions},
};

/// The methods of a program, as JSON clients see them.
#[derive(Debug, Default)]
pub struct Api {
    pub(crate) schema: Schema,
    pub(crate) methods: BTreeMap<String, Arc<Method>>,
    /// The rules of all methods, the most specific first.
    pub(crate) rules: Vec<Arc<HttpRule>>,
    /// The services and rules that can't be offered, each with the reason.
    pub problems: Vec<String>,
}

impl Api {
    /// Reads the encoded descriptors of each service. `decode` runs once for each distinct set.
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
                Err(error) => api.problems.push(format!("`{service}` is served in binary only: {error}")),
            }
        }
        // An `Any` may hold a well-known type that no file imports.
        api.schema.add(&DescriptorPool::global());
        api.rules.sort_by_key(|rule| rule.template.specificity());
        api
    }

    /// Makes more messages known, which an `Any` may hold.
    pub fn add_messages(&mut self, pool: &DescriptorPool) {
        self.schema.add(pool);
    }

    fn add(&mut self, described: &MethodDescriptor, ids: &HashMap<String, MessageId>) {
        let options = described.method_descriptor_proto().options.as_ref();
        let method = Arc::new(Method {
            path: format!("/{}/{}", described.parent_service().full_name(), described.name()),
            input: ids[described.input().full_name()],
            output: ids[described.output().full_name()],
            streams_requests: described.is_client_streaming(),
            streams_responses: described.is_server_streaming(),
            is_safe: options.is_some_and(|it| it.idempotency_level() == IdempotencyLevel::NoSideEffects),
        });
        let url = |rule: &HttpRule| (rule.verb.clone(), rule.template.segments.clone(), rule.template.verb.clone());
        for (binding, option) in http_rule::options(described).iter().enumerate() {
            let rule = HttpRule::new(&self.schema, &method, binding, option).and_then(|rule| {
                match self.rules.iter().find(|other| url(other) == url(&rule)) {
                    Some(other) => Err(format!("{} has the same URL", other.method.path)),
                    None => Ok(rule),
                }
            });
            match rule {
                Ok(rule) => self.rules.push(Arc::new(rule)),
                Err(problem) => self.problems.push(format!("an HTTP rule of {} is left out: {problem}", method.path)),
            }
        }
        self.methods.insert(method.path.clone(), method);
    }

    /// Returns whether a service of this full name has a method here.
    pub fn knows(&self, service: &str) -> bool {
        self.methods.keys().any(|path| path.split('/').nth(1) == Some(service))
    }

    /// Returns the method with this path of gRPC.
    pub fn method(&self, path: &str) -> Option<&Arc<Method>> {
        self.methods.get(path)
    }

    /// Returns the rule for a request. A HEAD without a rule of its own has that of GET.
    ///
    /// # Errors
    /// The HTTP methods that have a rule for the path.
    pub fn rule(&self, verb: &str, path: &str) -> Result<&Arc<HttpRule>, Vec<&str>> {
        let fitting = || self.rules.iter().filter(|rule| rule.template.matches(path).is_some());
        // A custom verb, such as `:archive`, must not pass for a part of a name under another HTTP method.
        let custom = fitting().next().map(|rule| &rule.template.verb);
        let matching = || fitting().filter(|rule| Some(&rule.template.verb) == custom);
        let of = |verb| matching().find(|rule| rule.verb == verb || rule.verb == "*");
        let found = of(verb).or_else(|| of("GET").filter(|_| verb == "HEAD"));
        found.ok_or_else(|| matching().map(|rule| rule.verb.as_str()).collect())
    }

    /// Appends the wire bytes of a request.
    ///
    /// # Errors
    /// A text for the client, which names the fault and its field.
    pub fn read(&self, method: &Method, options: ReadOptions, json: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        let input = Part::Message(self.schema.get(method.input));
        Reader::new(&self.schema, options, out).read(input, json).map_err(|error| error.to_string())
    }

    /// Checks a parameter in the URL of a Connect call, which has all fields in its message.
    ///
    /// # Errors
    /// A text for the client, if the name begins with a field of the request.
    pub fn check_parameter(&self, method: &Method, name: &str) -> Result<(), String> {
        match Target::of(&self.schema, self.schema.get(method.input), name, UnknownNames::Ignore) {
            Ok(None) => Ok(()),
            _ => Err(http_rule::wrong(name, &"this URL takes no fields; set the field in the message")),
        }
    }

    /// Appends the wire bytes of a request that has come by a rule.
    ///
    /// # Errors
    /// A text for the client, which names the fault and its field.
    pub fn read_by(
        &self,
        rule: &HttpRule,
        options: ReadOptions,
        url: &http::Uri,
        body: &HttpBody<&[u8]>,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        rule.read(&self.schema, options, url, body, out)
    }

    /// Returns the body in the response of a rule that [gives bytes](HttpRule::gives_bytes).
    ///
    /// # Errors
    /// The bytes are no response of the method.
    pub fn body_of<'a>(&self, rule: &HttpRule, bytes: &'a [u8]) -> Result<HttpBody<&'a [u8]>, String> {
        let output = self.schema.get(rule.method.output);
        let field = rule.response_field.map(|field| output.fields[field].number);
        http_body::decode(bytes, field).ok_or_else(|| format!("the bytes are no `{}`", output.name))
    }

    /// Returns the JSON of a detail of an error, or `None` if the program lacks its type.
    pub fn detail(&self, detail: &Any) -> Option<serde_json::Value> {
        let any = self.schema.of_url("google.protobuf.Any").ok()?;
        let mut json = Vec::new();
        writer::write(&self.schema, any, None, &detail.encode_to_vec(), WriteOptions::default(), &mut json).ok()?;
        serde_json::from_slice(&json).ok()
    }

    /// Appends the JSON of a response, or `only` that of one field.
    ///
    /// # Errors
    /// The bytes are no response of the method, or one of their values has no JSON form.
    pub fn write(&self, method: &Method, only: Option<usize>, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        writer::write(&self.schema, self.schema.get(method.output), only, bytes, WriteOptions::default(), out).map(drop)
    }
}
