//! Generates the test services.

fn main() -> Result<(), outpost_build::Error> {
    outpost_build::compile(&["proto/kinds/v1/kinds.proto"])?;
    outpost_build::compile(&["proto/keyed/v1/keyed.proto"])?;
    outpost_build::compile(&["proto/inventory/v1/inventory.proto"])?;
    outpost_build::compile(&["proto/cards/v1/cards.proto"])?;
    outpost_build::compile(&["proto/post/v1/post.proto"])?;
    outpost_build::compile(&["proto/rooms/v1/rooms.proto"])?;
    outpost_build::compile(&["proto/rollout/v1/rollout.proto"])?;
    outpost_build::compile(&["proto/script/v1/script.proto"])?;
    outpost_build::compile(&["proto/library/v1/library.proto"])?;
    outpost_build::compile(&["proto/store/v1/store.proto"])?;
    outpost_build::compile(&["proto/delivery/v1/delivery.proto"])?;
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
