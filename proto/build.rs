//! Generates Rust types for Outpost's internal gRPC services. Uses `protox`, so `protoc` is not required.

use std::{error::Error, fs, path::Path};

use syn::{Block, Expr, ImplItem, Item, Stmt, parse_quote};

fn main() -> Result<(), Box<dyn Error>> {
    let files = [
        "proto/outpost/admin/v1/admin.proto",
        "proto/outpost/cluster/v1/cluster.proto",
        "proto/outpost/cluster/v1/link.proto",
        "proto/outpost/cluster/v1/broadcast.proto",
        "proto/outpost/v1/options.proto",
    ];
    for file in files {
        println!("cargo:rerun-if-changed={file}");
    }
    let descriptors = protox::compile(files, ["proto"])?;
    let out_dir = std::env::var("OUT_DIR")?;
    let mut options = protox::Compiler::new(["proto"])?;
    options.include_imports(true).open_file("outpost/v1/options.proto")?;
    fs::write(Path::new(&out_dir).join("options.bin"), options.encode_file_descriptor_set())?;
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
        .bytes(".outpost.v1.Reply")
        .message_attribute(".outpost.admin", "#[derive(::serde::Serialize)]")
        .compile_fds(descriptors)?;
    if has_grpc {
        for name in ["outpost.admin.v1.rs", "outpost.cluster.v1.rs"] {
            let path = Path::new(&out_dir).join(name);
            let mut file = syn::parse_file(&fs::read_to_string(&path)?)?;
            let count = share_unary_pipeline(&mut file.items);
            assert!(count > 0, "found no unary methods in {name}; adapt this script to tonic's generated server");
            fs::write(&path, prettyplease::unparse(&file))?;
        }
    }
    Ok(())
}

/// Makes the servers among `items` pass their unary methods to `codec::serve_unary`. Returns the number of methods.
///
/// tonic would otherwise instantiate its whole request pipeline for each of them.
fn share_unary_pipeline(items: &mut [Item]) -> usize {
    let mut count = 0;
    for item in items {
        match item {
            Item::Mod(module) => {
                if let Some((_, items)) = &mut module.content {
                    count += share_unary_pipeline(items);
                }
            }
            Item::Impl(implementation) => {
                for item in &mut implementation.items {
                    if let ImplItem::Fn(function) = item
                        && function.sig.ident == "call"
                        && let Some(Stmt::Expr(Expr::Match(dispatch), None)) = function.block.stmts.last_mut()
                    {
                        for arm in &mut dispatch.arms {
                            if let Expr::Block(body) = &mut *arm.body
                                && replace_pipeline(&mut body.block)
                            {
                                count += 1;
                            }
                        }
                    }
                }
            }
            _ => {}
        }
    }
    count
}

/// Rewrites the match arm of one method, which starts by defining a service for it. Returns `false` if the method is not
/// unary.
fn replace_pipeline(arm: &mut Block) -> bool {
    let [Stmt::Item(Item::Struct(service)), Stmt::Item(Item::Impl(implementation)), ..] = &arm.stmts[..] else {
        return false;
    };
    let Some((_, path, _)) = &implementation.trait_ else { return false };
    if !path.segments.iter().any(|segment| segment.ident == "UnaryService") {
        return false;
    }
    let name = &service.ident;
    *arm = parse_quote!({
        #service
        #implementation
        let grpc = tonic::server::Grpc::new(crate::codec::BytesCodec)
            .apply_compression_config(self.accept_compression_encodings, self.send_compression_encodings)
            .apply_max_message_size_config(self.max_decoding_message_size, self.max_encoding_message_size);
        crate::codec::serve_unary(grpc, crate::codec::EncodedMethod::new(#name(Arc::clone(&self.inner))), req)
    });
    true
}
