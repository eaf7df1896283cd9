//! Tests which values can be stored and how they appear in SQL.

use std::sync::Mutex;

use outpost::{BoxError, DurableMap, testing::NoServices};
use serde::{Deserialize, Serialize};

use super::*;

on_both_engines!(value_is_read_back_equal_or_refused_and_sql_sees_it);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Money {
    free: u64,
    note: String,
    rates: Vec<f64>,
    large: u128,
}

/// The factory parameter of the most recently created instance.
type Last<T> = Arc<Mutex<Option<T>>>;

fn keeping<T: outpost::Parameter + 'static>(last: &Last<T>) -> Module {
    let last = Arc::clone(last);
    Module::new("wallets", move |state: T| {
        *last.lock().unwrap() = Some(state);
        async { Ok::<_, BoxError>(NoServices) }
    })
}

/// Returns the example query for an engine from docs/store.md.
fn documented_query(engine: &Engine) -> &'static str {
    let heading = if matches!(engine, Engine::Sqlite(_)) { "-- SQLite\n" } else { "-- PostgreSQL\n" };
    include_str!("../../../../docs/store.md").split(heading).nth(1).unwrap().split("```").next().unwrap()
}

async fn value_is_read_back_equal_or_refused_and_sql_sees_it(engine: Engine) {
    let last = Last::<DurableMap<Money>>::default();
    let shared = Arc::clone(&last);
    let mut cluster = engine.nodes(1).start(move || app(keeping(&shared))).await;
    wait_serving(&cluster, "wallets", |_| true).await;
    let wallets = last.lock().unwrap().take().unwrap();
    let odd =
        Money { free: 500, note: "\0\\u0000'".to_owned(), rates: vec![1e16, f64::MAX, 0.1 + 0.2], large: u128::MAX };
    wallets.update("ada", |it| it.clone_from(&odd)).await.unwrap();
    wallets.update(&b"\xff\0"[..], |it| it.free = 1).await.unwrap();

    let unsavable = wallets.update("ada", |it| it.rates.push(f64::NAN)).await.unwrap_err();
    assert!(unsavable.message().contains("in field `rates[3]`"), "{unsavable}");
    let too_large = wallets.update("ada", |it| it.note = "x".repeat(2 << 20)).await.unwrap_err();
    assert!(too_large.message().contains("exceeds the limit of 2097152"), "{too_large}");
    let regret = |it: &mut Money| {
        it.free = 0;
        Err::<(), _>(Status::aborted("no"))
    };
    wallets.try_update("ada", regret).await.unwrap_err();
    assert_eq!(wallets.read("ada", Money::clone).await.unwrap(), odd);
    assert_eq!(engine.sql(documented_query(&engine)).await, ["ada|500"]);

    wallets.update("bob", |it| it.free = 2).await.unwrap();
    wallets.remove("bob").await.unwrap();
    cluster.kill("n1");
    cluster.restart("n1").await;
    wait_serving(&cluster, "wallets", |_| true).await;
    let wallets = last.lock().unwrap().take().unwrap();
    assert_eq!(wallets.read("ada", Money::clone).await.unwrap(), odd);
    assert_eq!(wallets.read("bob", Money::clone).await.unwrap(), Money::default());
}
