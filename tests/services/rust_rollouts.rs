//! INV-18 for Rust services: compatible versions roll out and back under load, and others are rejected.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use http::Request;
use outpost::App;
use outpost_testkit::until;
use outpost_tests::cluster::{TestCluster, nodes, refusal_of};
use tokio::task::JoinSet;

/// The text of each job that has run.
type Delivered = Arc<Mutex<Vec<String>>>;

/// Defines a version of a program in which `Shop::order` counts orders and sends `Mail::send` the given arguments.
macro_rules! version {
    ($name:ident, send($($argument:ident: $ty:ty = $value:expr),*), $text:expr) => {
        mod $name {
            use outpost::prelude::*;

            use super::*;

            pub(super) struct Shop(Outbox<MailHandle>);

            #[outpost::service]
            impl Shop {
                pub async fn order(&self, orders: &mut Entity<u64>) -> outpost::Result<u64> {
                    **orders += 1;
                    self.0.send(orders, MailCall::send($($value),*))?;
                    Ok(**orders)
                }
            }

            pub(super) struct Mail(Delivered);

            #[outpost::service]
            impl Mail {
                pub async fn send(&self, $($argument: $ty),*) {
                    self.0.lock().unwrap().push($text);
                }
            }

            pub(super) fn app(delivered: &Delivered) -> impl Fn() -> App + Send + Sync + use<> {
                let delivered = Arc::clone(delivered);
                move || {
                    let delivered = Arc::clone(&delivered);
                    App::new("shop", stringify!($name))
                        .add(Module::entities("shop", Shop).sharded(Shards::new(2)).public_methods(["order"]))
                        .add(Module::service("mail", move || Mail(Arc::clone(&delivered))))
                }
            }
        }
    };
}

/// The schema of an internally tagged enum cannot be inferred, so only stored calls reveal a change to it.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
#[serde(tag = "kind")]
enum Letter {
    Receipt { cents: u64 },
}

#[derive(Debug, serde::Serialize, serde::Deserialize)]
#[serde(tag = "kind")]
enum RenamedLetter {
    Invoice { cents: u64 },
}

const RECEIPT: Letter = Letter::Receipt { cents: 700 };

version!(first, send(to: String = "ada".into(), letter: Letter = RECEIPT), format!("{to} {letter:?}"));

version!(
    optional,
    send(cc: Option<String> = Some("bob".into()), letter: Letter = RECEIPT, to: String = "ada".into()),
    format!("{to} {letter:?} {cc:?}")
);

version!(required, send(to: String = "ada".into(), letter: Letter = RECEIPT, cc: String = "bob".into()), format!("{to} {letter:?} {cc}"));

version!(renamed, send(address: String = "ada".into(), letter: Letter = RECEIPT), format!("{address} {letter:?}"));

version!(retyped, send(to: u64 = 1, letter: Letter = RECEIPT), format!("{to} {letter:?}"));

version!(opaque, send(to: String = "ada".into(), letter: RenamedLetter = RenamedLetter::Invoice { cents: 1 }), format!("{to} {letter:?}"));

version!(tagged, send(to: Letter = RECEIPT, letter: Letter = RECEIPT), format!("{to:?} {letter:?}"));

async fn order(cluster: &TestCluster, node: &str) {
    let response = cluster.http(node, Request::post("/Shop/order/ada").body("").unwrap()).await;
    assert_eq!(response.status(), 200, "{}", response.body());
}

#[tokio::test]
async fn incompatible_versions_are_rejected() {
    let delivered = Delivered::default();
    let versions: [Box<dyn Fn() -> App + Send + Sync>; 6] = [
        Box::new(first::app(&delivered)),
        Box::new(required::app(&delivered)),
        Box::new(renamed::app(&delivered)),
        Box::new(retyped::app(&delivered)),
        Box::new(opaque::app(&delivered)),
        Box::new(tagged::app(&delivered)),
    ];
    let mut cluster = nodes(1).start_each(move |node| versions[node[1..].parse::<usize>().unwrap() - 1]()).await;
    cluster.pause("Mail/send").await;
    order(&cluster, "n1").await;

    for (node, problem) in [
        ("n2", "field `arguments.cc` exists in only one version, and the argument is not an `Option`"),
        ("n3", "field `arguments.address` exists in only one version"),
        ("n4", "type of `arguments.to` changed from string to u64"),
        ("n5", "cannot run a stored call to /Mail/send: invalid argument `letter.kind`: unknown variant `Receipt`"),
        ("n6", "type of `arguments.to` changed from string to an opaque type"),
    ] {
        let refusal = refusal_of(&mut cluster, node).await;
        assert!(refusal.contains(problem), "{node}: {refusal}");
    }

    cluster.resume("Mail/send").await;
    cluster.wait_idle().await;
    cluster.add("n5").await;

    // Nothing reveals this change now. The calls that it breaks must fail, rather than look like refusals.
    cluster.move_module("mail", "n5").await;
    let mail: first::MailHandle = cluster.handle("n1");
    let status = outpost::Status::from(mail.send("ada".into(), RECEIPT).await.unwrap_err());
    assert_eq!(status.code(), outpost::Code::Internal, "{status:?}");
}

/// Replaces the program on `n2` and `n3`. The load enters through `n1`, which stands in for a load balancer.
async fn roll(cluster: &mut TestCluster) {
    for node in ["n2", "n3"] {
        cluster.stop(node).await;
        cluster.restart(node).await;
        cluster.move_module("shop", node).await;
        cluster.move_module("mail", node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_is_moved_upgraded_and_rolled_back_under_load() {
    let delivered = Delivered::default();
    let is_upgraded = Arc::new(AtomicBool::new(false));
    let old = first::app(&delivered);
    let new = optional::app(&delivered);
    let upgraded = Arc::clone(&is_upgraded);
    let mut cluster = nodes(3).start_each(move |_| if upgraded.load(SeqCst) { new() } else { old() }).await;
    let shop: first::ShopHandle = cluster.handle("n1");
    let orders = Arc::new(AtomicUsize::new(0));
    let stop = tokio_util::sync::CancellationToken::new();
    let placed = Arc::clone(&orders);
    let stopped = stop.clone();
    let mut load = JoinSet::new();
    load.spawn(async move {
        while !stopped.is_cancelled() {
            let count = placed.load(SeqCst);
            assert_eq!(shop.order(count as u64 % 5).await.unwrap(), count as u64 / 5 + 1);
            placed.fetch_add(1, SeqCst);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    let more_orders = async || {
        let wanted = orders.load(SeqCst) + 10;
        until("more orders", async || if orders.load(SeqCst) >= wanted { Ok(()) } else { Err(format!("{orders:?}")) })
            .await;
    };

    // In both directions, one version stores jobs and the other runs them.
    for upgrade in [true, false] {
        cluster.pause("Mail/send").await;
        more_orders().await;
        is_upgraded.store(upgrade, SeqCst);
        roll(&mut cluster).await;
        cluster.resume("Mail/send").await;
        more_orders().await;
        let expected = if upgrade { r#"Some("bob")"# } else { "}" };
        until("a job of this version", async || {
            let last = delivered.lock().unwrap().last().cloned().unwrap_or_default();
            if last.ends_with(expected) { Ok(()) } else { Err(last) }
        })
        .await;
    }
    stop.cancel();
    load.join_all().await;
    cluster.wait_idle().await;
    let delivered = delivered.lock().unwrap();
    assert!(delivered.len() >= orders.load(SeqCst), "{} jobs ran for {orders:?} orders", delivered.len());
    assert!(delivered.iter().any(|text| text.ends_with("None")), "the new version should have run an old job");
}
