//! Tests escalation beyond a task: restarting the module, moving it, and marking the node as not ready.

use std::{
    future::pending,
    sync::{Arc, atomic::Ordering::SeqCst},
};

use outpost::{Budget, Module, RestartPolicy, StateClass};
use outpost_testkit::until;
use outpost_tests::{cluster::nodes, scrape::probe, v1::RelayHandle};
use tonic::{Code, Request};

use crate::supervision_fixture::{FaultyModule, LONG, MS, Sum, SupervisionFixture, ask, states};

#[tokio::test(flavor = "multi_thread")]
async fn restarts_keep_the_state_raise_the_epoch_and_fail_no_call() {
    let begin = |patient: &FaultyModule| {
        // The factory can initialize the state, because a restart overwrites it just as a move does.
        *patient.sum.write() = 0;
        patient.supervise("work", RestartPolicy::OnFailure, |it| {
            it.script.note(it.ctx.epoch());
            it.script.crash()
        });
    };
    let fixture = SupervisionFixture::start(nodes(2), |it| it, begin).await;
    let document =
        "[module.patient]\nrestart = { max = 0, within = \"100ms\" }\npin = { node = \"n1\", reason = \"test\" }";
    fixture.try_apply(document).await.unwrap();
    fixture.wait_for_tree("n1", |it| !it.budget.is_empty()).await;
    let calls = async |node| {
        let mut calls = 0;
        while !*fixture.script.released.borrow() {
            fixture.call(node, "").await.unwrap();
            calls += 1;
            tokio::task::yield_now().await;
        }
        calls
    };
    let crashes = async {
        for restarts in 1..=4 {
            fixture.script.crashes.add_permits(1);
            fixture.wait_for_tree("n1", |it| it.restarts == restarts).await;
        }
        fixture.release();
    };
    let (here, there, ()) = tokio::join!(calls("n1"), calls("n2"), crashes);
    assert_eq!(fixture.call("n1", "").await.unwrap().number, here + there + 1);
    fixture.wait_for_script(|it| it.notes() == ["1", "2", "3", "4", "5"]).await;
    fixture.event("module-restarted", "with its state").await;
}

#[tokio::test]
async fn tasks_share_one_limit_and_end_before_their_successors_begin() {
    let begin = |patient: &FaultyModule| {
        patient.script.note("factory");
        for _ in 0..4 {
            patient.works();
        }
        let it = patient.clone();
        patient.ctx.spawn("slow", async move {
            it.ctx.stopping().await;
            tokio::time::sleep(50 * MS).await;
            it.script.note("ended");
        });
    };
    let fixture =
        SupervisionFixture::start(nodes(1), |it| it.budget(Budget::new().restart_limit(3, LONG)), begin).await;
    fixture.script.crashes.add_permits(3);
    assert_eq!(
        fixture.wait_for_tree("n1", |it| it.tasks.iter().any(|task| task.restarts == 3)).await.consecutive_failures,
        0
    );
    fixture.script.crashes.add_permits(1);
    let patient = fixture.wait_for_tree("n1", |it| it.restarts == 1).await;
    assert!(
        patient.last_error.ends_with("exceeded the limit of 3 restarts in 600s: the database is unreachable"),
        "{patient:?}"
    );
    assert_eq!(fixture.script.notes(), ["factory", "ended", "factory"]);
}

#[tokio::test]
async fn callers_wait_within_their_deadlines_while_a_restart_fails() {
    let begin = |it: &FaultyModule| {
        if it.script.starts.load(SeqCst) > 1 && !*it.script.released.borrow() {
            it.ctx.on_activate(|_| async { Err("no connection") });
        }
        it.works();
    };
    let fixture = SupervisionFixture::start(
        nodes(1).set("cluster.max_call_wait", "20s"),
        |it| it.budget(Budget::new().restart_limit(0, 100 * MS)),
        begin,
    )
    .await;
    fixture.call("n1", "").await.unwrap();
    fixture.script.crashes.add_permits(1);
    fixture.wait_for_tree("n1", |it| it.state == "failed" && it.last_error.ends_with("no connection")).await;
    fixture.wait_for_problem("no connection").await;
    assert_eq!(fixture.view_at("n1").await.modules[1].state, "degraded");
    fixture.neighbor_responds().await;
    let health = fixture.node("n1").health_address().unwrap();
    assert_eq!(probe(health, "/readyz").await.unwrap().0, 200, "no other node would serve the neighbour");

    let mut hurried = Request::new(ask(""));
    hurried.set_timeout(20 * MS);
    assert_eq!(fixture.handle::<RelayHandle>("n1").unary(hurried).await.unwrap_err().code(), Code::DeadlineExceeded);
    let (response, ()) = tokio::join!(fixture.call("n1", ""), async { fixture.release() });
    assert_eq!(response.unwrap().number, 2);
}

/// Makes every start on `n1` fail except the first.
fn cannot_restart_on_n1(it: &FaultyModule) {
    if it.node == "n1" {
        if !it.script.notes().is_empty() {
            std::panic::resume_unwind(Box::new("the disk is full"));
        }
        it.script.note("started");
        it.works();
    }
}

#[tokio::test]
async fn module_that_cannot_restart_makes_its_node_unready_until_it_may_move_with_its_state() {
    let fixture = SupervisionFixture::start(
        nodes(2),
        |it| it.budget(Budget::new().restart_limit(0, 100 * MS)),
        cannot_restart_on_n1,
    )
    .await;
    fixture.try_apply("[module.patient]\npin = { node = \"n1\", reason = \"test\" }").await.unwrap();
    fixture.call("n1", "").await.unwrap();
    let ready = async |wanted: u16, text: &str| {
        until("readiness", async || {
            match probe(fixture.node("n1").health_address().unwrap(), "/readyz").await.unwrap() {
                (status, body) if status == wanted && body.contains(text) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    };
    fixture.script.crashes.add_permits(1);
    ready(503, "a module is failing repeatedly").await;
    fixture.neighbor_responds().await;

    fixture.try_apply("").await.unwrap();
    fixture.event("move-started", "n1: the module failed").await;
    ready(200, "ok").await;
    assert_eq!(fixture.host_of("patient").await, "n2");
    assert_eq!(fixture.call("n1", "").await.unwrap().number, 2);
    fixture.wait_for_tree("n1", |it| it.state == "elsewhere" && it.last_error.ends_with("the disk is full")).await;
}

#[tokio::test]
async fn failed_module_restarts_after_move_is_reverted() {
    let begin = |patient: &FaultyModule| {
        let it = patient.clone();
        let start = patient.script.starts.load(SeqCst);
        let is_new = std::sync::atomic::AtomicBool::new(true);
        // The hook only succeeds on `n1`, and only once per instance.
        patient.ctx.on_activate(move |_| {
            let works = it.node == "n1" && is_new.swap(false, SeqCst) && (start == 1 || *it.script.released.borrow());
            async move { works.then_some(()).ok_or("no connection") }
        });
        patient.works();
    };
    let fixture = SupervisionFixture::start(
        nodes(2).set("cluster.max_call_wait", "20s"),
        |it| it.budget(Budget::new().restart_limit(0, 100 * MS)),
        begin,
    )
    .await;
    fixture.call("n1", "").await.unwrap();
    fixture.script.crashes.add_permits(1);
    fixture.event("move-aborted", "no connection").await;
    fixture.release();
    assert_eq!(fixture.call("n1", "").await.unwrap().number, 2);
}

#[tokio::test]
async fn hook_that_runs_again_starts_its_task_once_and_keeps_no_instance_alive() {
    let begin = |patient: &FaultyModule| {
        let it = patient.clone();
        patient.ctx.on_activate(move |_| {
            it.supervise("late", RestartPolicy::Always, |it| async move {
                it.script.note(it.ctx.epoch());
                pending().await
            });
            std::future::ready((it.node == "n1").then_some(()).ok_or("no connection"))
        });
    };
    let fixture = SupervisionFixture::start(nodes(2), |it| it, begin).await;
    fixture.wait_for_script(|it| it.notes().len() == 1).await;
    // Every instance, hook and task holds a reference to the script.
    let holders = Arc::strong_count(&fixture.script);
    fixture.start_move("patient", "n2").await.unwrap();
    fixture.event("move-aborted", "no connection").await;
    fixture.wait_for_script(|it| it.notes().len() == 2 && Arc::strong_count(&fixture.script) == holders).await;
}

#[tokio::test]
async fn other_hosts_serve_calls_for_failed_replica() {
    let fixture = SupervisionFixture::with_sum(
        Sum::Own,
        nodes(2),
        |it| it.stateless().on_every_node().budget(Budget::new().restart_limit(0, LONG)),
        cannot_restart_on_n1,
    )
    .await;
    fixture.hosts_of("patient", 2).await;
    fixture.script.crashes.add_permits(1);
    fixture.wait_for_tree("n1", |it| it.consecutive_failures > 0).await;
    fixture.call("n1", "").await.unwrap();
    assert_eq!(fixture.hosts_of("patient", 1).await, ["n2"]);
}

#[tokio::test]
async fn module_that_fails_everywhere_tries_each_node_once() {
    let fixture = SupervisionFixture::start(
        nodes(2),
        |it| it.budget(Budget::new().restart_limit(1, 200 * MS)),
        FaultyModule::works,
    )
    .await;
    fixture.script.crashes.add_permits(10_000);
    fixture.wait_for_tree("n2", |it| it.state == "failed" && it.consecutive_failures >= 8).await;
    assert_eq!(fixture.events("patient").await.iter().filter(|event| event.0 == "move-started").count(), 1);
    fixture.neighbor_responds().await;
}

#[tokio::test]
async fn failed_health_checks_and_repeated_panics_restart_a_module() {
    let begin = |patient: &FaultyModule| {
        let script = Arc::clone(&patient.script);
        patient.ctx.health_check(5 * MS, move || {
            let fails = script.crashes.forget_permits(1) == 1;
            script.note(fails);
            async move { if fails { Err("no pulse".into()) } else { Ok(()) } }
        });
    };
    let fixture = SupervisionFixture::start(nodes(1), |it| it, begin).await;
    fixture.script.crashes.add_permits(2);
    fixture.wait_for_script(|it| it.notes().concat().contains("truetruefalse")).await;
    assert_eq!(fixture.wait_for_tree("n1", |_| true).await.last_error, "");
    fixture.script.crashes.add_permits(3);
    fixture.wait_for_tree("n1", |it| it.restarts == 1 && it.last_error.ends_with("checks failed: no pulse")).await;
    until("a restart for panics", async || {
        assert_eq!(fixture.call("n1", "panic").await.unwrap_err().code(), Code::Internal);
        (fixture.script.starts.load(SeqCst) == 3).then_some(()).ok_or_else(String::new)
    })
    .await;
    fixture.wait_for_tree("n1", |it| it.restarts == 2 && it.last_error.contains("calls panicked")).await;
}

/// INV-35.
#[tokio::test]
async fn panicking_calls_are_reported_and_do_not_restart_a_stateless_module() {
    let fixture = SupervisionFixture::with_sum(Sum::Own, nodes(1), Module::stateless, |_| {}).await;
    for total in [20, 40, 60] {
        for _ in 0..20 {
            assert_eq!(fixture.call("n1", "panic").await.unwrap_err().code(), Code::Internal);
        }
        fixture.wait_for_problem(&format!("{total} so far")).await;
    }
    fixture.event("call-panicked", "Relay/Unary` panicked: panic injected by test").await;
    fixture.call("n1", "").await.unwrap();
    assert_eq!(fixture.script.starts.load(SeqCst), 1);
}

/// INV-35.
#[tokio::test]
async fn panicking_task_does_not_restart_a_stateless_module() {
    let begin = |patient: &FaultyModule| {
        patient.supervise("work", RestartPolicy::OnFailure, |it| async move {
            it.script.note("runs");
            panic!("panic injected by test")
        });
    };
    let register = |it: Module| it.stateless().budget(Budget::new().restart_limit(1, 100 * MS));
    let fixture = SupervisionFixture::with_sum(Sum::Own, nodes(1), register, begin).await;
    fixture.wait_for_script(|it| it.notes().len() >= 6).await;
    assert_eq!(fixture.script.starts.load(SeqCst), 1);
    fixture.wait_for_problem("panic injected by test").await;
    fixture.call("n1", "").await.unwrap();
}

/// INV-11.
#[tokio::test]
async fn restart_that_loses_state_is_opt_in() {
    let fixture =
        SupervisionFixture::with_sum(Sum::Own, nodes(1), |it| it.state(StateClass::Fixed), FaultyModule::works).await;
    fixture.try_apply("[default]\nrestart = { max = 0, within = \"10ms\" }").await.unwrap();
    fixture.wait_for_tree("n1", |it| !it.budget.is_empty()).await;
    fixture.script.crashes.add_permits(2);
    fixture.wait_for_problem("was not restarted, because that would lose its in-memory state").await;
    fixture.wait_for_tree("n1", |it| states(it) == ["running"] && it.tasks[0].restarts == 2).await;
    assert_eq!(fixture.script.starts.load(SeqCst), 1);

    fixture.try_apply("[module.patient]\nrestart = { max = 0, within = \"1s\" }").await.unwrap();
    fixture.wait_for_tree("n1", |it| it.budget[0].contains("1s")).await;
    fixture.script.crashes.add_permits(1);
    fixture.event("module-restarted", "lost its in-memory state").await;
}

/// Waits until `n1` reports `patient` in the given state with the given problem kinds. Returns the problem messages.
async fn shown_as(fixture: &SupervisionFixture, state: &str, kinds: &[&str]) -> Vec<String> {
    fixture
        .wait_until_at("n1", state, |view| {
            let patient = outpost_tests::cluster::module(view, "patient")?;
            let fits = patient.state == state && patient.impaired_by == kinds;
            fits.then(|| patient.runtime_problems.clone()).ok_or(format!("{patient:?}"))
        })
        .await
}

#[tokio::test]
async fn failure_leaves_the_status_when_the_module_has_restarted() {
    let begin = |patient: &FaultyModule| {
        assert!(patient.script.starts.load(SeqCst) == 1 || *patient.script.released.borrow(), "no connection");
        patient.works();
    };
    let fixture =
        SupervisionFixture::start(nodes(1), |it| it.budget(Budget::new().restart_limit(0, 100 * MS)), begin).await;
    fixture.script.crashes.add_permits(1);
    fixture.wait_for_problem("no connection").await;
    fixture.release();
    let is_over = async || {
        let troubles = shown_as(&fixture, "serving", &[]).await;
        troubles.iter().all(|it| !it.contains("no connection")).then_some(()).ok_or(format!("{troubles:?}"))
    };
    until("the problem to clear", is_over).await;
    fixture.wait_for_tree("n1", |it| it.last_error.ends_with("no connection")).await;
}

#[tokio::test]
async fn failed_health_checks_without_a_restart_show_until_one_passes() {
    let begin = |patient: &FaultyModule| {
        let script = Arc::clone(&patient.script);
        patient.ctx.health_check(5 * MS, move || {
            std::future::ready(if *script.released.borrow() { Ok(()) } else { Err("no pulse".into()) })
        });
    };
    let fixture = SupervisionFixture::with_sum(Sum::Own, nodes(1), |it| it.state(StateClass::Fixed), begin).await;
    assert!(shown_as(&fixture, "impaired", &["health"]).await[0].ends_with("no pulse"));
    fixture.release();
    shown_as(&fixture, "serving", &[]).await;
}
