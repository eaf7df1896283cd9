//! Generates the test services.

fn main() -> Result<(), outpost_build::Error> {
    outpost_build::compile(&["proto/kinds/v1/kinds.proto"])?;
    outpost_build::compile(&["proto/keyed/v1/keyed.proto"])?;
    outpost_build::compile(&["proto/inventory/v1/inventory.proto"])?;
    outpost_build::compile(&["proto/cards/v1/cards.proto"])?;
    outpost_build::compile(&["proto/post/v1/post.proto"])?;
    outpost_build::compile(&["proto/rooms/v1/rooms.proto"])?;
    outpost_build::compile(&["proto/rollout/v1/rollout.proto"])?;
    outpost_build::compile(&["proto/errand/v1/errand.proto"])?;
    outpost_build::compile(&["proto/script/v1/script.proto"])?;
    outpost_build::compile(&["proto/library/v1/library.proto"])?;
    outpost_build::compile(&["proto/store/v1/store.proto"])?;
    outpost_build::compile(&["proto/delivery/v1/delivery.proto"])?;
    outpost_build::compile(&["proto/steps/v1/steps.proto"])?;
    outpost_build::compile(&["proto/trips/v1/trips.proto"])?;
    outpost_build::compile(&["proto/notes/v1/notes.proto"])?;
    compile_release("next", "proto/trips/next/trips.proto")?;
    compile_sagas()?;
    outpost_build::compile(&["proto/awkward/type/v1/awkward.proto"])?;
    outpost_build::configure().include("proto").handle_suffix("Port").compile(&["names.proto"])?;
    // Checks that tonic and prost options also apply to the generated handles.
    outpost_build::configure()
        .include("proto")
        .tonic(|tonic| tonic.bytes(".").use_arc_self(true).generate_default_stubs(true))
        .prost(|prost| {
            prost.type_attribute("Word", "#[derive(PartialOrd, Ord)]");
        })
        .compile(&["nopackage.proto"])
}

/// Generates both versions of the saga application.
fn compile_sagas() -> Result<(), outpost_build::Error> {
    outpost_build::compile(&["proto/saga/common/common.proto", "proto/saga/v1/saga.proto"])?;
    compile_release("previous", "proto/saga/previous/saga.proto")
}

/// Generates another version of a package in a subdirectory, because its files would otherwise be overwritten.
fn compile_release(dir: &str, file: &str) -> Result<(), outpost_build::Error> {
    let out_dir = std::env::var_os("OUT_DIR").ok_or(outpost_build::Error::NoOutDir)?;
    let path = std::path::Path::new(&out_dir).join(dir);
    std::fs::create_dir_all(&path).map_err(|error| outpost_build::Error::Output { path: path.clone(), error })?;
    outpost_build::configure().out_dir(path).compile(&[file])
}
