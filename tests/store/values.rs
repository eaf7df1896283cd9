//! Tests which values can be stored and how they appear in SQL.

use outpost_tests::{admin::wait_serving, closures::ClosureEntities, counters::app, engine::Engine, on_both_engines};
use serde::{Deserialize, Serialize};
use tonic::Status;

on_both_engines!(value_is_read_back_equal_or_refused_and_sql_sees_it);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Money {
    free: u64,
    note: String,
    rates: Vec<f64>,
    large: u128,
}

/// Returns a query for the rich wallets. On SQLite, that is the example from docs/queries.md.
fn documented_query(engine: &Engine) -> &'static str {
    if !matches!(engine, Engine::Sqlite(_)) {
        return "SELECT key, state ->> 'free' FROM outpost.entities_wallets WHERE (state -> 'free')::numeric > 100";
    }
    include_str!("../../docs/queries.md").split("-- SQLite\n").nth(1).unwrap().split("```").next().unwrap()
}

async fn value_is_read_back_equal_or_refused_and_sql_sees_it(engine: Engine) {
    let wallets = ClosureEntities::<Money>::default();
    let shared = wallets.clone();
    let mut cluster = engine.mortal_nodes(1).start(move || app(shared.module("wallets"))).await;
    wait_serving(&cluster, "wallets", |_| true).await;
    let odd =
        Money { free: 500, note: "\0\\u0000'".to_owned(), rates: vec![1e16, f64::MAX, 0.1 + 0.2], large: u128::MAX };
    let copy = odd.clone();
    wallets.update("ada", |it| *it = copy).await.unwrap();
    wallets.update(b"\xff\0", |it| it.free = 1).await.unwrap();

    let unsavable = wallets.update("ada", |it| it.rates.push(f64::NAN)).await.unwrap_err();
    assert!(unsavable.message().contains("in field `rates[3]`"), "{unsavable}");
    let too_large = wallets.update("ada", |it| it.note = "x".repeat(2 << 20)).await.unwrap_err();
    assert!(too_large.message().contains("exceeds the limit of 2097152"), "{too_large}");
    let regret = wallets.run("ada", |it| {
        it.free = 0;
        Err::<(), _>(Status::aborted("no"))
    });
    regret.await.unwrap_err();
    assert_eq!(wallets.get("ada").await.unwrap(), odd);
    assert_eq!(engine.sql(documented_query(&engine)).await, ["ada|500"]);

    wallets.update("bob", |it| it.free = 2).await.unwrap();
    let deletion = wallets.run("bob", |it| {
        it.delete();
        Ok(())
    });
    deletion.await.unwrap();
    cluster.kill("n1");
    cluster.restart("n1").await;
    wait_serving(&cluster, "wallets", |_| true).await;
    assert_eq!(wallets.get("ada").await.unwrap(), odd);
    assert_eq!(wallets.get("bob").await.unwrap(), Money::default());
}
