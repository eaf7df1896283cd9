//! A multi-tenant help desk. See `README.md` for a tour.

mod providers;
mod site;
mod teams;
#[cfg(test)]
mod tests;
mod tickets;
mod users;

use std::time::{Duration, UNIX_EPOCH};

mod v1 {
    tonic::include_proto!("helpdesk.v1");
}

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);

fn app() -> outpost::App {
    outpost::App::new("helpdesk", env!("CARGO_PKG_VERSION"))
        .add(users::module())
        .add(teams::module())
        .add(tickets::module())
        .add(providers::module())
        .add(site::module())
}

fn main() -> std::process::ExitCode {
    app().main()
}

/// Returns the key of the team that a key belongs to, which is also the prefix of all of that team's keys.
fn team_of(key: &str) -> String {
    key.split_inclusive('/').next().unwrap_or_default().to_owned()
}

fn require(condition: bool, problem: &str) -> Result<(), tonic::Status> {
    if condition { Ok(()) } else { Err(tonic::Status::invalid_argument(problem)) }
}

fn unix_time(ctx: &outpost::Context) -> Duration {
    ctx.now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
