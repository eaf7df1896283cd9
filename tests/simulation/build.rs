//! Generates the gRPC code for the simulated application.

fn main() -> Result<(), outpost_build::Error> {
    outpost_build::configure().with_clients().compile(&["proto/register/v1/register.proto"])
}
