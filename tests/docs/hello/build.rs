//! Replaces `tonic_prost_build::compile_protos`. `protoc` is not required.

fn main() -> Result<(), outpost_build::Error> {
    outpost_build::configure().with_clients().compile(&["proto/hello.proto"])
}
