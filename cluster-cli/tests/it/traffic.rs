//! `module graph` and the dashboard's server, against real nodes. `tests/e2e/dashboard.py` has the pages.

use outpost::ConfigSources;
use shop::v1::{Review, ReviewsHandle, UploadRequest};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
};

use crate::{
    cli::{Shop, with_token},
    tool::line_with,
};

#[tokio::test]
async fn graph_shows_whether_calls_cross_between_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let sources = |name| {
        ConfigSources::on_free_ports()
            .set("store.url", &format!("sqlite:{}/store.db", dir.path().display()))
            .set("node.name", name)
            .set("cluster.max_rebalance_moves", "0")
            .set("cluster.gossip_interval", "100ms")
    };
    let shop = Shop { node: shop::app().start(&sources("a")).await.unwrap() };
    let apply = async |text: &str| {
        let ran = shop.run_with_stdin(&["placement", "apply", "-", "--format", "toml"], text).await;
        assert_eq!(ran.code, Some(0), "{ran:?}");
    };
    apply("module.catalog.replicas = 1\nmodule.recommendations.replicas = 1").await;
    let other = shop::app()
        .start(&sources("b").set("cluster.seeds", &format!("['{}']", shop.node.cluster_address())))
        .await
        .unwrap();
    shop.until(&["status"], "2 ready").await;
    assert_eq!(shop.run(&["move", "reviews", "--to", "b"]).await.code, Some(0));
    let calls = async {
        let review =
            Some(Review { product_id: "unicorn".into(), user_id: "ada".into(), rating: 5, ..Review::default() });
        loop {
            let reviews = tokio_stream::once(UploadRequest { review: review.clone() });
            other.handle::<ReviewsHandle>().unwrap().upload(reviews).await.unwrap_err();
            tokio::task::yield_now().await;
        }
    };
    let looks = async {
        let graph = ["module", "graph", "--callers-of", "catalog", "--window", "200ms", "-o", "mermaid"];
        shop.until(&graph, "m_reviews ==>|").await;
        assert_eq!(shop.run(&["module", "hosts", "catalog"]).await.ok(), "a\n");
        assert!(shop.run(&["placement", "apply", "-", "--format", "toml"]).await.failed(2).contains("stdin is empty"));
        apply("module.catalog.replicas = 'every'\nmodule.recommendations.replicas = 1").await;
        shop.until(&graph, "m_reviews -->|").await;
    };
    tokio::select! {
        () = calls => {}
        () = looks => {}
    }
}

#[tokio::test]
async fn dashboard_needs_its_key_and_has_the_rights_of_its_operator() {
    let dir = tempfile::tempdir().unwrap();
    let (shop, token, _) = with_token(dir.path(), "read", &[]).await;
    assert!(shop.run(&["dashboard", "--no-open"]).await.failed(1).contains("UNAUTHENTICATED"));
    let mut dashboard = shop.command(&["dashboard", "--no-open", "--token-file", &token]).spawn().unwrap();
    let url = line_with(&mut BufReader::new(dashboard.stdout.take().unwrap()).lines(), "http://127.0.0.1:").await;
    let (address, key) = url.trim_start_matches("http://").split_once("/#key=").unwrap();
    for (request, key, status, part) in [
        ("GET /", "", 200, "default-src 'self'"),
        ("GET /api/cluster", "", 401, "open the address"),
        ("POST /api/move/cart/a", &key[1..], 401, "open the address"),
        ("GET /api/cluster", key, 200, "\"name\":\"checkout\""),
        ("GET /api/module/kart", key, 502, "no module `kart`"),
        ("GET /api/move/cart/a", key, 404, "no such page"),
        ("POST /api/move/cart/a", key, 502, "PERMISSION_DENIED"),
    ] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let mut response = String::new();
        stream
            .write_all(format!("{request} HTTP/1.0\r\nauthorization: Bearer {key}\r\n\r\n").as_bytes())
            .await
            .unwrap();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(
            response.starts_with(&format!("HTTP/1.0 {status}")) && response.contains(part),
            "{request}: {response}"
        );
    }
}
