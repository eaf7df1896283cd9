mod site;
mod tenants;
mod tickets;

use outpost::prelude::*;

mod v1 {
    tonic::include_proto!("helpdesk.v1");
}

fn main() -> std::process::ExitCode {
    let tickets = Module::entities("tickets", |ctx, queries| tickets::Tickets { ctx, queries });
    let tickets = tickets.index(tickets::OPEN).index(tickets::EMAIL).collection(tickets::MESSAGES);
    let tickets = tickets.public_methods(["Open", "List", "Reply", "Close"]);
    let app = App::new("helpdesk", "0.1.0").add(tickets.readable_by(["site", "tenants"]));
    let app = app.add(Module::web("tenants", tenants::new).at("/tenants"));
    let app = app.add(Module::web("site", site::new));
    app.main()
}
