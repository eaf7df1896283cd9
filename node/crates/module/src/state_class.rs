//! State classes, which define the durability guarantees for a module's state.

/// Determines what happens to a module's state when the module moves or its node crashes.
///
/// Set the class with `Module::state`.
///
/// ```
/// use outpost::{Module, StateClass};
///
/// fn with_own_database(orders: Module) -> Module {
///     orders.state(StateClass::Durable)
/// }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateClass {
    /// The module has no in-memory state that needs to be preserved.
    ///
    /// The cluster may move it at any time, and the placement may run it on several hosts. This is the default for
    /// replicated modules.
    None,
    /// The state moves with the module, but is lost if its node crashes.
    ///
    /// This is the default if the factory takes [`State`](crate::state::snapshot::State).
    Ephemeral,
    /// The state is persisted in a database. Acknowledged changes survive a crash, and writes from a stale owner or
    /// another cluster are rejected.
    ///
    /// This is the default for entities, which are persisted in the node's
    /// store. A module that uses its own database must fence its writes with
    /// [`Context::fence`](crate::Context::fence). Such a module can also take a [`State`](crate::state::snapshot::State), which moves
    /// with the module but is lost in a crash, making it suitable for a cache.
    Durable,
    /// The module has in-memory state that cannot be transferred.
    ///
    /// It runs on one node at a time. The cluster only moves it when that node shuts down, and moving it manually
    /// requires `--discard-state`. In both cases, the state is lost.
    ///
    /// This is the default for all other modules, because they may hold data that exists nowhere else.
    Fixed,
}

#[doc(hidden)]
impl From<StateClass> for outpost_placement::StateClass {
    fn from(class: StateClass) -> Self {
        match class {
            StateClass::None => Self::None,
            StateClass::Ephemeral => Self::Ephemeral,
            StateClass::Durable => Self::Durable,
            StateClass::Fixed => Self::Fixed,
        }
    }
}
