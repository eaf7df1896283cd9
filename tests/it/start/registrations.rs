//! A registration that contradicts itself or its factory is an error at the start (INV-11).

use std::time::Duration;

use outpost_tests::keyed::{Rig, counter, visits};

use super::*;

#[tokio::test]
async fn contradiction_fails_the_start_and_names_what_to_remove() {
    let entities = || counter(&Arc::new(Rig::default()), |entities, _| entities);
    let plain = || Module::new("plain", async || Ok::<_, BoxError>(RelayServer::new(Teller::default())));
    let second = Duration::from_secs(1);
    let cases = [
        (visits().stateless(), "a move would lose that state; remove `.stateless()`"),
        (entities().stateless(), "a move would lose that state; remove `.stateless()`"),
        (visits().stateful(), "remove `.stateful()`"),
        (visits().stateless().replicated(3), "is replicated and has state"),
        (entities().stateless().on_every_node(), "is replicated and has state"),
        (visits().checkpointed(second).durable(), "both `.checkpointed(1s)` and `.durable()`"),
        (visits().checkpointed(Duration::ZERO), "invalid `checkpointed`"),
        (visits().shards(4).shards(8), "both `.shards(4)` and `.shards(8)`"),
        (visits().keyed_by("a").keyed_by("b"), r#"both `.keyed_by("a")` and `.keyed_by("b")`"#),
        (visits().any_shard("List").each_shard("List"), r#"both `.any_shard("List")` and `.each_shard("List")`"#),
        (plain().public().internal(), "both `.public()` and `.internal()`"),
        (plain().replicated(2).on_every_node(), "both `.replicated(2)` and `.on_every_node()`"),
        (plain().replicated(0), "it asks for 0 hosts"),
        (Module::external::<RelayHandle>("outside").replicated(2), "both `Module::external` and `.replicated(2)`"),
    ];
    for (module, part) in cases {
        let error = App::new("app", "1").with(module).start(&Sources::on_free_ports()).await.unwrap_err();
        assert!(matches!(&error, StartError::Program(faults) if faults.len() == 1), "{error}");
        assert!(error.to_string().contains(part), "{error}");
    }
}
