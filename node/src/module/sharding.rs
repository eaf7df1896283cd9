//! Combines a module's registration with the options of its `.proto` files, into the routing of each method.

use std::collections::BTreeMap;

use outpost_proto::{descriptors, routing::Routing, shard::MAX_SHARDS};

use crate::{
    call::shard::key_field::{KeyReader, Lookup, Router},
    placement::{KeyField, Keys, Sharding},
};

/// The sharding that a registration asks for.
#[derive(Debug)]
pub(crate) struct Registration {
    pub(super) count: u16,
    /// The key of the methods for which nothing else is declared.
    pub(super) key: Option<String>,
    /// The routing of methods, by their names.
    pub(super) methods: BTreeMap<String, Routing>,
}

impl Default for Registration {
    fn default() -> Self {
        Self { count: 256, key: None, methods: BTreeMap::new() }
    }
}

impl Registration {
    /// Returns the routing for this node, and its description for the cluster. `sets` has the encoded descriptors of the
    /// services.
    ///
    /// # Errors
    /// A text for people that says what to write.
    pub(crate) fn resolve(
        &self,
        services: &[String],
        sets: &BTreeMap<&str, &[u8]>,
    ) -> Result<(Router, Sharding), String> {
        if !(1..=MAX_SHARDS).contains(&self.count) {
            return Err(format!("it asks for {} shards; choose from 1 to {MAX_SHARDS}", self.count));
        }
        let (mut router, mut keys, mut unused) = (Router::default(), Keys::default(), self.methods.clone());
        for name in services {
            let pool = descriptors::decode(sets.get(name.as_str()).copied().unwrap_or_default())?;
            let service = pool.get_service_by_name(name).ok_or_else(|| {
                format!("`{name}` has no descriptors; build it with `outpost-build`, or add `Module::descriptors`")
            })?;
            for method in service.methods() {
                let (path, short) = (format!("/{name}/{}", method.name()), method.name());
                unused.remove(short);
                let remedy = format!(
                    "the registration can say `.method_keyed_by(\"{short}\", \"FIELD\")`, `.any_shard(\"{short}\")` or \
                     `.each_shard(\"{short}\")`"
                );
                let routing = match (Routing::declared(&method)?, self.methods.get(short).cloned()) {
                    (Some(_), Some(_)) => {
                        return Err(format!("the .proto file and the registration both route {path}"));
                    }
                    (declared, registered) => declared.or(registered).or_else(|| self.key.clone().map(Routing::Key)),
                };
                let routing = routing.ok_or_else(|| {
                    format!(
                        "{path} has no key; write `option (outpost.v1.key) = \"FIELD\";` in the service, or \
                         `.keyed_by(\"FIELD\")` at the registration; for this method alone, {remedy}"
                    )
                })?;
                let fields = routing.fields(&method).map_err(|problem| format!("{problem}; {remedy}"))?;
                let keyless =
                    |lookup, word: &str| (KeyField { name: "no key".to_owned(), wire: word.to_owned() }, lookup);
                let (key, lookup) = match routing {
                    Routing::Any => keyless(Lookup::Any, "ANY"),
                    Routing::Each => keyless(Lookup::Each, "EACH"),
                    Routing::Key(name) => {
                        let reader = KeyReader::new(&name, &fields).expect("a key has a field");
                        (KeyField { name, wire: reader.signature() }, Lookup::Key(reader))
                    }
                };
                keys.0.insert(path.clone(), key);
                router.methods.insert(path, lookup);
            }
        }
        if let Some(method) = unused.keys().next() {
            return Err(format!("its services have no method `{method}`; write the name as the .proto file does"));
        }
        if let Some(key) = self.key.as_ref().filter(|key| keys.0.values().all(|used| used.name != **key)) {
            return Err(format!(
                "no method uses `.keyed_by(\"{key}\")`, since the .proto file names other keys; remove it"
            ));
        }
        Ok((router, Sharding { count: self.count, keys }))
    }
}
