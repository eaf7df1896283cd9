//! Generates the message types and the server. `protoc` is not required.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let descriptors = protox::compile(["app.proto"], ["proto"])?;
    let builder = tonic_prost_build::configure().type_attribute("Count", "#[derive(serde::Serialize)]");
    Ok(builder.compile_fds(descriptors)?)
}
