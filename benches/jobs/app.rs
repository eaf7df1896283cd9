//! The application for the `saga` and `job` scenarios, which runs on a single node.

mod driver;
mod orders;
mod worker;

use outpost::{App, Entity, Module, Shards};
use tonic::Status;

use crate::v1::{Count, Step, carriers_server::KeyedCarriers, stock_server::KeyedStock, wallets_server::KeyedWallets};

/// Creates a module whose entities count the steps that were applied to them.
macro_rules! participant {
    ($name:literal, $service:ident) => {{
        struct Counter;

        impl $service for Counter {
            type State = u32;

            async fn apply(&self, steps: &mut Entity<u32>, _: Step) -> Result<Count, Status> {
                **steps += 1;
                Ok(Count { value: **steps })
            }

            async fn read(&self, steps: &Entity<u32>, _: Step) -> Result<Count, Status> {
                Ok(Count { value: **steps })
            }
        }

        Module::entities($name, || Counter)
    }};
}

pub(crate) fn app(shards: u16) -> App {
    let mut app = App::new("jobs", "1");
    for module in [
        Module::entities("orders", orders::new),
        participant!("stock", KeyedStock),
        participant!("wallets", KeyedWallets),
        participant!("carriers", KeyedCarriers),
    ] {
        app = app.add(module.sharded(Shards::new(shards)));
    }
    app.add(Module::new("worker", worker::new)).add(Module::new("driver", driver::new).public())
}
