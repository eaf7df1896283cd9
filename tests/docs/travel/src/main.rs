mod flights;
mod payments;
#[cfg(test)]
mod tests;
mod trips;

use outpost::{App, Module, Shards};

mod v1 {
    tonic::include_proto!("travel.v1");
}

fn app() -> App {
    let trips = Module::new("trips", trips::new).sharded(Shards::new(4)).durable();
    App::new("travel", "0.1.0")
        .add(trips.index(trips::UNFINISHED).public_methods(["Book", "Get"]))
        .add(Module::new("flights", flights::new).sharded(Shards::new(4)).durable())
        .add(Module::new("payments", payments::new).stateless())
}

fn main() -> std::process::ExitCode {
    app().main()
}
