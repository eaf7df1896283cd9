//! Compares the shop in three forms at equal load: one process, three nodes, and one microservice for each module that
//! takes part in an order.
//!
//! ```text
//! clients ─▶ one process: modules that call each other
//! clients ─▶ three nodes, on which the cluster has placed the modules
//! clients ─▶ cart, checkout ─▶ catalog, shipping, pricing, payment, orders: a stock tonic server each
//! ```
//!
//! The microservices use the same services as the modules, but without a node. Their handles use stock tonic channels
//! instead of calling modules. In each form, the store of orders and charges is in memory, so that no disk decides.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::Path,
    time::Duration,
};

use outpost::{
    App, Config, ConfigSources, Context, DurableMap, EntityState, Handle, Module, ModuleName, Node, State,
    testing::Nothing,
};
use outpost_proto::admin::v1::{Cluster, ClusterModule, admin_client::AdminClient};
use outpost_tests::measure::{Loaded, Process, connect, cpu_of, drive_at, runtime};
use shop::v1::{
    Address, Card, CartAddRequest, PlaceOrderRequest, cart_client::CartClient, checkout_client::CheckoutClient,
};
use tokio::{sync::mpsc, time::sleep};
use tonic::{
    body::Body,
    server::NamedService,
    transport::{Channel, Server},
};

use crate::{
    nodes::{ready, until},
    plan::Plan,
    report::{Cell, Report, hundredths, tenths, whole},
    rounds::{middle, progress, ratio, turns},
    served,
};

/// The number of buyers. Each orders again as soon as the last order has arrived.
const BUYERS: usize = 32;
/// The orders a second at equal load. All forms of the shop can sustain this rate.
const EQUAL_LOAD: f64 = 200.0;
const IN_MEMORY: &str = "sqlite::memory:";
/// The time that a new cluster gets to spread its modules.
const SPREADING: Duration = Duration::from_secs(10);

/// Runs the shop or one of its services, and prints the addresses.
///
/// `what` is `node NAME SEED STORE`, where the first node has the seed `-`; or `service NAME`, followed by `NAME=ADDRESS` for
/// each service that it calls.
pub(crate) fn serve(what: &str) {
    let words: Vec<String> = what.split(' ').map(ToOwned::to_owned).collect();
    runtime(2).block_on(async move {
        match words.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
            ["node", name, seed, store] => node(name, seed, store).await,
            ["service", name, others @ ..] => service(name, others).await,
            _ => panic!("`{what}` is nothing to serve"),
        }
    });
}

async fn node(name: &str, seed: &str, store: &str) {
    let mut sources = ConfigSources::on_free_ports().set("node.name", name).set("log.filter", "warn");
    sources = sources.set("store.url", store);
    if seed != "-" {
        sources = sources.set("cluster.seeds", &format!("[\"{seed}\"]"));
    }
    served::announce(shop::app().start(&sources).await.expect("the shop starts")).await;
}

async fn service(name: &str, others: &[&str]) {
    let others: BTreeMap<&str, &str> =
        others.iter().map(|other| other.split_once('=').expect("NAME=ADDRESS")).collect();
    let channel = async |name: &str| connect(others[name]).await;
    let context = || Context::detached(ModuleName::parse(name).expect("a module's name"));
    match name {
        "catalog" => listen(shop::catalog::new().await.expect("it is built")).await,
        "pricing" => listen(shop::pricing::new(Config::new(Default::default())).await.expect("it is built")).await,
        "shipping" => {
            let config = Config::new(Default::default());
            let state = State::new(Default::default());
            listen(shop::shipping::new(context(), config, state).await.expect("it is built")).await;
        }
        "payment" => {
            let (_node, charges) = durable_map().await;
            listen(shop::payment::new(Config::new(Default::default()), charges).await.expect("it is built")).await;
        }
        "orders" => {
            let (_node, book) = durable_map().await;
            let orders = shop::orders::new(
                Config::new(Default::default()),
                book,
                outpost::Topic::detached(),
                outpost::Broadcast::detached(),
            );
            listen(orders.await.expect("it is built")).await;
        }
        "cart" => {
            let config = Config::new(Default::default());
            let state = State::new(Default::default());
            let catalog = Handle::over(channel("catalog").await);
            listen(shop::cart::new(config, state, catalog).await.expect("it is built")).await;
        }
        "checkout" => {
            let checkout = shop::checkout::new(
                context(),
                Handle::over(channel("cart").await),
                Handle::over(channel("catalog").await),
                Handle::over(channel("shipping").await),
                Handle::over(channel("pricing").await),
                Handle::over(channel("payment").await),
                Handle::over(channel("orders").await),
            );
            listen(checkout.await.expect("it is built")).await;
        }
        _ => panic!("`{name}` is no service of an order"),
    }
}

/// Returns a map for a microservice, and the node that keeps it. No call passes that node.
async fn durable_map<T: EntityState>() -> (Node, DurableMap<T>) {
    let (give, mut take) = mpsc::channel(1);
    let factory = move |map: DurableMap<T>| {
        let given = give.try_send(map).map(|()| Nothing).map_err(|_| "the factory has run twice");
        std::future::ready(given)
    };
    let sources = ConfigSources::on_free_ports().set("store.url", IN_MEMORY);
    let node =
        App::new("store", "1").add(Module::new("store", factory).public()).start(&sources).await.expect("it starts");
    all_served(node.admin_address().expect("it is on"), 1).await;
    (node, take.recv().await.expect("the factory has run"))
}

/// Serves a service as tonic's own examples do.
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

/// A running shop.
struct Shop {
    name: &'static str,
    processes: Vec<Process>,
    /// The buyers, each with its connections.
    buyers: Vec<Buyer>,
    /// The samples at full speed, and at equal load.
    samples: [Vec<Sample>; 2],
}

#[derive(Clone)]
struct Buyer {
    name: String,
    cart: CartClient<Channel>,
    checkout: CheckoutClient<Channel>,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    loaded: Loaded,
    /// Orders per second of CPU time of all servers.
    a_cpu_second: f64,
    /// The resident memory of all servers together, in MiB.
    resident: f64,
}

impl Shop {
    /// Connects the buyers. `ways` has pairs of addresses, of cart and checkout; each buyer uses one pair.
    async fn new(name: &'static str, processes: Vec<Process>, ways: &[(SocketAddr, SocketAddr)]) -> Self {
        let mut channels = Vec::new();
        for (cart, checkout) in ways {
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
        let (process, addresses) = Process::serving(&format!("node one - {IN_MEMORY}"), None);
        all_served(addresses[2], 1).await;
        Self::new("one process", vec![process], &[(addresses[0], addresses[0])]).await
    }

    async fn three_nodes(dir: &Path) -> Self {
        let store = format!("sqlite:{}/store.db", dir.display());
        let (first, addresses) = Process::serving(&format!("node node-1 - {store}"), None);
        let mut processes = vec![first];
        let mut ingresses = vec![addresses[0]];
        for name in ["node-2", "node-3"] {
            let (process, its) = Process::serving(&format!("node {name} {} {store}", addresses[1]), None);
            processes.push(process);
            ingresses.push(its[0]);
        }
        all_served(addresses[2], 3).await;
        let ways: Vec<_> = ingresses.into_iter().map(|ingress| (ingress, ingress)).collect();
        Self::new("three nodes", processes, &ways).await
    }

    async fn microservices() -> Self {
        let mut started: BTreeMap<&str, (Process, SocketAddr)> = BTreeMap::new();
        let calls: [(&str, &[&str]); 7] = [
            ("catalog", &[]),
            ("pricing", &[]),
            ("shipping", &[]),
            ("payment", &[]),
            ("orders", &[]),
            ("cart", &["catalog"]),
            ("checkout", &["cart", "catalog", "shipping", "pricing", "payment", "orders"]),
        ];
        for (name, others) in calls {
            let others: Vec<String> = others.iter().map(|other| format!(" {other}={}", started[other].1)).collect();
            let (process, addresses) = Process::serving(&format!("service {name}{}", others.concat()), None);
            started.insert(name, (process, addresses[0]));
        }
        let way = (started["cart"].1, started["checkout"].1);
        let processes = started.into_values().map(|(process, _)| process).collect();
        Self::new("seven microservices (stock tonic)", processes, &[way]).await
    }

    async fn sample(&mut self, rate: f64, time: Duration) -> Sample {
        let pids: Vec<u32> = self.processes.iter().map(|process| process.0.id()).collect();
        let cpu = || pids.iter().map(|pid| cpu_of(*pid)).sum::<Duration>();
        let before = cpu();
        let buyers = self.buyers.clone();
        let loaded = drive_at(rate, BUYERS, time, move |which| buyers[which].clone().buy()).await;
        let spent = (cpu() - before).as_secs_f64();
        let resident = self.processes.iter().map(|process| process.resident_kib() as f64 / 1024.0).sum();
        Sample { loaded, a_cpu_second: f64::from(loaded.calls) / spent, resident }
    }
}

impl Buyer {
    /// Puts two products into the cart and orders them. These 3 calls cause 11 calls between modules.
    async fn buy(mut self) {
        for product_id in ["mug", "kettle"] {
            let request = CartAddRequest { user_id: self.name.clone(), product_id: product_id.into(), quantity: 1 };
            self.cart.add(request).await.expect("it is added");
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
        self.checkout.place_order(order).await.expect("it is ordered");
    }
}

/// Waits until the cluster has `nodes` nodes, each node hosts modules, and all modules are served.
async fn all_served(admin: SocketAddr, nodes: usize) {
    let admin = AdminClient::new(connect(admin).await);
    let all = |view: &Cluster| {
        let hosts: BTreeSet<&str> =
            view.modules.iter().flat_map(|module| &module.hosts).map(|host| host.node.as_str()).collect();
        // A module that should have two hosts is degraded on a single node.
        let is_served = |module: &ClusterModule| matches!(&*module.state, "serving" | "degraded");
        let served = view.modules.iter().all(|module| is_served(module) && module.active_move.is_none());
        ready(view) == nodes && hosts.len() == nodes && served
    };
    until(&admin, "the shop on all of its nodes", all).await;
    // The cluster spreads modules a few at a time.
    sleep(SPREADING).await;
    until(&admin, "the shop on all of its nodes", all).await;
}

pub(crate) fn run(plan: &Plan, report: &mut Report) {
    let dir = tempfile::tempdir_in("/dev/shm").expect("a folder in memory");
    report.part("shop", "the shop three ways");
    runtime(1).block_on(async {
        let mut shops = [Shop::microservices().await, Shop::one_process().await, Shop::three_nodes(dir.path()).await];
        for shop in &mut shops {
            shop.sample(f64::INFINITY, Duration::from_secs(1)).await;
        }
        for round in 0..plan.rounds {
            progress("shop", round, plan.rounds);
            for (which, rate) in [f64::INFINITY, EQUAL_LOAD].into_iter().enumerate() {
                for index in turns(shops.len(), round) {
                    let sample = shops[index].sample(rate, plan.time).await;
                    shops[index].samples[which].push(sample);
                }
            }
        }
        let equal = format!("{EQUAL_LOAD} orders a second");
        for (which, load) in [&format!("{BUYERS} buyers without a pause"), &equal].into_iter().enumerate() {
            table(&shops, which, load, report);
        }
    });
}

/// Selects one number of a sample.
type Part = fn(&Sample) -> f64;

fn table(shops: &[Shop], which: usize, load: &str, report: &mut Report) {
    let middle = |shop: &Shop, part: Part| middle(&shop.samples[which], part);
    let ratio = |shop: &Shop, part: Part| ratio(&shop.samples[which], &shops[0].samples[which], part);
    let rows = shops.iter().map(|shop| {
        vec![
            Cell::from(shop.name),
            whole(shop.processes.len() as f64),
            whole(middle(shop, |sample| sample.loaded.rate)),
            whole(middle(shop, |sample| sample.a_cpu_second)),
            hundredths(ratio(shop, |sample| sample.a_cpu_second)),
            tenths(middle(shop, |sample| sample.loaded.p50 / 1e3)),
            tenths(middle(shop, |sample| sample.loaded.p99 / 1e3)),
            whole(middle(shop, |sample| sample.resident)),
        ]
    });
    let columns = [
        "shop",
        "processes",
        "orders a second",
        "orders a CPU second of the servers",
        "ratio",
        "p50 of an order, ms",
        "p99, ms",
        "memory, MiB",
    ];
    report.table(load, &columns, rows.collect());
}
