//! Generates Rust types for Outpost's internal gRPC services. Uses `protox`, so `protoc` is not required.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "proto/outpost/admin/v1/admin.proto",
        "proto/outpost/cluster/v1/dedupe.proto",
        "proto/outpost/cluster/v1/cluster.proto",
        "proto/outpost/cluster/v1/link.proto",
        "proto/outpost/cluster/v1/broadcast.proto",
        "proto/outpost/cluster/v1/queues.proto",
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
        // These messages carry payloads, so decode them as `Bytes` to avoid a copy.
        .bytes(".outpost.cluster.v1.TransferResponse")
        .bytes(".outpost.cluster.v1.MuxCall")
        .bytes(".outpost.cluster.v1.MuxHead")
        .bytes(".outpost.cluster.v1.MuxReply")
        .bytes(".outpost.cluster.v1.MuxField")
        .bytes(".outpost.cluster.v1.TopicMessage")
        .bytes(".outpost.cluster.v1.EnqueueRequest")
        .bytes(".outpost.v1.Reply")
        .message_attribute(".outpost.admin", "#[derive(::serde::Serialize)]")
        .compile_fds(descriptors)?;
    Ok(())
}
