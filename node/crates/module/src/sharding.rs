//! Sharding configuration, which is merged with the `.proto` options to determine how each method is routed.

use std::collections::BTreeMap;

use outpost_call::{
    routing::shard::key_field::{KeyReader, ShardLookup, ShardRouter},
    web::{self, WebMethod},
};
use outpost_core::BoxError;
use outpost_placement::{KeyField, MethodKeys, Sharding};
use outpost_proto::{descriptors, routing::Routing, shard::MAX_SHARDS};
use prost_reflect::MethodDescriptor;

use crate::builder_call::{BuilderCall, ModuleOption};

/// Specifies how many shards a module has and how calls are routed to them.
///
/// Pass this to `Module::sharded`.
///
/// The shard key is usually declared in the `.proto` file with `option (outpost.v1.key) = "user_id";`. If you cannot
/// modify that file, set the key here instead. The application fails to start if a method has no key or other routing
/// rule.
///
/// ```
/// use outpost::{Module, Shards};
///
/// fn key_from_proto_file(cart: Module) -> Module {
///     cart.sharded(Shards::default())
/// }
///
/// fn key_from_builder(cart: Module) -> Module {
///     cart.sharded(Shards::new(64).key("user_id").each_shard("List"))
/// }
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Shards {
    count: u16,
    /// Default key field, used for methods that have no other routing rule.
    key: Option<String>,
    /// Routing rules for individual methods, keyed by method name.
    methods: BTreeMap<String, Routing>,
    #[doc(hidden)]
    pub builder_calls: Vec<BuilderCall>,
}

/// Error returned when a module's sharding configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ShardingError {
    #[error("the shard count must be between 1 and {MAX_SHARDS}, got {count}")]
    InvalidCount { count: u16 },
    #[error(
        "no descriptors found for service `{service}`; generate it with `outpost-build` or call `Module::descriptors`"
    )]
    MissingDescriptors { service: String },
    #[error("{0}")]
    InvalidDescriptors(BoxError),
    /// The routing options in the `.proto` file are invalid.
    #[error("{0}")]
    InvalidOptions(BoxError),
    #[error("routing for {path} is declared in both the .proto file and `Shards`; remove one of the declarations")]
    DuplicateRouting { path: String },
    #[error(
        "method {path} has no shard key; add `option (outpost.v1.key) = \"FIELD\";` to the service or call \
         `.key(\"FIELD\")` on `Shards`, add a `Key` parameter to a Rust method, or {}",
        routing_hint(.method)
    )]
    MissingKey { path: String, method: String },
    /// The routing rule is incompatible with the method's request or response type.
    #[error("{error}; {}", routing_hint(.method))]
    InvalidRouting { method: String, error: BoxError },
    #[error("method `{method}` not found in the module's services; use the method name from the .proto file")]
    UnknownMethod { method: String },
    #[error("`.key(\"{key}\")` is unused because every method already has a routing rule; remove it")]
    UnusedKey { key: String },
}

fn routing_hint(method: &str) -> String {
    format!(
        "route this method individually with `.method_key(\"{method}\", \"FIELD\")`, `.any_shard(\"{method}\")` or \
         `.each_shard(\"{method}\")`"
    )
}

impl Default for Shards {
    /// Creates a configuration with 256 shards.
    fn default() -> Self {
        Self::new(256)
    }
}

impl Shards {
    /// Creates a configuration with `count` shards, which must be between 1 and 1,024.
    ///
    /// The count only applies when the module is first deployed. After that, it is stored by the cluster and can only
    /// be changed with `outpost module split`.
    pub fn new(count: u16) -> Self {
        Self { count, key: None, methods: BTreeMap::new(), builder_calls: Vec::new() }
    }

    /// Sets the request field to use as the shard key, either by name (`"user_id"`) or by path (`"owner.id"`).
    ///
    /// Generated handles are not aware of a key that is set this way, so local calls have to be encoded.
    pub fn key(mut self, field: &str) -> Self {
        self.builder_calls.push(BuilderCall { option: ModuleOption::Key, code: format!(".key({field:?})") });
        self.key = Some(field.to_owned());
        self
    }

    /// Sets the shard key for a single method, overriding [`Shards::key`]. `method` is the name used in the `.proto`
    /// file.
    pub fn method_key(self, method: &str, field: &str) -> Self {
        self.route(method, Routing::Key(field.to_owned()), format!(".method_key({method:?}, {field:?})"))
    }

    /// Allows any shard to handle `method`. Equivalent to `option (outpost.v1.keyless) = ANY;`.
    pub fn any_shard(self, method: &str) -> Self {
        self.route(method, Routing::Any, format!(".any_shard({method:?})"))
    }

    /// Fans a server-streaming `method` out to every shard. Equivalent to `option (outpost.v1.keyless) = EACH;`.
    pub fn each_shard(self, method: &str) -> Self {
        self.route(method, Routing::Each, format!(".each_shard({method:?})"))
    }

    fn route(mut self, method: &str, routing: Routing, code: String) -> Self {
        self.builder_calls.push(BuilderCall { option: ModuleOption::Routing(method.to_owned()), code });
        self.methods.insert(method.to_owned(), routing);
        self
    }

    /// Formats this configuration as the builder calls that created it, for use in error messages.
    #[doc(hidden)]
    pub fn describe(&self) -> String {
        let calls: String = self.builder_calls.iter().map(|builder_call| builder_call.code.as_str()).collect();
        format!("Shards::new({}){calls}", self.count)
    }

    /// Resolves the routing rule for every method. Returns the router for this node, along with a description of the
    /// rules to record in the cluster.
    ///
    /// `sets` maps each service name to its encoded descriptors.
    #[doc(hidden)]
    pub fn resolve(
        &self,
        services: &[String],
        sets: &BTreeMap<&str, &[u8]>,
    ) -> Result<(ShardRouter, Sharding), ShardingError> {
        if !(1..=MAX_SHARDS).contains(&self.count) {
            return Err(ShardingError::InvalidCount { count: self.count });
        }
        let mut router = ShardRouter::default();
        let mut keys = MethodKeys::default();
        let mut unused = self.methods.clone();
        for name in services {
            // HTTP requests have no key, so the routes of any shard can serve them.
            if web::is_service(name) {
                router.methods.extend(WebMethod::ALL.map(|method| (method.path(name), ShardLookup::Any)));
                continue;
            }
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

    /// Returns the routing rule for a method, as declared in either the `.proto` file or the builder.
    fn routing_of(&self, method: &MethodDescriptor, path: &str) -> Result<Routing, ShardingError> {
        let declared = Routing::declared(method).map_err(|error| ShardingError::InvalidOptions(error.into()))?;
        let registered = self.methods.get(method.name()).cloned();
        match (declared, registered) {
            (Some(_), Some(_)) => Err(ShardingError::DuplicateRouting { path: path.to_owned() }),
            (Some(routing), None) | (None, Some(routing)) => Ok(routing),
            (None, None) => match &self.key {
                Some(key) => Ok(Routing::Key(key.clone())),
                None => Err(ShardingError::MissingKey { path: path.to_owned(), method: method.name().to_owned() }),
            },
        }
    }
}

/// Returns a description of the method's shard key, which is recorded in the cluster, and a lookup that this node uses
/// to route calls.
fn key_of(method: &MethodDescriptor, routing: Routing) -> Result<(KeyField, ShardLookup), ShardingError> {
    let fields = routing
        .fields(method)
        .map_err(|error| ShardingError::InvalidRouting { method: method.name().to_owned(), error: error.into() })?;
    Ok(match routing {
        Routing::Any => (keyless("ANY"), ShardLookup::Any),
        Routing::Each => (keyless("EACH"), ShardLookup::Each),
        Routing::Key(name) => {
            let reader = KeyReader::new(&name, &fields).expect("a key path always resolves to at least one field");
            (KeyField { name, wire: reader.signature() }, ShardLookup::Key(reader))
        }
    })
}

fn keyless(option: &str) -> KeyField {
    KeyField { name: "no key".to_owned(), wire: option.to_owned() }
}
