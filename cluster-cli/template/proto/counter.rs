//! A durable counter. Each name is an entity, and every change is committed before the response is sent.

use outpost::prelude::*;

use crate::v1::{Count, KeyedCounter, Name};

/// The module's methods. Add fields for the handles and other dependencies that they need.
pub struct Counter;

// Unlike tonic's service traits, this trait doesn't need `#[async_trait]`.
impl KeyedCounter for Counter {
    // The state can be a generated message or any other serde type.
    type State = Count;

    async fn get(&self, count: &Entity<Count>, _: Name) -> Result<Count, Status> {
        Ok(**count)
    }

    async fn add(&self, count: &mut Entity<Count>, _: Name) -> Result<Count, Status> {
        count.value = count.value.saturating_add(1);
        Ok(**count)
    }
}
