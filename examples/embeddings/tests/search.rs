//! Tests the search against the real model. See `README.md` for how to download it.

use embeddings::v1::{FindRequest, SearchHandle};

const MODEL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/model");

#[tokio::test(flavor = "multi_thread")]
async fn pool_scales_up_for_a_search_and_back_to_zero() {
    let setup = outpost_testkit::nodes(3).set("modules.embeddings.model", MODEL);
    let cluster = setup.start(embeddings::app).await;
    cluster.apply(&include_str!("../placement.toml").replace("10s", "1s")).await;
    cluster.hosts_of("embeddings", 0).await;

    let search: SearchHandle = cluster.handle("n1");
    for (query, product) in [("somewhere to sleep in the mountains", "sleepingbag"), ("I want to boil water", "kettle")]
    {
        let matches = search.find(FindRequest { query: query.into() }).await.unwrap().into_inner().matches;
        assert_eq!(matches[0].product_id, product, "{query}: {matches:?}");
    }
    cluster.hosts_of("embeddings", 0).await;
}
