//! A registration that contradicts itself or its factory is an error at the start (INV-11).

use std::time::Duration;

use outpost::{Budget, Shards, StateClass};
use outpost_tests::keyed::{Rig, counter, visits};

use super::*;

#[tokio::test]
async fn contradiction_fails_the_start_and_names_what_to_remove() {
    let entities = || counter(&Arc::new(Rig::default()), |it| it);
    let plain = || Module::new("plain", async || Ok::<_, BoxError>(RelayServer::new(Teller::default())));
    let checkpointed = |seconds| StateClass::Checkpointed { every: Duration::from_secs(seconds) };
    let four = || Shards::new(4);
    let cases = [
        (visits().stateless(), "a move would lose that state; remove `.stateless()`"),
        (entities().stateless(), "a move would lose that state; remove `.stateless()`"),
        (visits().state(StateClass::None), "remove `.state(StateClass::None)`"),
        (visits().state(StateClass::Fixed), "remove `.state(StateClass::Fixed)`"),
        (visits().stateless().replicated(3), "is replicated and has state"),
        (entities().stateless().on_every_node(), "is replicated and has state"),
        (
            visits().state(checkpointed(1)).state(StateClass::Durable),
            "both `.state(StateClass::Checkpointed { every: 1s })` and `.state(StateClass::Durable)`",
        ),
        (plain().stateless().state(StateClass::Fixed), "both `.stateless()` and `.state(StateClass::Fixed)`"),
        (plain().stateless().replicated(1001), "it asks for 1001 hosts; ask for 1 to 1000"),
        (Module::external::<RelayHandle>("far").state(checkpointed(1)), "is external, so no node has its state"),
        (visits().state(checkpointed(0)), "`every` is 0"),
        (plain().state(checkpointed(1)), "has no `State` parameter"),
        (
            visits().sharded(four()).sharded(Shards::new(8)),
            "both `.sharded(Shards::new(4))` and `.sharded(Shards::new(8))`",
        ),
        (visits().sharded(four().key("a")).sharded(four().key("b")), r#"and `.sharded(Shards::new(4).key("b"))`"#),
        (visits().sharded(four().key("a").key("b")), r#"both `.key("a")` and `.key("b")`"#),
        (
            visits().sharded(four().any_shard("List").each_shard("List")),
            r#"both `.any_shard("List")` and `.each_shard("List")`"#,
        ),
        (
            plain().budget(Budget::new().threads(1)).budget(Budget::new().concurrency(8)),
            "both `.budget(threads = 1)` and `.budget(concurrency = 8)`",
        ),
        (plain().public().public_methods(["Unary"]), r#"both `.public()` and `.public_methods(["Unary"])`"#),
        (plain().replicated(2).on_every_node(), "both `.replicated(2)` and `.on_every_node()`"),
        (plain().replicated(0), "it asks for 0 hosts"),
        (Module::external::<RelayHandle>("outside").replicated(2), "both `Module::external` and `.replicated(2)`"),
    ];
    for (module, part) in cases {
        let error = App::new("app", "1").add(module).start(&ConfigSources::on_free_ports()).await.unwrap_err();
        assert!(matches!(&error, StartError::Program(faults) if faults.len() == 1), "{error}");
        assert!(error.to_string().contains(part), "{error}");
    }
}
