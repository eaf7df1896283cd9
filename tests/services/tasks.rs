//! Tests restart policies, placement and status reporting for supervised tasks.

use std::{future::pending, sync::atomic::Ordering::SeqCst};

use outpost::{Budget, Module, RestartPolicy, StateClass};
use outpost_proto::admin::v1::SupervisedModule;
use outpost_tests::cluster::nodes;
use tonic::Status;

use crate::supervision_fixture::{FaultyModule, LONG, MS, Sum, SupervisionFixture, states};

#[tokio::test]
async fn restart_policies_match_otp() {
    let begin = |patient: &FaultyModule| {
        for (rule, names) in [
            (RestartPolicy::Always, ["a-error", "a-ok", "a-panic"]),
            (RestartPolicy::OnFailure, ["f-error", "f-ok", "f-panic"]),
            (RestartPolicy::Never, ["n-error", "n-ok", "n-panic"]),
        ] {
            for name in names {
                let mut runs = 0;
                patient.ctx.supervise(name, rule, move || {
                    runs += 1;
                    assert!(runs > 1 || !name.ends_with("panic"), "before the first await");
                    async move {
                        match runs {
                            1 if name.ends_with("ok") => Ok(()),
                            // An error counts as a failure even if it only reports that something else is shutting
                            // down.
                            1 => Err(Status::cancelled("shutdown").into()),
                            _ => pending().await,
                        }
                    }
                });
            }
        }
    };
    // The limit is exactly five restarts, which shows that tasks that are not restarted do not count toward it.
    let fixture =
        SupervisionFixture::start(nodes(1), |it| it.budget(Budget::new().restart_limit(5, 1000 * MS)), begin).await;
    let wanted = ["running", "running", "running", "running", "exited", "running", "failed", "exited", "failed"];
    let restarts = |it: &SupervisedModule| it.tasks.iter().map(|task| task.restarts).collect::<Vec<_>>();
    fixture.wait_for_tree("n1", |it| states(it) == wanted && restarts(it) == [1, 1, 1, 1, 0, 1, 0, 0, 0]).await;
    fixture
        .event("task-failed", "task `n-panic` failed and will not be restarted: panic: before the first await")
        .await;
    fixture.event("task-exited", "`f-ok`").await;
    fixture.wait_for_problem("on n1, task `n-error` failed permanently").await;
    assert_eq!(fixture.script.starts.load(SeqCst), 1);
}

#[tokio::test]
async fn thousand_tasks_that_panic_are_all_counted_and_make_one_event() {
    let begin = |it: &FaultyModule| {
        for _ in 0..1000 {
            it.ctx.spawn("once", async { std::panic::resume_unwind(Box::new("boom")) });
        }
    };
    let fixture = SupervisionFixture::start(nodes(1), |it| it, begin).await;
    let patient = fixture.wait_for_tree("n1", |it| it.tasks.iter().any(|task| task.failures == 1000)).await;
    fixture.event("task-failed", "panic: boom").await;
    assert_eq!(fixture.events("patient").await.iter().filter(|event| event.0 == "task-failed").count(), 1);
    assert_eq!((patient.restarts, states(&patient)), (0, vec!["failed"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn task_runs_on_one_node_at_a_time_and_may_finish_before_a_move() {
    let begin = |patient: &FaultyModule| {
        patient.supervise("work", RestartPolicy::Never, |it| async move {
            it.script.note(format!("+{}", it.node));
            it.ctx.draining().await;
            // The last piece of work takes longer than a move.
            tokio::time::sleep(100 * MS).await;
            *it.sum.write() += 100;
            it.script.note(format!("-{}", it.node));
            Ok(())
        });
    };
    let cases = [
        (Sum::Parameter, (|it| it.state(StateClass::Ephemeral)) as fn(Module) -> Module, 201),
        (Sum::Own, Module::stateless, 1),
    ];
    for (origin, register, sum) in cases {
        let fixture = SupervisionFixture::with_sum(origin, nodes(2), register, begin).await;
        for node in ["n2", "n1"] {
            fixture.move_module("patient", node).await;
            fixture.wait_for_script(|it| it.notes().last() == Some(&format!("+{node}"))).await;
        }
        assert_eq!(fixture.script.notes(), ["+n1", "-n1", "+n2", "-n2", "+n1"]);
        assert_eq!(fixture.call("n1", "").await.unwrap().number, sum);
    }
}

#[tokio::test]
async fn task_that_an_operator_has_stopped_stays_stopped_through_a_restart() {
    let begin = |patient: &FaultyModule| {
        patient.works();
        patient.supervise("other", RestartPolicy::Always, |it| async move {
            it.script.note("runs");
            pending().await
        });
    };
    let fixture =
        SupervisionFixture::start(nodes(1), |it| it.budget(Budget::new().restart_limit(0, LONG)), begin).await;
    fixture.wait_for_script(|it| it.notes().len() == 1).await;
    fixture.try_apply("[module.patient]\nstopped_tasks = [\"ohter\"]").await.unwrap();
    fixture.wait_for_problem("unknown task `ohter` in `stopped_tasks` (supervised tasks in this module: other").await;
    fixture.try_apply("[module.patient]\nstopped_tasks = [\"other\"]").await.unwrap();
    fixture.wait_for_problem("task `other` is stopped").await;
    assert_eq!(fixture.script.starts.load(SeqCst), 1, "a manual stop is not a failure");
    fixture.script.crashes.add_permits(1);
    fixture.wait_for_tree("n1", |it| it.restarts == 1 && states(it) == ["stopped", "running"]).await;
    assert_eq!(fixture.script.notes().len(), 1);
    fixture.try_apply("").await.unwrap();
    fixture.wait_for_script(|it| it.notes().len() == 2).await;
}
