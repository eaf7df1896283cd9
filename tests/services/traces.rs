//! Tests for tracing and per-method metrics. `parity_observed.rs` checks both on every call path.

use std::sync::Arc;

use outpost::{App, BoxError, ConfigSources, Handle as _, Module};
use outpost_tests::{
    ScriptedService, app,
    authority::Authority,
    cluster::nodes,
    collector::Collector,
    deliveries::{
        self,
        v1::{DeliveriesHandle, Work},
    },
    relay,
    scrape::{get, scrape},
    traces::{PARENT, TRACE, exporting, stop, traced},
    v1::{Ask, Deed, KindsHandle, RelayHandle, kinds_client::KindsClient, relay_client::RelayClient},
};
use shop::v1::{Address, Card, CartAddRequest, CartHandle, PlaceOrderRequest, checkout_client::CheckoutClient};
use tonic::{
    Code, Request, Status,
    transport::{Identity, Server, ServerTlsConfig},
};
use tracing_subscriber::{layer::SubscriberExt as _, util::SubscriberInitExt as _};

#[tokio::test]
async fn an_order_is_one_trace_through_three_nodes() {
    let _subscriber = tracing_subscriber::registry().with(outpost::trace_layer()).set_default();
    let collector = Collector::start(Server::builder()).await;
    let cluster = exporting(3, &collector, "parentbased_always_on").start(shop::app).await;
    cluster.move_module("checkout", "n2").await;
    cluster.move_module("orders", "n1").await;
    let epoch = cluster.move_module("payment", "n3").await;
    for module in ["catalog", "pricing"] {
        cluster.wait_until_at("n2", "replicas", |view| outpost_tests::cluster::serving_hosts(view, module, 3)).await;
    }
    assert_eq!([cluster.host_of("checkout").await, cluster.host_of("payment").await], ["n2", "n3"]);
    let mug = CartAddRequest { user_id: "ada".into(), product_id: "mug".into(), quantity: 1 };
    cluster.handle::<CartHandle>("n1").add(mug).await.unwrap();
    let order = PlaceOrderRequest {
        user_id: "ada".into(),
        currency_code: "EUR".into(),
        address: Some(Address {
            recipient: "Ada".into(),
            street: "Invalidenstr. 1".into(),
            city: "Berlin".into(),
            postcode: "10115".into(),
            country_code: "DE".into(),
        }),
        card: Some(Card { number: "4111 1111 1111 1111".into(), expiry_month: 12, expiry_year: 2099 }),
        idempotency_key: None,
    };
    CheckoutClient::new(cluster.client("n1")).place_order(traced(order, "01")).await.unwrap();
    stop(cluster).await;

    let spans = collector.spans();
    let tree = collector.tree(PARENT, &["name", "outpost.node", "kind", "outpost.route"]);
    for part in [
        "shop.v1.Checkout/PlaceOrder n1 Server remote\n  shop.v1.Checkout/PlaceOrder n2 Server local\n",
        "\n    shop.v1.Pricing/Quote n2 Internal direct\n",
        "\n    shop.v1.OrderSaga/Start n2 Client remote\n      shop.v1.OrderSaga/Start n1 Server local\n",
        " shop.v1.Payment/Charge n3 Server local\n",
        " ask_bank n3 Internal\n",
    ] {
        assert!(tree.contains(part), "{part} not found in\n{tree}");
    }
    assert_eq!(tree.lines().count(), spans.len(), "every span should be part of the tree");
    assert!(
        spans.iter().all(|span| [&span["trace"], &span["state"], &span["service.name"]] == [TRACE, "a=b", "shop"]),
        "{spans:#?}"
    );
    let served = |name: &str| spans.iter().find(|span| span["name"] == name && span["kind"] == "Server").unwrap();
    assert_eq!(served("shop.v1.Payment/Charge")["outpost.epoch"], epoch.to_string());
    assert!(served("shop.v1.Cart/Get")["outpost.shard"].starts_with("cart/"));

    // The last step of the saga descends from the request, by way of every earlier step.
    let last = spans.iter().find(|span| span["name"] == "shop.v1.OrderSaga/Shipped");
    let ancestors = std::iter::successors(last, |child| spans.iter().find(|span| span["id"] == child["parent"]));
    let mut steps: Vec<&str> = ancestors.filter_map(|span| span["name"].strip_prefix("shop.v1.OrderSaga/")).collect();
    steps.dedup();
    assert_eq!(steps, ["Shipped", "Charged", "Reserved", "Start"], "{tree}");
}

#[tokio::test]
async fn one_trace_leads_from_a_bid_in_the_browser_to_the_invoice() {
    use auctions::v1::{AuctionHandle, OpenRequest};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let collector = Collector::start(Server::builder()).await;
    let cluster = exporting(2, &collector, "parentbased_always_off").start(auctions::app).await;
    cluster.move_module("billing", "n2").await;
    let mug = OpenRequest { id: "mug".into(), title: "A mug".into(), seconds: 3600 };
    cluster.handle::<AuctionHandle>("n1").open(mug).await.unwrap();
    let bid = format!(
        "POST /lots/mug HTTP/1.1\r\nhost: auctions\r\ntraceparent: 00-{TRACE}-{PARENT}-01\r\nconnection: close\r\n\
         content-type: application/x-www-form-urlencoded\r\ncontent-length: 20\r\n\r\nbidder=ada&cents=500"
    );
    let mut browser = tokio::net::TcpStream::connect(cluster.node("n1").ingress_address()).await.unwrap();
    browser.write_all(bid.as_bytes()).await.unwrap();
    let mut response = String::new();
    browser.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 204"), "{response}");
    cluster.advance(std::time::Duration::from_secs(3600)).await;
    stop(cluster).await;

    let spans = collector.spans();
    let invoice =
        spans.iter().find(|span| span["name"] == "auctions.v1.Billing/OnSold" && span["outpost.node"] == "n2");
    let ancestors = std::iter::successors(invoice, |child| spans.iter().find(|span| span["id"] == child["parent"]));
    let mut names: Vec<&str> = ancestors.map(|span| &*span["name"]).collect();
    names.dedup();
    let way = ["auctions.v1.Billing/OnSold", "auctions.v1.Auction/Close", "auctions.v1.Auction/Bid", "POST /lots/{id}"];
    assert_eq!(names, way, "{}", collector.tree(PARENT, &["name"]));
}

#[tokio::test]
async fn sampling_decision_propagates_to_external_calls() {
    let echo = |mut request: Request<()>| {
        let seen =
            ["traceparent", "tracestate", "baggage"].map(|key| request.metadata().get(key).unwrap().to_str().unwrap());
        let seen = seen.join(" ").parse().unwrap();
        request.metadata_mut().insert("echo-trace", seen);
        Ok(request)
    };
    let outside = nodes(1).start(move || app(ScriptedService::default()).interceptor(echo)).await;
    for (variable, sampler, sent, passed, spans) in [
        (("OTEL_SDK_DISABLED", "TRUE"), "always_on", "03", "03", ""),
        (("OTEL_TRACES_EXPORTER", "none"), "always_on", "01", "01", ""),
        (("OTEL_TRACES_SAMPLER_ARG", "1"), "parentbased_traceidratio", "02", "02", ""),
        (("OTEL_TRACES_SAMPLER_ARG", "0"), "traceidratio", "03", "02", ""),
        (("OTEL_TRACES_SAMPLER_ARG", "1"), "traceidratio", "02", "03", "Server local\n  Client external\n"),
    ] {
        let collector = Collector::start(Server::builder()).await;
        let kinds = KindsHandle::over(outside.client("n1"));
        let factory = move || relay(kinds.clone());
        let setup = exporting(1, &collector, sampler).set(variable.0, variable.1);
        let cluster =
            setup.start(move || App::new("front", "1").add(Module::new("relay", factory.clone()).public())).await;
        let response = RelayClient::new(cluster.client("n1")).unary(traced(Ask::default(), sent)).await.unwrap();
        stop(cluster).await;
        assert_eq!(collector.tree(PARENT, &["kind", "outpost.route"]), spans, "{variable:?}");
        let parent = collector.spans().first().map_or(PARENT.to_owned(), |span| span["id"].clone());
        assert_eq!(response.metadata().get("echo-trace").unwrap(), &format!("00-{TRACE}-{parent}-{passed} a=b c=d"));
    }
}

#[tokio::test]
async fn spans_export_over_tls_and_match_exemplars() -> Result<(), BoxError> {
    let authority = Authority::new();
    let files = authority.server_files();
    let identity = Identity::from_pem(std::fs::read(files.certificate)?, std::fs::read(files.key)?);
    let collector = Collector::start(Server::builder().tls_config(ServerTlsConfig::new().identity(identity))?).await;
    let cluster = nodes(1)
        .set("metrics.listen", "127.0.0.1:0")
        .set("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("https://localhost:{}", collector.address.port()))
        .set("OTEL_EXPORTER_OTLP_CERTIFICATE", &authority.write("authority.pem", authority.pem()).display().to_string())
        .set("OTEL_SERVICE_NAME", "wins")
        .set("OTEL_RESOURCE_ATTRIBUTES", "service.name=loses,team=a%20b");
    let cluster = cluster.start(|| app(ScriptedService::default())).await;
    for deed in [Deed::Refuse, Deed::Panic] {
        KindsClient::new(cluster.client("n1")).unary(Ask { deed: deed.into(), ..Ask::default() }).await.unwrap_err();
    }
    let at = cluster.node("n1").metrics_address().unwrap();
    let pages = [get(at, "/metrics", "application/openmetrics-text").await?.1, get(at, "/metrics", "*/*").await?.1];
    stop(cluster).await;
    let tree = collector.tree("", &["service.name", "team", "rpc.status_code", "status"]);
    assert_eq!(tree, "wins a b INTERNAL Error\nwins a b INVALID_ARGUMENT Unset\n");
    let exemplar = format!(" # {{trace_id=\"{}\"}} ", collector.spans()[1]["trace"]);
    assert_eq!(pages.map(|page| page.contains(&exemplar)), [true, false]);
    Ok(())
}

#[tokio::test]
async fn wrong_variable_stops_the_start_and_is_named() {
    for (name, value) in [
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "collector:4317"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf"),
        ("OTEL_TRACES_EXPORTER", "zipkin"),
        ("OTEL_TRACES_SAMPLER", "sometimes"),
        ("OTEL_TRACES_SAMPLER_ARG", "1%"),
    ] {
        let variables = [("OTEL_TRACES_EXPORTER", "otlp"), ("OTEL_TRACES_SAMPLER", "traceidratio"), (name, value)];
        let environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let error = App::new("app", "1")
            .start(&ConfigSources { environment, ..ConfigSources::on_free_ports() })
            .await
            .unwrap_err();
        let error = error.to_string();
        assert!(error.contains(&format!("`{name}`")) && error.contains(&format!("`{value}`")), "{error}");
    }
}

#[tokio::test]
async fn direct_call_errors_are_exact_and_unknown_methods_add_no_series() {
    let cluster = nodes(1).set("metrics.listen", "127.0.0.1:0").start(|| app(ScriptedService::default())).await;
    let relay: RelayHandle = cluster.handle("n1");
    for deed in [Deed::Unspecified, Deed::Refuse].repeat(500) {
        let _ = relay.unary(Ask { deed: deed.into(), ..Ask::default() }).await;
    }
    let stranger = http::Request::post("/kinds.v1.Kinds/MadeUp").body(tonic::body::Body::empty()).unwrap();
    tower::ServiceExt::oneshot(cluster.node("n1").channel(), stranger).await.unwrap();
    let metrics = scrape(cluster.node("n1")).await;
    let calls = |code, estimated| {
        metrics.sum(
            "outpost_method_calls_total",
            &[("from", "relay"), ("route", "direct"), ("code", code), ("estimated", estimated)],
        )
    };
    assert_eq!(calls("INVALID_ARGUMENT", "false"), 500.0);
    assert!(calls("OK", "true") >= 50.0, "a thread's first calls should all be sampled");
    assert_eq!(metrics.labels("method"), ["kinds.v1.Kinds", "kinds.v1.Kinds/Unary", "kinds.v1.Relay/Unary"].into());
}

#[tokio::test]
async fn layer_runs_once_after_the_interceptors_of_a_handle() {
    // The layer removes the `pass` key, so it would reject a call that went through it twice.
    let layer = |mut request: Request<()>| {
        request.metadata_mut().remove("pass").map(|_| request).ok_or(Status::unauthenticated(""))
    };
    let cluster = nodes(1).start_each(move |node| deliveries::app(node, &Arc::default()).interceptor(layer)).await;
    let adding = |key: &'static str| {
        move |mut request: Request<()>| {
            request.metadata_mut().insert(key, 1.into());
            Ok(request)
        }
    };
    let handle = cluster.handle::<DeliveriesHandle>("n1").with_interceptor(adding("outpost-call-id"));
    assert_eq!(handle.with_interceptor(adding("pass")).once(Work::default()).await.unwrap().get_ref().call_id, "1");
    assert_eq!(handle.once(Work::default()).await.unwrap_err().code(), Code::Unauthenticated);
}
