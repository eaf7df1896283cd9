//! Gives the examples of the documentation real services, and compiles the examples of the pages in `docs/`.
//!
//! The modules `counter` and `site` are links to the project that `outpost new` writes.

#[rustfmt::skip]
pub mod counter;
#[rustfmt::skip]
pub mod site;

/// The service `Counter`.
pub mod v1 {
    tonic::include_proto!("app.v1");
}

/// The service `Greeter`.
pub mod hello {
    tonic::include_proto!("hello");
}

/// Returns a program with the module `counter`.
pub fn app() -> outpost::App {
    let counter = outpost::Module::new("counter", counter::new);
    outpost::App::new("app", "1.0.0").add(counter.sharded(outpost::Shards::new(4)).durable())
}

#[cfg(doctest)]
#[doc = include_str!("../../../docs/guides/axum.md")]
#[doc = include_str!("../../../docs/entities.md")]
#[doc = include_str!("../../../docs/state.md")]
#[doc = include_str!("../../../docs/resources.md")]
#[doc = include_str!("../../../docs/security.md")]
#[doc = include_str!("../../../docs/supervision.md")]
#[doc = include_str!("../../../docs/traces.md")]
#[doc = include_str!("../../../docs/web.md")]
struct Pages;
