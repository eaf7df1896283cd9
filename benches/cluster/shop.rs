//! Compares three deployments of the `shop` example under the same load: a single process, a three-node cluster, and
//! seven microservices.
//!
//! ```text
//! clients ─▶ one process, in which modules call each other directly
//! clients ─▶ three nodes, with automatic module placement
//! clients ─▶ cart, checkout ─▶ catalog, pricing, stock, payment, shipping (one process each)
//! ```
//!
//! The microservices run the same service code as the modules. `cart`, `catalog` and `pricing` are plain tonic servers.
//! Entities need a node, so `stock`, `payment`, `shipping` and `checkout`, which includes the saga in `orders`, each
//! run as a standalone node that calls the others as external services.
//!
//! The store is held in memory in all deployments so that disk speed doesn't affect the results.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::Path,
    time::Duration,
};

use outpost::{App, Config, ConfigSources, Handle, Module, State};
use outpost_proto::admin::v1::{Cluster, ClusterModule, admin_client::AdminClient};
use outpost_tests::measure::{LoadStats, Process, connect, cpu_of, drive_at, runtime};
use shop::v1::{
    Address, Card, CartAddRequest, CartHandle, CatalogHandle, PaymentHandle, PlaceOrderRequest, PricingHandle,
    ShippingHandle, StockHandle, cart_client::CartClient, checkout_client::CheckoutClient,
};
use tokio::time::sleep;
use tonic::{
    body::Body,
    server::NamedService,
    transport::{Channel, Server},
};

use crate::{
    nodes::{ready, store_in, until},
    plan::Plan,
    report::{Cell, Report, hundredths, tenths, whole},
    rounds::{median_of, progress, ratio, rotation},
    served,
};

/// Number of buyers. Each buyer places a new order as soon as the previous one completes.
const BUYERS: usize = 32;
/// Orders per second in the fixed-rate run. Every deployment can sustain this rate.
const EQUAL_LOAD: f64 = 200.0;
const IN_MEMORY: &str = "sqlite::memory:";
/// Time allowed for a new cluster to rebalance its modules.
const REBALANCE_TIME: Duration = Duration::from_secs(10);

/// Runs the shop or one of its services and prints the listen addresses.
///
/// `what` is either `node NAME STORE_URL`, or `service NAME` followed by a `NAME=ADDRESS` pair for each dependency.
pub(crate) fn serve(what: &str) {
    let words: Vec<String> = what.split(' ').map(ToOwned::to_owned).collect();
    runtime(2).block_on(async move {
        match words.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
            ["node", name, store] => node(name, store).await,
            ["service", name, others @ ..] => service(name, others).await,
            _ => panic!("invalid value `{what}` for `--serve`"),
        }
    });
}

async fn node(name: &str, store: &str) {
    let sources =
        ConfigSources::on_free_ports().set("node.name", name).set("log.filter", "warn").set("store.url", store);
    served::announce(shop::app().start(&sources).await.expect("failed to start node")).await;
}

async fn service(name: &str, others: &[&str]) {
    let others: BTreeMap<&str, &str> =
        others.iter().map(|other| other.split_once('=').expect("expected NAME=ADDRESS")).collect();
    let channel = async |name: &str| connect(others[name]).await;
    match name {
        "catalog" => listen(shop::catalog::new(detached("catalog")).await.expect("failed to build service")).await,
        "pricing" => {
            listen(shop::pricing::new(Config::new(Default::default())).await.expect("failed to build service")).await
        }
        "stock" => {
            let stock = Module::entities(name, shop::stock::new).unsharded().public_methods(["Reserve", "Release"]);
            standalone(vec![stock], &others).await;
        }
        "shipping" => {
            let shipping = Module::entities(name, shop::shipping::new).unsharded().public_methods(["Quote", "Ship"]);
            standalone(vec![shipping], &others).await;
        }
        "payment" => {
            let payment = Module::entities(name, shop::payment::new).unsharded();
            standalone(vec![payment.public_methods(["Tokenize", "Charge", "Refund"])], &others).await;
        }
        "cart" => {
            let config = Config::new(Default::default());
            let state = State::new(Default::default());
            let catalog = Handle::over(channel("catalog").await);
            listen(shop::cart::new(detached("cart"), config, state, catalog).await.expect("failed to build service"))
                .await;
        }
        "checkout" => {
            let orders = Module::entities("orders", shop::orders::new).unsharded().index(shop::orders::BY_USER);
            let modules = vec![
                Module::new(name, shop::checkout::new).stateless().public(),
                orders.depends_on("stock").depends_on("payment").depends_on("shipping"),
                Module::external::<CartHandle>("cart"),
                Module::external::<CatalogHandle>("catalog"),
                Module::external::<PricingHandle>("pricing"),
                Module::external::<StockHandle>("stock"),
                Module::external::<PaymentHandle>("payment"),
                Module::external::<ShippingHandle>("shipping"),
            ];
            standalone(modules, &others).await;
        }
        _ => panic!("unknown service `{name}`"),
    }
}

/// Runs `modules` on a node that is not part of a cluster. `others` contains the addresses of the external modules.
async fn standalone(modules: Vec<Module>, others: &BTreeMap<&str, &str>) {
    let mut sources = ConfigSources::on_free_ports().set("log.filter", "warn").set("store.url", IN_MEMORY);
    for (name, address) in others {
        sources = sources.set(&format!("external.{name}.address"), &format!("http://{address}"));
    }
    let app = modules.into_iter().fold(App::new("service", "1"), App::add);
    served::announce(app.start(&sources).await.expect("failed to start node")).await;
}

/// Runs `service` on a plain tonic server.
async fn listen<S>(service: S)
where
    S: tower::Service<http::Request<Body>, Response = http::Response<Body>, Error = std::convert::Infallible>
        + NamedService
        + Clone
        + Send
        + Sync
        + 'static,
    S::Future: Send + 'static,
{
    served::listen(Server::builder().add_service(service)).await;
}

/// A running deployment of the shop.
struct Shop {
    name: &'static str,
    processes: Vec<Process>,
    /// Connected clients.
    buyers: Vec<Buyer>,
    /// Samples at full load and at the fixed rate, respectively.
    samples: [Vec<ShopSample>; 2],
}

#[derive(Clone)]
struct Buyer {
    name: String,
    cart: CartClient<Channel>,
    checkout: CheckoutClient<Channel>,
}

#[derive(Debug, Clone, Copy)]
struct ShopSample {
    loaded: LoadStats,
    /// Orders per CPU second, summed over all server processes.
    per_cpu_second: f64,
    /// Combined RSS of all server processes, in MiB.
    resident: f64,
}

impl Shop {
    /// Connects the buyers, distributing them round-robin over the given pairs of cart and checkout addresses.
    async fn new(name: &'static str, processes: Vec<Process>, endpoints: &[(SocketAddr, SocketAddr)]) -> Self {
        let mut channels = Vec::new();
        for (cart, checkout) in endpoints {
            channels.push((connect(cart).await, connect(checkout).await));
        }
        let buyer = |number: usize| {
            let (cart, checkout) = channels[number % channels.len()].clone();
            Buyer {
                name: format!("buyer-{number}"),
                cart: CartClient::new(cart),
                checkout: CheckoutClient::new(checkout),
            }
        };
        Self { name, processes, buyers: (0..BUYERS).map(buyer).collect(), samples: Default::default() }
    }

    async fn one_process() -> Self {
        let (process, addresses) = Process::serving(&format!("node one {IN_MEMORY}"), None);
        all_served(addresses[2], 1).await;
        Self::new("one process", vec![process], &[(addresses[0], addresses[0])]).await
    }

    async fn three_nodes(dir: &Path) -> Self {
        let store = store_in(dir);
        let (first, addresses) = Process::serving(&format!("node node-1 {store}"), None);
        let mut processes = vec![first];
        let mut ingresses = vec![addresses[0]];
        for name in ["node-2", "node-3"] {
            let (process, its) = Process::serving(&format!("node {name} {store}"), None);
            processes.push(process);
            ingresses.push(its[0]);
        }
        all_served(addresses[2], 3).await;
        let endpoints: Vec<_> = ingresses.into_iter().map(|ingress| (ingress, ingress)).collect();
        Self::new("three nodes", processes, &endpoints).await
    }

    async fn microservices() -> Self {
        let mut started: BTreeMap<&str, (Process, SocketAddr)> = BTreeMap::new();
        let calls: [(&str, &[&str]); 7] = [
            ("catalog", &[]),
            ("pricing", &[]),
            ("shipping", &[]),
            ("payment", &[]),
            ("stock", &[]),
            ("cart", &["catalog"]),
            ("checkout", &["cart", "catalog", "shipping", "pricing", "payment", "stock"]),
        ];
        for (name, others) in calls {
            let others: Vec<String> = others.iter().map(|other| format!(" {other}={}", started[other].1)).collect();
            let (process, addresses) = Process::serving(&format!("service {name}{}", others.concat()), None);
            started.insert(name, (process, addresses[0]));
        }
        let endpoints = (started["cart"].1, started["checkout"].1);
        let processes = started.into_values().map(|(process, _)| process).collect();
        Self::new("seven microservices", processes, &[endpoints]).await
    }

    async fn sample(&mut self, rate: f64, time: Duration) -> ShopSample {
        let pids: Vec<u32> = self.processes.iter().map(|process| process.0.id()).collect();
        let cpu = || pids.iter().map(|pid| cpu_of(*pid)).sum::<Duration>();
        let before = cpu();
        let buyers = self.buyers.clone();
        let loaded = drive_at(rate, BUYERS, time, move |which| buyers[which].clone().buy()).await;
        let spent = (cpu() - before).as_secs_f64();
        let resident = self.processes.iter().map(|process| process.resident_kib() as f64 / 1024.0).sum();
        ShopSample { loaded, per_cpu_second: f64::from(loaded.calls) / spent, resident }
    }
}

impl Buyer {
    /// Adds two products to the cart and places an order.
    async fn buy(mut self) {
        for product_id in ["mug", "kettle"] {
            let request = CartAddRequest { user_id: self.name.clone(), product_id: product_id.into(), quantity: 1 };
            self.cart.add(request).await.expect("failed to add to cart");
        }
        let order = PlaceOrderRequest {
            user_id: self.name.clone(),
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
        self.checkout.place_order(order).await.expect("failed to place order");
    }
}

/// Waits until the cluster has `nodes` nodes, every node hosts a module, and all modules are serving.
async fn all_served(admin: SocketAddr, nodes: usize) {
    let admin = AdminClient::new(connect(admin).await);
    let all = |view: &Cluster| {
        let hosts: BTreeSet<&str> =
            view.modules.iter().flat_map(|module| &module.hosts).map(|host| host.node.as_str()).collect();
        // A module with two replicas is reported as degraded on a single node.
        let is_served = |module: &ClusterModule| matches!(&*module.state, "serving" | "degraded");
        let served = view.modules.iter().all(|module| is_served(module) && module.active_move.is_none());
        ready(view) == nodes && hosts.len() == nodes && served
    };
    until(&admin, "the shop to be serving on all nodes", all).await;
    // Rebalancing moves only a few modules at a time, so give it time to finish.
    sleep(REBALANCE_TIME).await;
    until(&admin, "the shop to be serving on all nodes", all).await;
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    let dir = tempfile::tempdir_in("/dev/shm").expect("failed to create temporary directory in /dev/shm");
    report.section("shop", "one process vs. three nodes vs. microservices");
    runtime(1).block_on(async {
        let mut shops = [Shop::microservices().await, Shop::one_process().await, Shop::three_nodes(dir.path()).await];
        for shop in &mut shops {
            shop.sample(f64::INFINITY, Duration::from_secs(1)).await;
        }
        for round in 0..plan.rounds {
            progress("shop", round, plan.rounds);
            for (which, rate) in [f64::INFINITY, EQUAL_LOAD].into_iter().enumerate() {
                for index in rotation(shops.len(), round) {
                    let sample = shops[index].sample(rate, plan.time).await;
                    shops[index].samples[which].push(sample);
                }
            }
        }
        let equal = format!("Fixed load ({EQUAL_LOAD} orders/s)");
        for (which, load) in [&format!("Full load ({BUYERS} clients)"), &equal].into_iter().enumerate() {
            table(&shops, which, load, report);
        }
    });
}

/// Extracts a metric from a sample.
type ShopMetric = fn(&ShopSample) -> f64;

fn table(shops: &[Shop], which: usize, load: &str, report: &mut Report) {
    let median_of = |shop: &Shop, metric: ShopMetric| median_of(&shop.samples[which], metric);
    let ratio = |shop: &Shop, metric: ShopMetric| ratio(&shop.samples[which], &shops[0].samples[which], metric);
    let rows = shops.iter().map(|shop| {
        vec![
            Cell::from(shop.name),
            whole(shop.processes.len() as f64),
            whole(median_of(shop, |sample| sample.loaded.rate)),
            whole(median_of(shop, |sample| sample.per_cpu_second)),
            hundredths(ratio(shop, |sample| sample.per_cpu_second)),
            tenths(median_of(shop, |sample| sample.loaded.p50 / 1e3)),
            tenths(median_of(shop, |sample| sample.loaded.p99 / 1e3)),
            whole(median_of(shop, |sample| sample.resident)),
        ]
    });
    // `plots::PLOTTED` refers to the first and fifth columns by name.
    let columns = [
        "deployment",
        "processes",
        "orders/s",
        "orders per CPU second",
        "efficiency vs. microservices",
        "p50 (ms)",
        "p99 (ms)",
        "RSS (MiB)",
    ];
    report.table(load, &columns, rows.collect());
}

/// Returns a context for a service that runs without a node.
fn detached(module: &str) -> outpost::Context {
    outpost::Context::detached(outpost::ModuleName::parse(module).expect("the name is valid"))
}
