//! Lists the methods of a program with their URLs, and translates their messages.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use outpost_proto::descriptors;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use prost_types::method_options::IdempotencyLevel;

use super::{
    HttpRule, http_rule,
    reader::{Part, Reader},
    schema::{MessageId, Schema},
    writer,
};

/// The methods of a program, as JSON clients see them.
#[derive(Debug, Default)]
pub(crate) struct Api {
    pub(super) schema: Schema,
    pub(super) methods: BTreeMap<String, Arc<Method>>,
    /// The rules of all methods, the most specific first.
    pub(super) rules: Vec<Arc<HttpRule>>,
    /// The services and rules that can't be offered, each with the reason.
    pub(crate) problems: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct Method {
    /// The path of gRPC: `/shop.v1.Cart/Add`.
    pub(crate) path: String,
    pub(super) input: MessageId,
    pub(super) output: MessageId,
    pub(crate) streams_requests: bool,
    pub(crate) streams_responses: bool,
    /// Whether the method has `option idempotency_level = NO_SIDE_EFFECTS;`.
    pub(crate) is_safe: bool,
}

impl Method {
    pub(crate) fn is_unary(&self) -> bool {
        !self.streams_requests && !self.streams_responses
    }
}

impl Api {
    /// Reads the encoded descriptors of each service.
    pub(crate) fn new(services: &BTreeMap<String, &[u8]>) -> Self {
        let (mut api, mut pools) = (Self::default(), BTreeMap::new());
        for (service, set) in services {
            let add = |pool| (api.schema.add(&pool), pool);
            match &*pools.entry(*set).or_insert_with(|| descriptors::decode(set).map(add)) {
                Ok((ids, pool)) => {
                    pool.get_service_by_name(service)
                        .iter()
                        .flat_map(|it| it.methods())
                        .for_each(|it| api.add(&it, ids));
                }
                Err(error) => api.problems.push(format!("`{service}` is served in binary only: {error}")),
            }
        }
        // An `Any` may hold a well-known type that no file imports.
        api.schema.add(&DescriptorPool::global());
        api.rules.sort_by_key(|rule| rule.template.specificity());
        api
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
        for option in http_rule::options(described) {
            let rule = HttpRule::new(&self.schema, &method, &option).and_then(|rule| {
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

    pub(crate) fn knows(&self, service: &str) -> bool {
        self.methods.keys().any(|path| path.split('/').nth(1) == Some(service))
    }

    pub(crate) fn method(&self, path: &str) -> Option<&Arc<Method>> {
        self.methods.get(path)
    }

    /// Returns the rule for a request. The error lists the HTTP methods that have a rule for the path.
    pub(crate) fn rule(&self, verb: &str, path: &str) -> Result<&Arc<HttpRule>, Vec<&str>> {
        let matching = || self.rules.iter().filter(|rule| rule.template.matches(path).is_some());
        let found = matching().find(|rule| rule.verb == verb || rule.verb == "*");
        found.ok_or_else(|| matching().map(|rule| rule.verb.as_str()).collect())
    }

    /// Appends the wire bytes of a request. The error is for the client.
    pub(crate) fn read(&self, method: &Method, json: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        Reader::new(&self.schema, out).read(Part::Message(self.schema.get(method.input)), json)
    }

    /// Appends the wire bytes of a request that has come by a rule. The error is for the client.
    pub(crate) fn read_by(
        &self,
        rule: &HttpRule,
        url: &http::Uri,
        body: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        rule.read(&self.schema, url, body, out)
    }

    /// Appends the JSON of a response, or `only` that of one field.
    pub(crate) fn write(
        &self,
        method: &Method,
        only: Option<usize>,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        writer::write(&self.schema, self.schema.get(method.output), only, bytes, out)
    }
}
