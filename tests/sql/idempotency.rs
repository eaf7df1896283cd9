//! Tests which requests count as the same, and who receives a stored result (INV-12).

use std::collections::{HashMap, HashSet};

use outpost::{CallMetadata, Code, Db, Entity, JobQueue, Module, Status, Tx, sql::IdempotencyKey};
use outpost_tests::{
    cluster::nodes,
    json::{self, JSON},
    orders,
    postgres::Postgres,
};
use serde::Serialize;

use crate::fixture::{Shop, probe, taken};

/// Returns the owner of the call's API key.
fn authenticate(metadata: &CallMetadata) -> Result<String, Status> {
    let key = metadata.get("x-api-key").ok_or_else(|| Status::unauthenticated("no API key"))?;
    Ok(format!("secret of {key}"))
}

#[derive(Debug)]
struct Orders;

#[outpost::service]
impl Orders {
    pub async fn place(&self, metadata: &CallMetadata, tx: &mut Tx, items: Vec<String>) -> outpost::Result<String> {
        orders::record(tx, &items.concat(), 0).await?;
        Ok(authenticate(metadata)?)
    }

    pub async fn reindex(&self, tx: &mut Tx, ids: HashSet<i64>) -> outpost::Result<()> {
        Ok(orders::record(tx, "reindexed", ids.iter().sum()).await?)
    }
}

#[derive(Debug)]
struct Carts;

#[outpost::service]
impl Carts {
    pub async fn place(
        &self,
        cart: &mut Entity<u32>,
        metadata: &CallMetadata,
        items: Vec<String>,
    ) -> outpost::Result<String> {
        **cart += u32::try_from(items.len()).unwrap();
        Ok(authenticate(metadata)?)
    }
}

async fn start() -> (Shop, JobQueue<OrdersHandle>) {
    let database = Postgres::database().await;
    let (sender, senders) = probe("sender");
    let (indexer, jobs) = probe("indexer");
    let app = move || {
        let app = orders::app().add(sender()).add(indexer()).add(Module::service("orders", || Orders).public());
        app.add(Module::entities("carts", || Carts).public_methods(["place"]))
    };
    let cluster = nodes(1).set("store.url", &database.url()).start(app).await;
    (Shop { cluster, senders: taken(senders).await, database }, taken(jobs).await)
}

/// Places an order with the key `order-1`, and returns the body of the response.
async fn place(shop: &Shop, path: &str, headers: &[(&str, &str)], items: &str) -> Result<String, String> {
    let headers = [&[JSON, ("idempotency-key", "order-1")], headers].concat();
    let ingress = shop.cluster.node("n1").ingress_address();
    let response = json::send(ingress, &format!("POST {path}"), &headers, &format!("{{\"items\": {items}}}")).await;
    if response.status().is_success() { Ok(response.into_body()) } else { Err(response.into_body()) }
}

const PATHS: [&str; 2] = ["/Orders/place", "/Carts/place/main"];
const ADA: (&str, &str) = ("x-api-key", "ada");

#[tokio::test]
async fn result_is_only_replayed_to_a_client_with_the_same_credentials() {
    let (shop, _) = start().await;
    for path in PATHS {
        let error = place(&shop, path, &[], "[]").await.unwrap_err();
        assert!(error.contains("no API key"), "{path}: {error}");
        for attempt in ["1", "2"] {
            let headers = [ADA, ("x-request-id", attempt), ("x-forwarded-for", attempt), ("user-agent", attempt)];
            assert_eq!(place(&shop, path, &headers, "[]").await.unwrap(), "\"secret of ada\"", "{path}");
        }
        for stranger in [&[("x-api-key", "bob")][..], &[]] {
            let error = place(&shop, path, stranger, "[]").await.unwrap_err();
            assert!(error.contains("already used with other credentials"), "{path}: {error}");
        }
    }
    assert_eq!(shop.effects().await.len(), 1);
}

#[tokio::test]
async fn order_of_a_list_tells_requests_apart() {
    let (shop, _) = start().await;
    for path in PATHS {
        place(&shop, path, &[ADA], r#"["a", "b"]"#).await.unwrap();
        let error = place(&shop, path, &[ADA], r#"["b", "a"]"#).await.unwrap_err();
        assert!(error.contains("already used for a different request"), "{path}: {error}");
    }
}

#[tokio::test]
async fn unique_jobs_with_equal_sets_are_merged() {
    let (shop, jobs) = start().await;
    let mut tx = shop.senders.db.begin().await.unwrap();
    for _ in 0..5 {
        jobs.enqueue_unique_in(&mut tx, OrdersCall::reindex((1..=10).collect())).unwrap();
    }
    tx.commit().await.unwrap();
    assert_eq!(shop.effects().await, ["reindexed|55"]);
}

/// Returns the number of the attempt whose result the key `first` has.
async fn attempt(db: &Db, number: u32, request: impl Serialize) -> Result<u32, Code> {
    let head = http::Request::post("/").header("Idempotency-Key", "first").body(()).unwrap().into_parts().0;
    let result = db.idempotent(IdempotencyKey::of(&head).unwrap(), 1, &request, async move |_| Ok(number)).await;
    result.map_err(|error| Status::from(error).code())
}

#[tokio::test]
async fn retry_is_recognized_after_a_release_has_added_an_option() {
    #[derive(Serialize)]
    struct Before {
        tags: HashSet<u8>,
        prices: HashMap<u8, u8>,
    }
    #[derive(Serialize)]
    struct After {
        note: Option<String>,
        prices: HashMap<u8, u8>,
        tags: HashSet<u8>,
    }
    let shop = Shop::start(nodes(1)).await;
    let db = &shop.senders.db;
    let tags = || (0..10).collect();
    let prices = || (0..10).zip(10..).collect();
    assert_eq!(attempt(db, 1, Before { tags: tags(), prices: prices() }).await, Ok(1));
    assert_eq!(attempt(db, 2, After { note: None, tags: tags(), prices: prices() }).await, Ok(1));
    let other = After { note: Some(String::new()), tags: tags(), prices: prices() };
    assert_eq!(attempt(db, 3, other).await, Err(Code::InvalidArgument));
}

#[tokio::test]
async fn first_attempt_returns_the_same_as_its_retries() {
    #[derive(Debug, PartialEq, Serialize, serde::Deserialize)]
    struct Price {
        #[serde(skip)]
        discount: u32,
    }
    let shop = Shop::start(nodes(1)).await;
    let head = http::Request::post("/").header("Idempotency-Key", "first").body(()).unwrap().into_parts().0;
    let key = IdempotencyKey::of(&head).unwrap();
    let attempt = async || shop.senders.db.idempotent(key.clone(), 1, &(), async |_| Ok(Price { discount: 30 })).await;
    assert_eq!(attempt().await.unwrap(), attempt().await.unwrap());
}
