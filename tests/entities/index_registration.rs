//! Tests that invalid declarations of indexes, collections and readers are reported at startup.

use std::future::{Ready, ready};

use outpost::{
    App, BoxError, Collection, ConfigSources, Entity, Index, Module, Queries, StateClass, testing::NoServices,
};
use outpost_tests::{
    cards::{Card, LINES, RANK, TEXT},
    closures::ClosureEntities,
};
use tonic::Status;

fn no_services() -> Ready<Result<NoServices, BoxError>> {
    ready(Ok(NoServices))
}

fn in_memory_cards() -> Module {
    durable_cards().state(StateClass::Ephemeral)
}

fn reader() -> Module {
    Module::new("reader", |_: Queries<Card>| no_services())
}

fn durable_cards() -> Module {
    ClosureEntities::<Card>::default().module("cards")
}

async fn ignore<T>(_: &(), _: &mut Entity<T>) -> Result<(), Status> {
    Ok(())
}

#[tokio::test]
async fn invalid_declaration_fails_the_start() {
    let shared = [durable_cards(), ClosureEntities::<Card>::default().second_module("copies")]
        .map(|module| module.readable_by(["reader"]));
    let cases = [
        (vec![durable_cards().index(Index::<Card, u8>::new("it's", |_| None))], "invalid name \"it's\""),
        (vec![durable_cards().index(Index::<Card, u8>::new("", |_| None))], "invalid name \"\""),
        (vec![durable_cards().collection(Collection::<Card, u8, u8>::new("a b"))], "invalid name \"a b\""),
        (vec![durable_cards().index(RANK).index(RANK)], "`rank` is declared twice"),
        (vec![durable_cards().collection(LINES).collection(LINES)], "`lines` is declared twice"),
        (vec![durable_cards().index(Index::<u32, u8>::new("other", |_| None))], "`other` is declared for `u32`"),
        (vec![durable_cards().index(TEXT)], "`text` covers collection `lines`; register that"),
        (vec![in_memory_cards().index(RANK)], "`rank` requires durable state"),
        (vec![in_memory_cards().collection(LINES)], "`lines` requires durable state"),
        (vec![in_memory_cards().readable_by(["reader"]), reader()], "only a module with durable entities"),
        (vec![durable_cards().on_delete(ignore::<u32>)], "requires durable entities of type `u32`"),
        (vec![durable_cards().on_delete(ignore::<Card>)], "is a method of `()`"),
        (vec![durable_cards().readable_by(["typo"])], "module `typo` is not registered"),
        (vec![durable_cards(), reader()], "register it with `.readable_by([\"reader\"])`"),
        (vec![reader()], "no durable module has entities of type"),
        (shared.into_iter().chain([reader()]).collect(), "several modules have entities of type"),
    ];
    let sources = ConfigSources::on_free_ports().set("store.url", "sqlite::memory:");
    for (modules, part) in cases {
        let app = modules.into_iter().fold(App::new("cards", "1.0.0"), App::add);
        let error = app.start(&sources).await.unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
}
