//! The levels above a task: the module restarts, the module moves, the node is not ready.

use outpost::{Budget, StateClass};
use outpost_tests::scrape::probe;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn restarts_keep_the_state_raise_the_epoch_and_fail_no_call() {
    let begin = |patient: &Patient| {
        // A factory may fill the state, since a restart replaces it as a move does.
        *patient.sum.write() = 0;
        patient.supervise("work", RestartPolicy::OnFailure, |it| {
            it.script.note(it.ctx.epoch());
            it.script.crash()
        });
    };
    let ward = Ward::start(nodes(2), |it| it, begin).await;
    let document =
        "[module.patient]\nrestart = { max = 0, within = \"100ms\" }\npin = { node = \"n1\", reason = \"test\" }";
    ward.try_apply(document).await.unwrap();
    ward.tree_shows("n1", |it| !it.budget.is_empty()).await;
    let calls = async |node| {
        let mut calls = 0;
        while !*ward.script.released.borrow() {
            ward.call(node, "").await.unwrap();
            calls += 1;
            tokio::task::yield_now().await;
        }
        calls
    };
    let crashes = async {
        for restarts in 1..=4 {
            ward.script.crashes.add_permits(1);
            ward.tree_shows("n1", |it| it.restarts == restarts).await;
        }
        ward.release();
    };
    let (here, there, ()) = tokio::join!(calls("n1"), calls("n2"), crashes);
    assert_eq!(ward.call("n1", "").await.unwrap().number, here + there + 1);
    ward.script_shows(|it| it.notes() == ["1", "2", "3", "4", "5"]).await;
    ward.event("module-restarted", "with its state").await;
}

#[tokio::test]
async fn tasks_share_one_limit_and_end_before_their_successors_begin() {
    let begin = |patient: &Patient| {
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
    let ward = Ward::start(nodes(1), |it| it.budget(Budget::new().restart_limit(3, LONG)), begin).await;
    ward.script.crashes.add_permits(3);
    assert_eq!(
        ward.tree_shows("n1", |it| it.tasks.iter().any(|task| task.restarts == 3)).await.consecutive_failures,
        0
    );
    ward.script.crashes.add_permits(1);
    let patient = ward.tree_shows("n1", |it| it.restarts == 1).await;
    assert!(patient.last_error.ends_with("over the limit of 3 restarts in 600s: the database is away"), "{patient:?}");
    assert_eq!(ward.script.notes(), ["factory", "ended", "factory"]);
}

#[tokio::test]
async fn callers_wait_within_their_deadlines_while_a_restart_fails() {
    let begin = |it: &Patient| {
        if it.script.starts.load(SeqCst) > 1 && !*it.script.released.borrow() {
            it.ctx.on_activate(|_| async { Err("no connection") });
        }
        it.works();
    };
    let ward = Ward::start(
        nodes(1).set("cluster.max_call_wait", "20s"),
        |it| it.budget(Budget::new().restart_limit(0, 100 * MS)),
        begin,
    )
    .await;
    ward.call("n1", "").await.unwrap();
    ward.script.crashes.add_permits(1);
    ward.tree_shows("n1", |it| it.state == "failed" && it.last_error.ends_with("no connection")).await;
    ward.why_says("no connection").await;
    assert_eq!(ward.view_at("n1").await.modules[1].state, "degraded");
    ward.neighbor_responds().await;
    let health = ward.node("n1").health_address().unwrap();
    assert_eq!(probe(health, "/readyz").await.unwrap().0, 200, "no other node would serve the neighbour");

    let mut hurried = Request::new(ask(""));
    hurried.set_timeout(20 * MS);
    assert_eq!(ward.handle::<RelayHandle>("n1").unary(hurried).await.unwrap_err().code(), Code::DeadlineExceeded);
    let (response, ()) = tokio::join!(ward.call("n1", ""), async { ward.release() });
    assert_eq!(response.unwrap().number, 2);
}

/// Fails each start on `n1` but the first.
fn cannot_restart_on_n1(it: &Patient) {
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
    let ward =
        Ward::start(nodes(2), |it| it.budget(Budget::new().restart_limit(0, 100 * MS)), cannot_restart_on_n1).await;
    ward.try_apply("[module.patient]\npin = { node = \"n1\", reason = \"test\" }").await.unwrap();
    ward.call("n1", "").await.unwrap();
    let ready = async |wanted: u16, text: &str| {
        until("readiness", async || match probe(ward.node("n1").health_address().unwrap(), "/readyz").await.unwrap() {
            (status, body) if status == wanted && body.contains(text) => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    };
    ward.script.crashes.add_permits(1);
    ready(503, "a module keeps failing").await;
    ward.neighbor_responds().await;

    ward.try_apply("").await.unwrap();
    ward.event("move-started", "n1: the module has failed there").await;
    ready(200, "ok").await;
    assert_eq!(ward.host_of("patient").await, "n2");
    assert_eq!(ward.call("n1", "").await.unwrap().number, 2);
    ward.tree_shows("n1", |it| it.state == "elsewhere" && it.last_error.ends_with("the disk is full")).await;
}

#[tokio::test]
async fn module_that_is_down_when_its_move_is_taken_back_still_restarts() {
    let begin = |patient: &Patient| {
        let it = patient.clone();
        let start = patient.script.starts.load(SeqCst);
        let is_new = std::sync::atomic::AtomicBool::new(true);
        // The hook works on `n1` alone, and only once for each instance.
        patient.ctx.on_activate(move |_| {
            let works = it.node == "n1" && is_new.swap(false, SeqCst) && (start == 1 || *it.script.released.borrow());
            async move { works.then_some(()).ok_or("no connection") }
        });
        patient.works();
    };
    let ward = Ward::start(
        nodes(2).set("cluster.max_call_wait", "20s"),
        |it| it.budget(Budget::new().restart_limit(0, 100 * MS)),
        begin,
    )
    .await;
    ward.call("n1", "").await.unwrap();
    ward.script.crashes.add_permits(1);
    ward.event("move-aborted", "no connection").await;
    ward.release();
    assert_eq!(ward.call("n1", "").await.unwrap().number, 2);
}

#[tokio::test]
async fn hook_that_runs_again_starts_its_task_once_and_keeps_no_instance_alive() {
    let begin = |patient: &Patient| {
        let it = patient.clone();
        patient.ctx.on_activate(move |_| {
            it.supervise("late", RestartPolicy::Always, |it| async move {
                it.script.note(it.ctx.epoch());
                pending().await
            });
            std::future::ready((it.node == "n1").then_some(()).ok_or("no connection"))
        });
    };
    let ward = Ward::start(nodes(2), |it| it, begin).await;
    ward.script_shows(|it| it.notes().len() == 1).await;
    // Each instance, hook and task holds the script.
    let holders = Arc::strong_count(&ward.script);
    ward.start_move("patient", "n2").await.unwrap();
    ward.event("move-aborted", "no connection").await;
    ward.script_shows(|it| it.notes().len() == 2 && Arc::strong_count(&ward.script) == holders).await;
}

#[tokio::test]
async fn other_hosts_answer_for_a_replica_that_is_down() {
    let ward = Ward::with_sum(
        Sum::Own,
        nodes(2),
        |it| it.stateless().on_every_node().budget(Budget::new().restart_limit(0, LONG)),
        cannot_restart_on_n1,
    )
    .await;
    ward.hosts_of("patient", 2).await;
    ward.script.crashes.add_permits(1);
    ward.tree_shows("n1", |it| it.consecutive_failures > 0).await;
    ward.call("n1", "").await.unwrap();
    assert_eq!(ward.hosts_of("patient", 1).await, ["n2"]);
}

#[tokio::test]
async fn module_that_fails_everywhere_tries_each_node_once() {
    let ward = Ward::start(nodes(2), |it| it.budget(Budget::new().restart_limit(1, 200 * MS)), Patient::works).await;
    ward.script.crashes.add_permits(10_000);
    ward.tree_shows("n2", |it| it.state == "failed" && it.consecutive_failures >= 8).await;
    assert_eq!(ward.events("patient").await.iter().filter(|event| event.0 == "move-started").count(), 1);
    ward.neighbor_responds().await;
}

#[tokio::test]
async fn failed_health_checks_and_repeated_panics_restart_a_module() {
    let begin = |patient: &Patient| {
        let script = Arc::clone(&patient.script);
        patient.ctx.health_check(5 * MS, move || {
            let fails = script.crashes.forget_permits(1) == 1;
            script.note(fails);
            async move { if fails { Err("no pulse".into()) } else { Ok(()) } }
        });
    };
    let ward = Ward::start(nodes(1), |it| it, begin).await;
    ward.script.crashes.add_permits(2);
    ward.script_shows(|it| it.notes().concat().contains("truetruefalse")).await;
    assert_eq!(ward.tree_shows("n1", |_| true).await.last_error, "");
    ward.script.crashes.add_permits(3);
    ward.tree_shows("n1", |it| it.restarts == 1 && it.last_error.ends_with("checks have failed: no pulse")).await;
    until("a restart for panics", async || {
        assert_eq!(ward.call("n1", "panic").await.unwrap_err().code(), Code::Internal);
        (ward.script.starts.load(SeqCst) == 3).then_some(()).ok_or_else(String::new)
    })
    .await;
    ward.tree_shows("n1", |it| it.restarts == 2 && it.last_error.contains("calls have panicked")).await;
}

/// INV-11.
#[tokio::test]
async fn module_that_would_lose_its_memory_restarts_only_if_it_asks_for_that() {
    let ward = Ward::with_sum(Sum::Own, nodes(1), |it| it.state(StateClass::Fixed), Patient::works).await;
    ward.try_apply("[default]\nrestart = { max = 0, within = \"10ms\" }").await.unwrap();
    ward.tree_shows("n1", |it| !it.budget.is_empty()).await;
    ward.script.crashes.add_permits(2);
    ward.why_says("serves on, since a restart would lose its memory").await;
    ward.tree_shows("n1", |it| states(it) == ["running"] && it.tasks[0].restarts == 2).await;
    assert_eq!(ward.script.starts.load(SeqCst), 1);

    ward.try_apply("[module.patient]\nrestart = { max = 0, within = \"1s\" }").await.unwrap();
    ward.tree_shows("n1", |it| it.budget[0].contains("1s")).await;
    ward.script.crashes.add_permits(1);
    ward.event("module-restarted", "what it had in memory is lost").await;
}

/// Waits until `n1` shows `patient` in a state, with these kinds of problems. Returns its troubles.
async fn shown_as(ward: &Ward, state: &str, kinds: &[&str]) -> Vec<String> {
    ward.wait_until_at("n1", state, |view| {
        let patient = outpost_tests::cluster::module(view, "patient")?;
        let fits = patient.state == state && patient.impaired_by == kinds;
        fits.then(|| patient.runtime_problems.clone()).ok_or(format!("{patient:?}"))
    })
    .await
}

#[tokio::test]
async fn failure_leaves_the_status_when_the_module_has_restarted() {
    let begin = |patient: &Patient| {
        assert!(patient.script.starts.load(SeqCst) == 1 || *patient.script.released.borrow(), "no connection");
        patient.works();
    };
    let ward = Ward::start(nodes(1), |it| it.budget(Budget::new().restart_limit(0, 100 * MS)), begin).await;
    ward.script.crashes.add_permits(1);
    ward.why_says("no connection").await;
    ward.release();
    let is_over = async || {
        let troubles = shown_as(&ward, "serving", &[]).await;
        troubles.iter().all(|it| !it.contains("no connection")).then_some(()).ok_or(format!("{troubles:?}"))
    };
    until("the failure to leave", is_over).await;
    ward.tree_shows("n1", |it| it.last_error.ends_with("no connection")).await;
}

#[tokio::test]
async fn failed_health_checks_without_a_restart_show_until_one_passes() {
    let begin = |patient: &Patient| {
        let script = Arc::clone(&patient.script);
        patient.ctx.health_check(5 * MS, move || {
            std::future::ready(if *script.released.borrow() { Ok(()) } else { Err("no pulse".into()) })
        });
    };
    let ward = Ward::with_sum(Sum::Own, nodes(1), |it| it.state(StateClass::Fixed), begin).await;
    assert!(shown_as(&ward, "impaired", &["health"]).await[0].ends_with("no pulse"));
    ward.release();
    shown_as(&ward, "serving", &[]).await;
}
