//! Tests fencing against a real PostgreSQL server, using `psql` as the driver.

use std::{process::Stdio, sync::Arc};

use futures_util::future::join_all;
use outpost::{
    BoxError, Context, Module, StateClass,
    fence::{Dialect, Fence, FenceError},
};
use outpost_proto::admin::v1::AdoptRequest;
use outpost_testkit::within;
use outpost_tests::{
    ScriptedService,
    cluster::{module, nodes},
    counters::{app, healthy},
    postgres::Postgres,
    v1::kinds_server::KindsServer,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, Command},
};

use crate::storage_errors::advised;

/// A dedicated PostgreSQL server and its session options.
#[derive(Clone)]
struct Database(Arc<Postgres>, &'static str);

impl Database {
    async fn new(options: &'static str) -> Self {
        let database = Self(Arc::new(Postgres::start().await), options);
        database.run("CREATE TABLE rows (epoch BIGINT, at BIGSERIAL)").await.unwrap();
        database
    }

    fn psql(&self) -> Command {
        let mut psql = Command::new("psql");
        psql.arg(self.0.url());
        psql.args(["--no-psqlrc", "--quiet", "--tuples-only", "--no-align"])
            .env("PGOPTIONS", self.1)
            .kill_on_drop(true);
        psql
    }

    /// Sends statements as one batch, and returns their output.
    async fn run(&self, statements: &str) -> Result<String, BoxError> {
        let output = self.psql().args(["--command", statements]).output().await?;
        if !output.status.success() || !output.stderr.is_empty() && !output.stderr.starts_with(b"NOTICE") {
            return Err(String::from_utf8(output.stderr)?.into());
        }
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }

    async fn check(&self, fence: &Fence, query: &str) -> Result<(), BoxError> {
        let token = self.run(query).await?;
        Ok(fence.check(Some(&*token).filter(|token| !token.is_empty()))?)
    }

    async fn raise(&self, fence: &Fence) -> Result<(), BoxError> {
        self.run(Dialect::Postgres.table()).await?;
        self.run(&fence.raise(Dialect::Postgres)).await?;
        self.check(fence, &fence.read(Dialect::Postgres)).await
    }

    /// Checks the fence and writes a row in a single statement.
    async fn write(&self, fence: &Fence, epoch: u64) -> Result<(), BoxError> {
        let read = fence.read(Dialect::Postgres);
        let token = fence.token();
        let write = format!("INSERT INTO rows (epoch) SELECT {epoch} FROM fence WHERE token = '{token}'");
        self.check(fence, &format!("WITH fence AS ({read}), written AS ({write}) SELECT token FROM fence")).await
    }

    /// Starts a transaction that locks the fence and writes a row, but never commits.
    async fn freeze(&self, fence: &Fence) -> Child {
        let mut session =
            self.psql().stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let statements = format!("BEGIN; INSERT INTO rows VALUES (0); {};\n", fence.read(Dialect::Postgres));
        session.stdin.as_mut().unwrap().write_all(statements.as_bytes()).await.unwrap();
        let token = BufReader::new(session.stdout.as_mut().unwrap()).lines().next_line().await.unwrap();
        assert_eq!(token, Some(fence.token()));
        session
    }
}

fn at(shard: &str, epoch: u64) -> Fence {
    Fence::detached(shard, "blue", epoch).unwrap()
}

#[tokio::test]
#[ignore = "slow"]
async fn only_successor_terminates_frozen_owner() {
    let database = Database::new("").await;
    database.raise(&at("cart", 4)).await.unwrap();
    let _frozen = database.freeze(&at("cart", 4)).await;
    let sessions = "SELECT count(*) FROM pg_locks WHERE relation = 'rows'::regclass";
    for stranger in [at("cart", 3), Fence::detached("cart", "green", 9).unwrap(), at("other", 9)] {
        database.run(&stranger.raise(Dialect::Postgres)).await.unwrap();
        assert_eq!(database.run(sessions).await.unwrap(), "1");
    }
    within("the new shard to raise its fence", database.raise(&at("cart/1", 5))).await.unwrap();
    assert!(database.write(&at("cart", 4), 4).await.is_err());
    assert_eq!(database.run("SELECT count(*) FROM rows").await.unwrap(), "0");
}

#[tokio::test]
#[ignore = "slow"]
async fn racing_owners_write_in_the_order_of_their_epochs_at_any_isolation() {
    for options in ["", r"-c default_transaction_isolation=repeatable\ read"] {
        let database = Database::new(options).await;
        let owner = async |epoch: u64| {
            if let Err(error) = database.raise(&at("cart", epoch)).await {
                // A newer owner either raised the fence first or terminated this owner's read.
                assert!(epoch < 8 && !error.to_string().contains("duplicate key"), "{error}");
                return 0;
            }
            let mut written = 0;
            while written < 10 && database.write(&at("cart", epoch), epoch).await.is_ok() {
                written += 1;
            }
            written
        };
        let written = join_all((1..=8).map(owner)).await;
        assert_eq!(written[7], 10);
        let rows = database.run("SELECT epoch FROM rows ORDER BY at").await.unwrap();
        let epochs: Vec<usize> = rows.lines().map(|epoch| epoch.parse().unwrap()).collect();
        assert!(epochs.is_sorted(), "{epochs:?}");
        for (epoch, written) in (1..).zip(written) {
            assert!(epochs.iter().filter(|it| **it == epoch).count() >= written);
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn adoption_takes_all_shards_of_the_other_cluster_even_from_a_frozen_owner() {
    let database = Database::new("").await;
    database.raise(&at("counter/7", 50)).await.unwrap();
    let _frozen = database.freeze(&at("counter/7", 50)).await;
    let shared = database.clone();
    let factory = move |ctx: Context| {
        let database = shared.clone();
        ctx.clone().on_activate(move |_| {
            let database = database.clone();
            let fence = ctx.fence();
            async move { database.raise(&fence).await }
        });
        async { Ok::<_, BoxError>(KindsServer::new(ScriptedService::default())) }
    };
    let cluster = nodes(1).start(move || app(Module::new("counter", factory.clone()).state(StateClass::Durable))).await;
    let advice = |view: &_| advised(&module(view, "counter")?.runtime_problems).ok_or_else(String::new);
    let from = cluster.wait_until("the advice", advice).await;
    cluster
        .any_admin()
        .adopt(AdoptRequest { module: "counter".to_owned(), from, author: String::new() })
        .await
        .unwrap();
    healthy(&cluster).await;
    for refused in [database.write(&at("counter/7", 50), 50).await, database.raise(&at("counter/8", 99)).await] {
        assert!(matches!(refused.unwrap_err().downcast_ref(), Some(FenceError::OtherCluster { .. })));
    }
}
