//! Generates message types, servers and handles from the `.proto` files. `protoc` is not required.

fn main() -> Result<(), outpost_build::Error> {
    outpost_build::compile(&["proto/app.proto"])
}
