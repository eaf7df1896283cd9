//! A durable counter. Each name is an entity, and every change is committed before the response is sent.

use outpost::{BoxError, Entities, Entity, KeyedService};
use serde::{Deserialize, Serialize};
use tonic::Status;

use crate::v1::counter_server::{CounterServer, KeyedCounter};
use crate::v1::{Count, Name};

type Server = CounterServer<KeyedService<Counter, Tally>>;

/// Creates the module's service.
pub async fn new(tallies: Entities<Tally>) -> Result<Server, BoxError> {
    Ok(CounterServer::new(tallies.serve(Counter)))
}

/// The state of a single counter. `serde(default)` allows later versions to add fields.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Tally {
    value: u32,
}

pub struct Counter;

// Unlike tonic's service traits, this trait doesn't need `#[async_trait]`.
impl KeyedCounter for Counter {
    type State = Tally;

    async fn get(&self, tally: &Entity<Tally>, _: Name) -> Result<Count, Status> {
        Ok(Count { value: tally.value })
    }

    async fn add(&self, tally: &mut Entity<Tally>, _: Name) -> Result<Count, Status> {
        tally.value = tally.value.saturating_add(1);
        Ok(Count { value: tally.value })
    }
}
