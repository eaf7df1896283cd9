//! Generates the Rust types of the cluster's own services. Needs no `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "proto/outpost/admin/v1/admin.proto",
        "proto/outpost/cluster/v1/dedupe.proto",
        "proto/outpost/cluster/v1/cluster.proto",
        "proto/outpost/cluster/v1/link.proto",
        "proto/outpost/cluster/v1/broadcast.proto",
        "proto/outpost/v1/options.proto",
    ];
    for file in files {
        println!("cargo:rerun-if-changed={file}");
    }
    let descriptors = protox::compile(files, ["proto"])?;
    let has_grpc = std::env::var_os("CARGO_FEATURE_GRPC").is_some();
    tonic_prost_build::configure()
        .build_client(has_grpc)
        .build_server(has_grpc)
        .bytes(".outpost.cluster.v1.TransferResponse")
        .bytes(".outpost.cluster.v1.MuxCall")
        .bytes(".outpost.cluster.v1.MuxHead")
        .bytes(".outpost.cluster.v1.MuxReply")
        .bytes(".outpost.cluster.v1.MuxField")
        .bytes(".outpost.cluster.v1.TopicMessage")
        .message_attribute(".outpost.admin", "#[derive(::serde::Serialize)]")
        .compile_fds(descriptors)?;
    Ok(())
}
