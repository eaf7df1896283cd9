//! Defines [`StateClass`].

use std::time::Duration;

/// The fate of a module's state when the module moves, and when its node crashes. The argument of
/// [`Module::state`](crate::Module::state).
///
/// ```
/// use std::time::Duration;
///
/// use outpost::{Module, StateClass};
///
/// fn saved_each_second(orders: Module) -> Module {
///     orders.state(StateClass::Checkpointed { every: Duration::from_secs(1) })
/// }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateClass {
    /// The module keeps nothing in memory that callers would miss. The cluster may move it at any time, and a placement may
    /// give it several hosts. This is the default of a replicated module.
    None,
    /// The state moves with the module, and is lost when its node crashes. This is the default if the factory takes a
    /// [`State`](crate::State) or [`Entities`](crate::Entities). Without those, only the replies that are kept for the
    /// module's `DEDUPE` methods move.
    Ephemeral,
    /// The state moves with the module, and is also written to the node's store or to `checkpoints.url`: after each move,
    /// and then in intervals. A crash loses only the changes since the last checkpoint.
    Checkpointed {
        /// The time between two checkpoints. It must be longer than zero.
        every: Duration,
    },
    /// The state is in a database. A crash loses no change that was answered, and neither a replaced owner nor another
    /// cluster can write.
    ///
    /// [`Entities`](crate::Entities), [`Durable`](crate::Durable) and [`DurableMap`](crate::DurableMap) are in the node's
    /// store. A module with a database of its own fences its writes with [`Context::fence`](crate::Context::fence). A
    /// [`State`](crate::State) beside that database moves with the module, but is lost in a crash. Use it for a cache.
    Durable,
    /// The module keeps state in memory that can't move. One node hosts it at a time. The cluster moves it only when that
    /// node stops, and an operator only with `--discard-state`. The state is then lost.
    ///
    /// This is the default of all other modules: they may hold data that exists nowhere else.
    Fixed,
}
