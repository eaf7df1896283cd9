//! Builder methods for entities and their queries.

use std::{any::TypeId, fmt::Debug, time::Duration};

use outpost_entity::{
    Collection, CollectionValue, DurableModule, EntityState, Index, IndexValue, Versions,
    deletion::delete_hook::{self, DeleteMethod},
    entities::{KeyedParts, state_factory},
    query::{collection, index},
    registration::{self, IntoEntityService},
};
use outpost_module::{
    EntityLimits, FactoryInputs, Shards, StateFactory,
    builder_call::ModuleOption,
    factory::{Constructor, Parameters},
};

use super::Module;

/// Number of shards for a module that doesn't specify any. Each shard costs memory and startup time, and an operator
/// can split them later.
const DEFAULT_SHARDS: u16 = 16;

impl Module {
    /// Creates a module of entities (virtual actors), each of which is identified by a key and has its own state.
    ///
    /// The methods of a [Rust service](macro@crate::service) take the [`Entity`](crate::Entity) for the caller's key as their
    /// first parameter. For a protobuf service named `Foo`, add `option (outpost.v1.entities) = true;` and implement the
    /// generated `KeyedFoo` trait.
    ///
    /// `constructor` returns the implementation, or a [`WithServices`](crate::WithServices) if the value implements several.
    /// It can be async, and can return a `Result`. It runs once per shard, and takes the same parameters as a
    /// [factory](Module::new), except for a [`State`](crate::State). Their types are inferred from how they are used.
    ///
    /// The entities are durable: they are loaded from the store on first use, and every change is committed before the
    /// response is sent. To keep them in memory instead, call [`state`](Module::state) with
    /// [`StateClass::Ephemeral`](crate::StateClass::Ephemeral).
    ///
    /// The module has 16 shards, unless you call [`sharded`](Module::sharded) or [`unsharded`](Module::unsharded).
    ///
    /// # Examples
    ///
    /// ```
    /// use outpost::prelude::*;
    ///
    /// #[derive(Debug, serde::Serialize, serde::Deserialize, outpost::Event)]
    /// struct Counted(u64);
    ///
    /// struct Counter {
    ///     changes: Broadcast<Counted>,
    /// }
    ///
    /// #[outpost::service]
    /// impl Counter {
    ///     pub async fn get(&self, count: &Entity<u64>) -> u64 {
    ///         **count
    ///     }
    ///
    ///     pub async fn add(&self, count: &mut Entity<u64>, by: u64) -> outpost::Result<u64> {
    ///         **count += by;
    ///         self.changes.send(count.key(), Counted(**count))?;
    ///         Ok(**count)
    ///     }
    /// }
    ///
    /// let module = Module::entities("counter", |changes| Counter { changes });
    /// ```
    ///
    /// A constructor that can fail, and a shorter [idle timeout](Module::idle_timeout):
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use outpost::prelude::*;
    /// # use outpost_docs::proto_counter::Counter;
    /// # async fn check_license() -> Result<(), BoxError> { Ok(()) }
    ///
    /// async fn new() -> Result<Counter, BoxError> {
    ///     check_license().await?;
    ///     Ok(Counter)
    /// }
    ///
    /// let module = Module::entities("counter", new).idle_timeout(Duration::from_secs(60));
    /// ```
    pub fn entities<C, P, S, K>(name: &str, constructor: C) -> Self
    where
        C: Constructor<P, Output = S>,
        P: Parameters<FactoryInputs> + Send + 'static,
        S: IntoEntityService<K>,
        K: 'static,
    {
        let mut module = Self::new(name, registration::factory(constructor));
        module.sharding = Some(Shards::new(DEFAULT_SHARDS));
        module.data.service_type = Some(TypeId::of::<KeyedParts<S::Methods>>());
        module
    }

    /// Declares the version history of the module's entity state, along with the upgrades between versions.
    ///
    /// See [`Versions`] for details. The module fails to start unless its entities have the state type `T`.
    #[must_use]
    pub fn versions<T: EntityState>(mut self, versions: Versions<T>) -> Self {
        self.declare_versions::<T>(format!(".versions({versions:?})"));
        for state in self.states.iter_mut().filter(|state| state.entity_type == Some(TypeId::of::<T>())) {
            *state = StateFactory { limits: state.limits, ..state_factory(versions.clone()) };
        }
        self
    }

    /// Sets the timeout for loading or saving an entity. Defaults to 10 seconds.
    ///
    /// A save that times out may still be committed. The next call reloads the entity from the store and sees the
    /// actual outcome.
    #[must_use]
    pub fn store_timeout(self, limit: Duration) -> Self {
        self.limit_entities("store_timeout", limit, |limits| limits.store_timeout = limit)
    }

    /// Sets how long an entity can go without being called before it is evicted from memory.
    ///
    /// Idle entities are collected periodically, so eviction can be late by up to 25% of the timeout plus one second.
    /// The timer restarts when the shard is moved.
    ///
    /// In a durable module, the default is 15 minutes, and evicted entities are reloaded from the store on demand.
    ///
    /// In any other module, eviction **discards the entity's state**, so it is disabled by default. Set a timeout
    /// for short-lived data such as shopping carts. Outpost never evicts an in-memory entity with a pending reminder.
    #[must_use]
    pub fn idle_timeout(self, after: Duration) -> Self {
        self.limit_entities("idle_timeout", after, |limits| limits.idle_timeout = Some(after))
    }

    /// Sets the maximum amount of memory used by the module's entities on each node, in bytes. Defaults to 256 MiB.
    ///
    /// The limit is shared by all of the module's shards on a node, and is independent of other modules' limits. An
    /// entity's size is estimated as a fixed overhead plus its serialized length, and is updated within a second of
    /// each change.
    ///
    /// Durable and in-memory modules behave differently at the limit:
    ///
    /// - In a non-durable module, calls for new keys fail with `RESOURCE_EXHAUSTED`.
    /// - In a durable module, every shard that uses more than an equal share of the limit evicts its least recently
    ///   used entities within a second. Calls for new keys fail only if all of the shard's entities are in use. Since
    ///   the other shards can keep growing up to their share in the meantime, total usage can reach about twice the
    ///   limit.
    ///
    /// A shard that is moved to the node keeps all of its entities, even if that exceeds the limit.
    #[must_use]
    pub fn memory_limit(self, bytes: u64) -> Self {
        self.limit_entities("memory_limit", bytes, |limits| limits.memory = bytes)
    }

    /// Sets how long a call waits for a busy entity or for a free load slot. Defaults to 5 seconds.
    ///
    /// A call that times out fails with `ABORTED` if it was waiting for the entity, or with `RESOURCE_EXHAUSTED` if it
    /// was waiting for a [load slot](Self::max_loads).
    #[must_use]
    pub fn max_wait(self, wait: Duration) -> Self {
        self.limit_entities("max_wait", wait, |limits| limits.max_wait = wait)
    }

    /// Sets the maximum number of entities that are loaded from the store concurrently. Defaults to 256.
    ///
    /// The limit is shared by all of the module's shards on a node. A value of 0 is treated as 1.
    #[must_use]
    pub fn max_loads(self, loads: u16) -> Self {
        self.limit_entities("max_loads", loads, |limits| limits.max_loads = loads.max(1))
    }

    /// Sets the maximum number of reminders fired per second. Defaults to 1,000.
    ///
    /// The limit is shared by all of the module's shards on a node, and reminders that exceed it are delayed. A value
    /// of 0 is treated as 1.
    #[must_use]
    pub fn reminder_rate(self, per_second: u32) -> Self {
        self.limit_entities("reminder_rate", per_second, |limits| limits.reminder_rate = per_second.max(1))
    }

    /// Adds an [`Index`] over the module's durable entities.
    ///
    /// The module fails to start unless it has durable entities with the state type `T`.
    #[must_use]
    pub fn index<T: EntityState, V: IndexValue, I: 'static>(mut self, index: Index<T, V, I>) -> Self {
        self.data.indexes.push(index::definition(index));
        self
    }

    /// Adds a [`Collection`] to each of the module's durable entities.
    ///
    /// The module fails to start unless it has durable entities with the state type `T`.
    #[must_use]
    pub fn collection<T: EntityState, P: IndexValue, V: CollectionValue>(
        mut self,
        collection: Collection<T, P, V>,
    ) -> Self {
        self.data.collections.push(collection::definition(collection));
        self
    }

    /// Allows other modules to query this module's durable entities, by taking a [`Queries`](crate::Queries) parameter.
    ///
    /// By default, only the module itself can do so, and others have to call its methods. Use this for a web module
    /// that shows lists or live updates, whose streams then survive moves. The readers can see every entity, so they
    /// are responsible for checking what their clients may access.
    #[must_use]
    pub fn readable_by<'a>(mut self, modules: impl IntoIterator<Item = &'a str>) -> Self {
        self.data.readers.extend(modules.into_iter().map(str::to_owned));
        self
    }

    /// Runs an async method of the service on each entity that is removed by a [prefix deletion](crate::PrefixDeleter).
    ///
    /// Use this to send refunds or to release resources when a tenant is deleted. The hook sees the entity's final
    /// state and collections, and the calls and events that it sends are committed together with the removal. Its other
    /// changes are discarded. It can run more than once, so it must not have other side effects. It doesn't run for
    /// [`Entity::delete`](crate::Entity::delete), when an entity expires, or when an operator deletes a single key.
    ///
    /// A deletion never discards the undelivered calls of a module that has a hook. If you roll back to a version without
    /// one, the module's unfinished deletions wait until it returns.
    ///
    /// The hook's calls don't overtake the entity's saga steps, although an external system can still be processing one:
    ///
    /// - If a call with a [reply method](crate::Call::reply_to) has no deadline, the entity is kept until that call has ended.
    /// - If calls have a [deadline](crate::Call::within), those of the hook become unordered and wait until the last one has
    ///   passed. Their own [delays](crate::Call::after) are counted from then.
    ///
    /// Other delayed or unordered calls can be overtaken. Replies are dropped, so treat the outcome of a step as unknown.
    ///
    /// # Errors
    ///
    /// If the hook fails, panics or takes more than a minute, or if the state cannot be decoded, the entity is kept and
    /// the deletion is retried. `outpost status` reports the error. The module doesn't start unless it is durable and its
    /// service is an `S`.
    ///
    /// # Examples
    ///
    /// ```
    /// use outpost::prelude::*;
    /// # use outpost_docs::replies::{Amount, PaymentHandle, payment_server::PaymentCall};
    /// # #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
    /// # struct Order { payments: Vec<Amount> }
    ///
    /// struct Orders(Outbox<PaymentHandle>);
    ///
    /// impl Orders {
    ///     async fn refund(&self, order: &mut Entity<Order>) -> Result<(), Status> {
    ///         for payment in order.payments.clone() {
    ///             self.0.send(order, PaymentCall::refund(&payment))?;
    ///         }
    ///         Ok(())
    ///     }
    /// }
    ///
    /// fn with_refunds(orders: Module) -> Module {
    ///     orders.on_delete(Orders::refund)
    /// }
    /// ```
    #[must_use]
    pub fn on_delete<S: 'static, T: EntityState>(mut self, hook: impl for<'a> DeleteMethod<'a, S, T>) -> Self {
        self.data.delete_hooks.push(delete_hook::definition(hook));
        self
    }

    /// Changes a limit of the module's entities on behalf of the builder method `method`, which was passed `value`.
    fn limit_entities(mut self, method: &'static str, value: impl Debug, set: impl Fn(&mut EntityLimits)) -> Self {
        self.record_builder_call(ModuleOption::EntityLimit(method), format!(".{method}({value:?})"));
        for state in &mut self.states {
            set(&mut state.limits);
        }
        self
    }

    /// Records that versions were declared for the state type `T`. `code` is the builder call as it appears in error
    /// messages.
    fn declare_versions<T: 'static>(&mut self, code: String) {
        self.record_builder_call(ModuleOption::Versions, code);
        self.versioned = Some((TypeId::of::<T>(), std::any::type_name::<T>()));
    }

    /// Describes the module's data, or returns `None` if it has no durable entities.
    pub(crate) fn as_durable(&self) -> Option<DurableModule<'_>> {
        Some(DurableModule {
            name: &self.name,
            state_type: self.stored_type()?,
            codec: self.states.first()?.codec.clone()?,
            data: &self.data,
        })
    }
}
