//! Tests concurrency limits, dedicated threads and load shedding.

use std::sync::{Arc, atomic::Ordering::SeqCst};

use futures_util::future::join_all;
use outpost::{Budget, Module};
use outpost_testkit::{until, within};
use outpost_tests::{ScriptedService, cluster::nodes, v1::relay_client::RelayClient};
use tokio::task::JoinSet;
use tonic::{Code, Request, Response, Status};

use crate::supervision_fixture::{FaultyModule, LONG, MS, Sum, SupervisionFixture, ask, thread};

fn assert_refused(status: &Status, reason: &str, text: &str) {
    let told = |key| status.metadata().get(key).map(|value| value.to_str().unwrap());
    assert_eq!(
        (status.code(), told("outpost-reason"), told("outpost-outcome")),
        (Code::ResourceExhausted, Some(reason), Some("not-executed")),
        "{status:?}"
    );
    assert!(status.message().contains(text), "{status:?}");
}

#[tokio::test]
async fn budget_errors_identify_the_exceeded_limit() {
    for (rule, text) in
        [("queue = 0", "`queue = 0`"), ("queue_timeout = \"10ms\"", "\"10ms\"`"), ("queue_bytes = 8", "= 8`")]
    {
        let fixture = SupervisionFixture::start(nodes(2), |it| it.budget(Budget::new().concurrency(1)), |_| {}).await;
        fixture.try_apply(&format!("[module.patient]\n{rule}")).await.unwrap();
        fixture.wait_for_tree("n1", |it| it.budget == ["concurrency = 1", rule]).await;
        let running = JoinSet::from_iter([fixture.call("n1", "wait")]);
        fixture.wait_for_script(|it| it.held.load(SeqCst) == 1).await;
        for node in ["n1", "n2"] {
            let text = format!("{text}); adjust the budget under `[module.patient]`");
            assert_refused(&fixture.call(node, "a long request").await.unwrap_err(), "over-budget", &text);
            let mut client = RelayClient::new(fixture.client(node));
            assert_refused(&client.unary(ask("a long request")).await.unwrap_err(), "over-budget", &text);
        }
        fixture.neighbor_responds().await;
        fixture.release();
        assert_eq!(running.join_all().await.remove(0).unwrap().number, 1);
        fixture.wait_for_tree("n1", |it| it.rejected == 4 && it.queued == 0).await;
    }
}

#[tokio::test]
async fn queued_calls_follow_a_module_that_moves() {
    let fixture = SupervisionFixture::with_sum(
        Sum::Own,
        nodes(2),
        |it| it.stateless().budget(Budget::new().concurrency(1).queue_timeout(LONG)),
        |_| {},
    )
    .await;
    let _running = JoinSet::from_iter([fixture.call("n1", "wait")]);
    fixture.wait_for_script(|it| it.held.load(SeqCst) == 1).await;
    let queued = JoinSet::from_iter(["n1", "n2", "n1", "n2"].map(|node| fixture.call(node, "")));
    fixture.wait_for_tree("n1", |it| it.queued == 4).await;
    fixture.move_module("patient", "n2").await;
    let responses = within("the queued calls", queued.join_all()).await;
    assert_eq!(responses.into_iter().map(|response| response.unwrap().number).sum::<i64>(), 1 + 2 + 3 + 4);
}

/// The test has a single shared thread, so it would hang if the module blocked it.
#[tokio::test]
async fn module_that_blocks_its_own_threads_delays_nobody_and_keeps_its_permit() {
    let fixture = SupervisionFixture::start(
        nodes(1),
        |it| it.budget(Budget::new().threads(2).concurrency(2).queue(0)),
        |it| it.script.note(thread()),
    )
    .await;
    assert_eq!(fixture.script.notes(), ["patient"], "the factory should also run on a dedicated thread");
    let mut blocked = JoinSet::from_iter([fixture.call("n1", "block")]);
    let mut client = RelayClient::new(fixture.client("n1"));
    blocked.spawn(async move { client.unary(ask("block")).await.map(Response::into_inner) });
    fixture.wait_for_script(|it| it.held.load(SeqCst) == 2).await;
    blocked.shutdown().await;
    fixture.neighbor_responds().await;
    assert_refused(&fixture.call("n1", "").await.unwrap_err(), "over-budget", "queue is full");
}

#[tokio::test]
async fn placement_changes_threads_without_restart() {
    let begin = |patient: &FaultyModule| {
        let script = Arc::clone(&patient.script);
        patient.ctx.every("note", 5 * MS, move || {
            script.note(thread());
            async {}
        });
    };
    // The other node's trial run of the factory would count as a start.
    let setup = nodes(2).set("health.check_modules", "false");
    let fixture = SupervisionFixture::start(setup, |it| it, begin).await;
    for (threads, name) in [(1, "patient".to_owned()), (0, thread())] {
        fixture.try_apply(&format!("[module.patient]\nthreads = {threads}")).await.unwrap();
        fixture.wait_for_script(|it| it.notes().last() == Some(&name)).await;
        for node in ["n1", "n2"] {
            assert_eq!(fixture.call(node, "").await.unwrap().text, name);
        }
        let operator = outpost_tests::cluster::connection(fixture.node("n1").admin_address().unwrap());
        assert_eq!(RelayClient::new(operator).unary(ask("")).await.unwrap().into_inner().text, name);
    }
    assert_eq!(fixture.script.starts.load(SeqCst), 1);
}

#[tokio::test]
async fn overloaded_threads_refuse_calls_before_they_run() {
    for register in [(|it| it) as fn(Module) -> Module, |it| it.budget(Budget::new().threads(1))] {
        let setup = nodes(1).unset("supervision.load_shedding");
        let fixture = SupervisionFixture::start(setup, register, |_| {}).await;
        // The clients run on their own thread, and submit two seconds of work with a one-second deadline.
        let address = fixture.node("n1").ingress_address();
        let clients = move || {
            outpost_tests::measure::runtime(1).block_on(async {
                let call = async |mut client: RelayClient<_>| {
                    let mut request = Request::new(ask("compute"));
                    request.set_timeout(1000 * MS);
                    client.unary(request).await.err().filter(|it| {
                        it.metadata().contains_key("outpost-reason") && it.code() == Code::ResourceExhausted
                    })
                };
                until("a rejection", async || {
                    let clients =
                        (0..10).flat_map(|_| vec![RelayClient::new(outpost_tests::cluster::connection(address)); 10]);
                    join_all(clients.map(call)).await.into_iter().flatten().next().ok_or_else(String::new)
                })
                .await
            })
        };
        assert_refused(
            &tokio::task::spawn_blocking(clients).await.unwrap(),
            "overloaded",
            "`supervision.load_shedding`",
        );
        fixture.wait_for_tree("n1", |it| it.shed > 0).await;
    }
}

#[tokio::test]
async fn invalid_budget_of_a_registration_fails_the_start() {
    let app = outpost_tests::app(ScriptedService::default())
        .add(Module::new("other", outpost_tests::relay).budget(Budget::new().concurrency(0)));
    let error = app.start(&outpost::ConfigSources::on_free_ports()).await.unwrap_err().to_string();
    assert!(error.contains("invalid `concurrency` for module `other`: 0 is out of range"), "{error}");
}
