//! Tests that conflicting module options are rejected at startup (INV-11).

use std::sync::Arc;

use outpost::{App, BoxError, Budget, ConfigSources, Module, Shards, StartError, StateClass};
use outpost_tests::{
    keyed::{CounterControls, counter, visits},
    v1::{RelayHandle, relay_server::RelayServer},
};

use crate::start::Responder;

#[tokio::test]
async fn conflicting_options_fail_startup() {
    let entities = || counter(&Arc::new(CounterControls::default()), |it| it);
    let plain = || Module::new("plain", async || Ok::<_, BoxError>(RelayServer::new(Responder::default())));
    let four = || Shards::new(4);
    let cases = [
        (visits().stateless(), "discard that state when the module moves; remove `.stateless()`"),
        (entities().stateless(), "discard that state when the module moves; remove `.stateless()`"),
        (visits().state(StateClass::None), "remove `.state(StateClass::None)`"),
        (visits().state(StateClass::Fixed), "remove `.state(StateClass::Fixed)`"),
        (visits().stateless().replicated(3), "cannot be both replicated and stateful"),
        (entities().stateless().on_every_node(), "cannot be both replicated and stateful"),
        (
            visits().state(StateClass::Ephemeral).state(StateClass::Durable),
            "options `.state(StateClass::Ephemeral)` and `.state(StateClass::Durable)`",
        ),
        (plain().stateless().state(StateClass::Fixed), "options `.stateless()` and `.state(StateClass::Fixed)`"),
        (plain().stateless().replicated(1001), "hosts must be between 1 and 1000, got 1001"),
        (
            Module::external::<RelayHandle>("far").state(StateClass::Ephemeral),
            "external module `far` cannot have state",
        ),
        (
            visits().sharded(four()).sharded(Shards::new(8)),
            "options `.sharded(Shards::new(4))` and `.sharded(Shards::new(8))`",
        ),
        (visits().sharded(four().key("a")).sharded(four().key("b")), r#"and `.sharded(Shards::new(4).key("b"))`"#),
        (visits().sharded(four().key("a").key("b")), r#"options `.key("a")` and `.key("b")`"#),
        (
            visits().sharded(four().any_shard("List").each_shard("List")),
            r#"options `.any_shard("List")` and `.each_shard("List")`"#,
        ),
        (
            plain().budget(Budget::new().threads(1)).budget(Budget::new().concurrency(8)),
            "options `.budget(threads = 1)` and `.budget(concurrency = 8)`",
        ),
        (plain().public().public_methods(["Unary"]), r#"options `.public()` and `.public_methods(["Unary"])`"#),
        (plain().replicated(2).on_every_node(), "options `.replicated(2)` and `.on_every_node()`"),
        (plain().replicated(0), "hosts must be between 1 and 1000, got 0"),
        (Module::external::<RelayHandle>("outside").replicated(2), "options `Module::external` and `.replicated(2)`"),
    ];
    for (module, part) in cases {
        let error = App::new("app", "1").add(module).start(&ConfigSources::on_free_ports()).await.unwrap_err();
        assert!(matches!(&error, StartError::Program(faults) if faults.len() == 1), "{error}");
        assert!(error.to_string().contains(part), "{error}");
    }
}
