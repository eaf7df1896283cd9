mod flights;
mod payments;
#[cfg(test)]
mod tests;
mod trips;

use outpost::prelude::*;

mod v1 {
    tonic::include_proto!("travel.v1");
}

fn app() -> App {
    let trips = Module::entities("trips", |ctx, outbox| trips::Trips { ctx, outbox });
    App::new("travel", "0.1.0")
        .add(trips.index(trips::UNFINISHED).public_methods(["Book", "Get"]))
        .add(Module::entities("flights", || flights::Flights))
        .add(Module::new("payments", payments::new).stateless())
}

fn main() -> std::process::ExitCode {
    app().main()
}
