//! INV-11: a module or collection that has been renamed doesn't start empty, even if no other node is running.

use std::sync::Arc;

use outpost::{App, Collection, StartError};
use outpost_tests::{
    closures::ClosureEntities,
    cluster::{TestCluster, allow},
    engine::Engine,
    on_both_engines,
};

on_both_engines!(
    renamed_module_does_not_start_empty,
    renamed_module_is_found_in_a_store_without_registrations,
    module_can_be_removed_and_its_addition_rolled_back,
    rollback_can_bring_back_one_module_and_remove_another,
    renamed_collection_does_not_start_empty,
);

/// The entities of two services, which each release puts into modules of its choice.
#[derive(Clone, Default)]
struct Bank {
    wallets: ClosureEntities<u32>,
    others: ClosureEntities<u32>,
}

type Release = fn(&Bank) -> App;

const FIRST: Release = |bank| App::new("bank", "1.0.0").add(bank.wallets.module("wallets"));
const RENAMED: Release = |bank| App::new("bank", "1.1.0").add(bank.wallets.module("purses"));
/// Renames both the module and its service.
const REWRITTEN: Release = |bank| App::new("bank", "1.1.0").add(bank.others.second_module("purses"));

/// A cluster in which only one node runs at a time.
struct Deployment {
    cluster: TestCluster,
    release: Arc<std::sync::Mutex<(Release, Bank)>>,
}

impl Deployment {
    /// Starts a release, and stores a wallet.
    async fn start(engine: &Engine, first: Release) -> Self {
        let release = Arc::new(std::sync::Mutex::new((first, Bank::default())));
        let shared = Arc::clone(&release);
        let app = move || {
            let (release, bank) = &*shared.lock().unwrap();
            release(bank)
        };
        let deployment = Self { cluster: engine.nodes(1).start(app).await, release };
        deployment.cluster.wait_idle().await;
        deployment.bank().wallets.update("ada", |cents| *cents = 500).await.unwrap();
        deployment
    }

    fn bank(&self) -> Bank {
        self.release.lock().unwrap().1.clone()
    }

    async fn stop(&mut self) {
        for node in self.cluster.node_names() {
            self.cluster.stop(&node).await;
        }
    }

    /// Stops the running node, if any, and then starts `release` on a node with the given name.
    async fn replace(&mut self, node: &str, release: Release) -> Result<(), StartError> {
        self.stop().await;
        *self.release.lock().unwrap() = (release, Bank::default());
        self.cluster.try_add(node).await?;
        self.cluster.wait_idle().await;
        Ok(())
    }
}

async fn renamed_module_does_not_start_empty(engine: Engine) {
    let mut deployment = Deployment::start(&engine, FIRST).await;
    for (node, release) in [("n1", RENAMED), ("n1", RENAMED), ("n2", REWRITTEN)] {
        let error = deployment.replace(node, release).await.unwrap_err().to_string();
        assert!(error.contains("the store has entities of module `wallets`"), "{error}");
    }
    deployment.replace("n1", FIRST).await.unwrap();
    assert_eq!(deployment.bank().wallets.get("ada").await.unwrap(), 500);

    let error = deployment.replace("n1", RENAMED).await.unwrap_err().to_string();
    assert!(error.contains("[\"rename:purses:"), "{error}");
    allow(&mut deployment.cluster, &error);
    deployment.replace("n1", RENAMED).await.unwrap();
    assert_eq!(deployment.bank().wallets.get("ada").await.unwrap(), 0);
    deployment.bank().wallets.update("ada", |cents| *cents = 7).await.unwrap();
    deployment.cluster.set("cluster.allow_incompatible", "[]");
    deployment.replace("n2", RENAMED).await.expect("the override should only be needed once");

    let error = deployment.replace("n1", FIRST).await.unwrap_err().to_string();
    assert!(error.contains("the store has entities of module `purses`"), "{error}");
}

async fn renamed_module_is_found_in_a_store_without_registrations(engine: Engine) {
    let mut deployment = Deployment::start(&engine, FIRST).await;
    deployment.stop().await;
    let tables = ["cluster", "log", "leases", "fence", "positions", "index_ranges", "indexes"];
    engine.sql(&tables.map(|table| format!("DELETE FROM outpost_{table}")).join("; ")).await;

    let error = deployment.replace("n1", RENAMED).await.unwrap_err().to_string();
    assert!(error.contains("the store has entities of module `wallets`"), "{error}");
    deployment.replace("n1", FIRST).await.unwrap();
    assert_eq!(deployment.bank().wallets.get("ada").await.unwrap(), 500);
}

async fn module_can_be_removed_and_its_addition_rolled_back(engine: Engine) {
    const WITH_CARDS: Release =
        |bank| App::new("bank", "1.1.0").add(bank.wallets.module("wallets")).add(bank.others.second_module("cards"));
    const WITH_LOANS: Release =
        |bank| App::new("bank", "1.2.0").add(bank.wallets.module("wallets")).add(bank.others.second_module("loans"));
    const ONLY_LOANS: Release = |bank| App::new("bank", "1.3.0").add(bank.others.second_module("loans"));
    let mut deployment = Deployment::start(&engine, FIRST).await;
    deployment.replace("n1", WITH_CARDS).await.unwrap();
    deployment.bank().others.update("ada", |limit| *limit = 9).await.unwrap();
    deployment.replace("n2", FIRST).await.expect("a rollback should start");
    deployment.replace("n3", WITH_LOANS).await.expect("an earlier removal should not look like a rename");
    deployment.replace("n3", ONLY_LOANS).await.expect("a removal should start");
    deployment.replace("n1", WITH_LOANS).await.unwrap();
    assert_eq!(deployment.bank().wallets.get("ada").await.unwrap(), 500);
}

async fn rollback_can_bring_back_one_module_and_remove_another(engine: Engine) {
    const CARDS: Release = |bank| App::new("bank", "0.9.0").add(bank.others.second_module("cards"));
    let mut deployment = Deployment::start(&engine, FIRST).await;
    deployment.replace("n1", CARDS).await.expect("the rollback should start");
    deployment.replace("n1", FIRST).await.unwrap();
    assert_eq!(deployment.bank().wallets.get("ada").await.unwrap(), 500);
}

async fn renamed_collection_does_not_start_empty(engine: Engine) {
    const LEDGER: Collection<u32, u64, String> = Collection::new("ledger");
    const JOURNAL: Collection<u32, u64, String> = Collection::new("journal");
    let first: Release = |bank| App::new("bank", "1.0.0").add(bank.wallets.module("wallets").collection(LEDGER));
    let second: Release = |bank| App::new("bank", "1.1.0").add(bank.wallets.module("wallets").collection(JOURNAL));
    let mut deployment = Deployment::start(&engine, first).await;
    deployment.bank().wallets.run("ada", |wallet| LEDGER.push(wallet, &"deposit".to_owned())).await.unwrap();

    let error = deployment.replace("n1", second).await.unwrap_err().to_string();
    assert!(error.contains("removes collection `ledger` and adds `journal`"), "{error}");
    allow(&mut deployment.cluster, &error);
    deployment.replace("n1", second).await.unwrap();
    deployment.replace("n1", first).await.expect("the rollback should start");
}
