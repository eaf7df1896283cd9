//! Defines [`Shards`], and combines it with the options of the `.proto` files into the routing of each method.

use std::collections::BTreeMap;

use outpost_placement::{KeyField, Keys, Sharding};
use outpost_proto::{descriptors, routing::Routing, shard::MAX_SHARDS};
use prost_reflect::MethodDescriptor;

use super::builder_call::{BuilderCall, Question};
use crate::{
    BoxError,
    call::shard::key_field::{KeyReader, Lookup, Router},
};

/// The division of a module into shards, and the way in which a call finds its shard. The argument of
/// [`Module::sharded`](crate::Module::sharded).
///
/// Usually the `.proto` file names the key: `option (outpost.v1.key) = "user_id";`. If that file can't change, name the key
/// here. A method without a key fails the start of the application.
///
/// ```
/// use outpost::{Module, Shards};
///
/// fn by_the_proto_file(cart: Module) -> Module {
///     cart.sharded(Shards::default())
/// }
///
/// fn by_the_registration(cart: Module) -> Module {
///     cart.sharded(Shards::new(64).key("user_id").each_shard("List"))
/// }
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Shards {
    count: u16,
    /// The key of the methods for which nothing else is declared.
    key: Option<String>,
    /// The routing of methods, by their names.
    methods: BTreeMap<String, Routing>,
    pub(super) builder_calls: Vec<BuilderCall>,
}

/// A reason why the calls of a module can't be routed to its shards. Each message says what to write instead.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ShardingError {
    #[error("it asks for {count} shards; choose from 1 to {MAX_SHARDS}")]
    InvalidCount { count: u16 },
    #[error("`{service}` has no descriptors; build it with `outpost-build`, or add `Module::descriptors`")]
    MissingDescriptors { service: String },
    #[error("{0}")]
    InvalidDescriptors(BoxError),
    /// The routing options in the `.proto` file are invalid.
    #[error("{0}")]
    InvalidOptions(BoxError),
    #[error("the .proto file and the registration both route {path}")]
    RoutedTwice { path: String },
    #[error(
        "{path} has no key; write `option (outpost.v1.key) = \"FIELD\";` in the service, or `.key(\"FIELD\")` at its \
         `Shards`; for this method alone, {}",
        routing_hint(.method)
    )]
    MissingKey { path: String, method: String },
    /// The routing does not fit the method's request or response.
    #[error("{error}; {}", routing_hint(.method))]
    InvalidRouting { method: String, error: BoxError },
    #[error("its services have no method `{method}`; write the name as the .proto file does")]
    UnknownMethod { method: String },
    #[error("no method uses `.key(\"{key}\")`, since the .proto file names other keys; remove it")]
    UnusedKey { key: String },
}

fn routing_hint(method: &str) -> String {
    format!(
        "its `Shards` can say `.method_key(\"{method}\", \"FIELD\")`, `.any_shard(\"{method}\")` or \
         `.each_shard(\"{method}\")`"
    )
}

impl Default for Shards {
    /// Returns 256 shards.
    fn default() -> Self {
        Self::new(256)
    }
}

impl Shards {
    /// Begins with 1 to 1,024 shards. From then on the cluster has the count, and only `outpost module split` changes it.
    pub fn new(count: u16) -> Self {
        Self { count, key: None, methods: BTreeMap::new(), builder_calls: Vec::new() }
    }

    /// Names the field of the requests that is the key: `"user_id"`, or a path such as `"owner.id"`. Handles do not know
    /// this field, so local calls are encoded.
    pub fn key(mut self, field: &str) -> Self {
        self.builder_calls.push(BuilderCall { question: Question::Key, code: format!(".key({field:?})") });
        self.key = Some(field.to_owned());
        self
    }

    /// Gives one method another key than [`Shards::key`]. `method` is its name in the `.proto` file.
    pub fn method_key(self, method: &str, field: &str) -> Self {
        self.route(method, Routing::Key(field.to_owned()), format!(".method_key({method:?}, {field:?})"))
    }

    /// Lets any shard answer a method, as `option (outpost.v1.keyless) = ANY;` does.
    pub fn any_shard(self, method: &str) -> Self {
        self.route(method, Routing::Any, format!(".any_shard({method:?})"))
    }

    /// Lets all shards answer a method that returns a stream, as `option (outpost.v1.keyless) = EACH;` does.
    pub fn each_shard(self, method: &str) -> Self {
        self.route(method, Routing::Each, format!(".each_shard({method:?})"))
    }

    fn route(mut self, method: &str, routing: Routing, code: String) -> Self {
        self.builder_calls.push(BuilderCall { question: Question::Routing(method.to_owned()), code });
        self.methods.insert(method.to_owned(), routing);
        self
    }

    /// Returns the code that has made this value, for an error.
    pub(super) fn describe(&self) -> String {
        let calls: String = self.builder_calls.iter().map(|builder_call| builder_call.code.as_str()).collect();
        format!("Shards::new({}){calls}", self.count)
    }

    /// Returns the routing for this node, and its description for the cluster. `sets` has the encoded descriptors of the
    /// services.
    pub(crate) fn resolve(
        &self,
        services: &[String],
        sets: &BTreeMap<&str, &[u8]>,
    ) -> Result<(Router, Sharding), ShardingError> {
        if !(1..=MAX_SHARDS).contains(&self.count) {
            return Err(ShardingError::InvalidCount { count: self.count });
        }
        let mut router = Router::default();
        let mut keys = Keys::default();
        let mut unused = self.methods.clone();
        for name in services {
            let set = sets.get(name.as_str()).copied().unwrap_or_default();
            let pool = descriptors::decode(set).map_err(|error| ShardingError::InvalidDescriptors(error.into()))?;
            let Some(service) = pool.get_service_by_name(name) else {
                return Err(ShardingError::MissingDescriptors { service: name.clone() });
            };
            for method in service.methods() {
                let path = format!("/{name}/{}", method.name());
                unused.remove(method.name());
                let (key, lookup) = key_of(&method, self.routing_of(&method, &path)?)?;
                keys.0.insert(path.clone(), key);
                router.methods.insert(path, lookup);
            }
        }
        if let Some(method) = unused.into_keys().next() {
            return Err(ShardingError::UnknownMethod { method });
        }
        if let Some(key) = &self.key
            && keys.0.values().all(|used| used.name != *key)
        {
            return Err(ShardingError::UnusedKey { key: key.clone() });
        }
        Ok((router, Sharding { count: self.count, keys }))
    }

    /// Returns the routing that the `.proto` file or the registration declares for a method.
    fn routing_of(&self, method: &MethodDescriptor, path: &str) -> Result<Routing, ShardingError> {
        let declared = Routing::declared(method).map_err(|error| ShardingError::InvalidOptions(error.into()))?;
        let registered = self.methods.get(method.name()).cloned();
        match (declared, registered) {
            (Some(_), Some(_)) => Err(ShardingError::RoutedTwice { path: path.to_owned() }),
            (Some(routing), None) | (None, Some(routing)) => Ok(routing),
            (None, None) => match &self.key {
                Some(key) => Ok(Routing::Key(key.clone())),
                None => Err(ShardingError::MissingKey { path: path.to_owned(), method: method.name().to_owned() }),
            },
        }
    }
}

/// Returns a method's key as the cluster records it, and the lookup that this node routes its calls by.
fn key_of(method: &MethodDescriptor, routing: Routing) -> Result<(KeyField, Lookup), ShardingError> {
    let fields = routing
        .fields(method)
        .map_err(|error| ShardingError::InvalidRouting { method: method.name().to_owned(), error: error.into() })?;
    Ok(match routing {
        Routing::Any => (keyless("ANY"), Lookup::Any),
        Routing::Each => (keyless("EACH"), Lookup::Each),
        Routing::Key(name) => {
            let reader = KeyReader::new(&name, &fields).expect("a key has a field");
            (KeyField { name, wire: reader.signature() }, Lookup::Key(reader))
        }
    })
}

fn keyless(option: &str) -> KeyField {
    KeyField { name: "no key".to_owned(), wire: option.to_owned() }
}
