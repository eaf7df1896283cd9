//! Generates messages, servers and handles. This needs no `protoc`.

fn main() -> Result<(), outpost_build::Error> {
    outpost_build::compile(&["proto/app.proto"])
}
