//! Generates the protobuf service that the Rust service is compared with.

fn main() -> Result<(), outpost_build::Error> {
    outpost_build::compile(&["../proto/basket.proto"])
}
